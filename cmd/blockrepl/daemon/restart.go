package daemon

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
)

// Comes from: check --restart. Does: lists the clients that may depend on this process. Goes to: the operator,
// and the package's upgrade script.

const restartPath = "/v1/dependents"

// serveRestart lists the clients on this host that a restart may disconnect for good: systemd cannot keep their sockets
// open, and they have neither a token nor the export option "reconnects" to show that they reconnect.
func (a *admission) serveRestart(w http.ResponseWriter, _ *http.Request) {
	names := []string{}
	slots := fdStoreSize()
	for _, s := range a.list() {
		switch {
		case !s.Via.IsZero() || !onThisHost(s.Addr) || s.Export.Token != 0 && !s.Reconnects():
		case !s.TLS && slots > 0:
			slots--
		case s.Export.Reconnects:
		default:
			names = append(names, s.Identity+" on "+s.Export.Volume)
		}
	}
	slices.Sort(names)
	operation.Answer(w, slices.Compact(names))
}

// CheckRestart returns a refusal if the server at admin has clients that may not survive its restart.
func CheckRestart(ctx context.Context, admin client.Addr) error {
	ctx, cancel := context.WithTimeout(ctx, volumeStatusWait)
	defer cancel()
	body, err := client.New(admin).Get(ctx, restartPath)
	if _, silent := errors.AsType[*client.NoAnswerError](err); silent {
		return err
	}
	var names []string
	if err == nil {
		defer body.Close()
		err = json.NewDecoder(body).Decode(&names)
	}
	switch {
	case err != nil:
		return fmt.Errorf("check: the running server does not list its clients: %v", err)
	case len(names) > 0:
		return &term.Failure{Code: term.ExitRefused, Err: fmt.Errorf("check: a restart would disconnect clients that may not reconnect: %s", strings.Join(names, ", ")),
			Next: "stop or migrate those clients first; QEMU with reconnect-delay survives a restart, and says so with the export options reconnects and token="}
	}
	return nil
}
