package client_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// A program that asks for a status, or opens a volume, must not link a server.
func TestClientImportsNoServerCode(t *testing.T) {
	out, err := exec.CommandContext(t.Context(), "go", "list", "-deps", "-f", "{{if not .Standard}}{{.ImportPath}}{{end}}", ".").CombinedOutput()
	if err != nil {
		t.Fatalf("go list: %v: %s", err, out)
	}
	const ours = "github.com/blockrepl/blockrepl/"
	want := []string{ours + "blockrepl/base/backoff", ours + "blockrepl/base/parse", "github.com/pojntfx/go-nbd/pkg/protocol", ours + "nbd/internal/proto", ours + "nbd/nbdclient", ours + "blockrepl/client"}
	if got := slices.Sorted(strings.FieldsSeq(string(out))); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		t.Errorf("beside the standard library the package needs %v, want %v", got, want)
	}
}

func TestCanceledRequestReportsWhetherItsCommandMayContinue(t *testing.T) {
	reached := make(chan struct{}, 1)
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body) // else it is not seen that the asker has gone
		reached <- struct{}{}
		<-r.Context().Done()
	}))
	defer server.Close()
	c := client.New(client.Addr(strings.TrimPrefix(server.URL, "http://")))
	defer c.Close()
	for _, command := range []bool{false, true} {
		ctx, cancel := context.WithCancel(t.Context())
		go func() { <-reached; cancel() }()
		var err error
		if command {
			_, err = c.Resolve(ctx, "vol0", client.ResolveRequest{})
		} else {
			_, err = c.Status(ctx)
		}
		var none *client.NoAnswerError
		if !errors.As(err, &none) || none.Command != command || !errors.Is(err, context.Canceled) {
			t.Errorf("command %v: got %#v", command, err)
		}
	}
}

func TestMissingServerCountsAsNoAnswer(t *testing.T) {
	addr := client.Addr("unix:" + filepath.Join(t.TempDir(), "admin.sock"))
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	_, err := client.New(addr).Status(ctx)
	var none *client.NoAnswerError
	if !errors.As(err, &none) || none.Addr != addr || none.Command || errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v", err)
	}
}

func TestCutOffReportOfACommandCountsAsNoAnswer(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Length", "100")
		w.Write([]byte("{"))
	}))
	defer server.Close()
	_, err := client.New(client.Addr(strings.TrimPrefix(server.URL, "http://"))).Cordon(t.Context(), client.CordonRequest{All: true})
	if none, ok := errors.AsType[*client.NoAnswerError](err); !ok || !none.Command {
		t.Errorf("got %#v", err)
	}
}

// A page of another program's server must not be taken for a status.
func TestForeignAnswersAreErrors(t *testing.T) {
	for _, tt := range []struct {
		status int
		body   string
		want   string
	}{
		{http.StatusNotFound, "404 page not found\n", "`metrics`"},
		{http.StatusOK, "<html>", "not what this version expects"},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(tt.status)
			w.Write([]byte(tt.body))
		}))
		c := client.New(client.Addr(strings.TrimPrefix(server.URL, "http://")))
		if _, err := c.Status(t.Context()); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%d %q: got %v", tt.status, tt.body, err)
		}
		c.Close()
		server.Close()
	}
}

// Bug: the plan of a rollback was reported as "server b carried it out".
func TestOnlyACommandThatRunsIsReportedAsPassed(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set(client.ServerHeader, "b")
		io.WriteString(w, "{}")
	}))
	defer server.Close()
	c := client.New(client.Addr(strings.TrimPrefix(server.URL, "http://")))
	defer c.Close()
	for _, dryRun := range []bool{true, false} {
		passed := false
		c.Passed = func(string) { passed = true }
		if _, err := c.Rollback(t.Context(), "db", client.RollbackRequest{DryRun: dryRun}); err != nil || passed == dryRun {
			t.Errorf("dry run %v: passed %v, %v", dryRun, passed, err)
		}
	}
}
