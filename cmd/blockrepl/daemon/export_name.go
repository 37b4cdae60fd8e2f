package daemon

import (
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/journal/record"
)

// exportName is a parsed export name. An empty volume selects the server's only one. Unknown options are
// rejected, so that a typo never falls back to a default.
type exportName client.ExportName

func parseExportName(s string) (exportName, error) {
	volume, query, _ := strings.Cut(s, "?")
	n := exportName{Volume: volume}
	if query == "" {
		return n, nil
	}
	if err := n.setOptions(query); err != nil {
		return n, fmt.Errorf("export name %q: %w", s, err)
	}
	return n, nil
}

// setOptions sets the options of query, the text behind the "?", and refuses those that do not go together.
func (n *exportName) setOptions(query string) error {
	seen := map[string]bool{}
	for _, option := range strings.Split(query, "&") {
		key, escaped, hasValue := strings.Cut(option, "=")
		value, err := url.PathUnescape(escaped)
		if err != nil {
			return fmt.Errorf("option %q: %w", option, err)
		}
		if seen[key] {
			return fmt.Errorf("option %q is given twice", key)
		}
		seen[key] = true
		if err := n.set(key, value, hasValue); err != nil {
			return err
		}
	}
	switch {
	case n.Backup && !client.ValidName(n.Volume):
		return errors.New("backup needs the name or the id of an archived volume before the ?")
	case n.Backup && *n != (exportName{Volume: n.Volume, Backup: true, At: n.At, AsOf: n.AsOf, Client: n.Client, ReadOnly: n.ReadOnly, Reconnects: n.Reconnects}):
		return errors.New("backup goes only with at=, as_of=, client=, readonly and reconnects")
	case n.AsOf != "" && !n.Backup:
		return errors.New("as_of= needs backup")
	case n.At != "" && (n.Stale || n.Takeover):
		return errors.New("at= opens an earlier state, which needs neither stale=ok nor takeover")
	case n.Queues > 0 && n.Token == 0:
		return errors.New("queues= needs token=")
	case (n.Begin || n.Since > 0) && n.Token == 0:
		return errors.New("begin and since= need token=")
	case n.Since > 0 && (n.Begin || n.Takeover):
		return errors.New("since= is for a reconnect, and begin and takeover for the first connection")
	case n.Stale && n.Takeover:
		return errors.New("stale=ok is for reading, and takeover for writing")
	}
	return nil
}

func (n *exportName) set(key, value string, hasValue bool) (err error) {
	switches := map[string]*bool{"begin": &n.Begin, "takeover": &n.Takeover, "readonly": &n.ReadOnly, "backup": &n.Backup,
		"servers": &n.Servers, "reconnects": &n.Reconnects}
	if on := switches[key]; on != nil { // "takeover", "takeover=1" or "takeover=0"
		*on = !hasValue || value == "1"
		if !*on && value != "0" {
			return fmt.Errorf("%s=%q: want %s alone", key, value, key)
		}
		return nil
	}
	switch key {
	case "client":
		n.Client = value
		if !client.ValidClient(value) {
			return fmt.Errorf("client %q: want 1 to %d printable characters", value, client.ClientMax)
		}
	case "token":
		if n.Token, err = strconv.ParseUint(value, 10, 64); err != nil || n.Token == 0 {
			return fmt.Errorf("token %q: want a number from 1", value)
		}
	case "since":
		if n.Since, err = strconv.ParseUint(value, 10, 64); err != nil || n.Since == 0 {
			return fmt.Errorf("since %q: want a number from 1", value)
		}
	case "stale":
		n.Stale = value == "ok"
		if !n.Stale {
			return fmt.Errorf("stale %q: want stale=ok", value)
		}
	case "at":
		n.At = value
		if value == "" {
			return errors.New("at: want the name of a snapshot, a time or a number, such as at=-15m")
		}
	case "as_of":
		n.AsOf = value
		_, err = client.ParseAsOf(value, time.Now())
	case "id":
		var id record.VolumeID
		if id.UnmarshalText([]byte(value)) != nil {
			return fmt.Errorf("id %q: want a volume's UUID", value)
		}
		n.ID = id.String()
	case "queues":
		if n.Queues, err = strconv.Atoi(value); err != nil || n.Queues < 1 || n.Queues > client.QueuesMax {
			return fmt.Errorf("queues %q: want a number from 1 to %d", value, client.QueuesMax)
		}
	default:
		return fmt.Errorf("unknown option %q%s", key, term.DidYouMean(key, []string{"client", "token", "takeover", "readonly", "stale", "at", "backup"}))
	}
	return err
}

// identity returns the client's identity: the verified certificate name, else the client= option, else its
// address.
func (n *exportName) identity(tlsName, addr string) string {
	switch {
	case tlsName != "":
		return writers.ClientIdentity(tlsName)
	case n.Client != "":
		return writers.ClientIdentity(n.Client)
	}
	return addr
}
