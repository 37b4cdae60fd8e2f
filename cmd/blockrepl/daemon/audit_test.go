package daemon

import (
	"errors"
	"log/slog"
	"os"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/report/wording"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/cmdtest"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/team/audit"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
)

// singleServer returns a running server, which has an audit trail.
func singleServer(t *testing.T) *server.Server {
	c := servertest.NewCluster(t, 1, nil)
	c.Start(0)
	return c.Servers[0]
}

func onlyEntryOf(t *testing.T, trail *audit.Trail) client.AuditEntry {
	t.Helper()
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for deadline := time.Now().Add(cmdtest.Timeout); ; <-tick.C { // a query does not wait long for a slow disk
		page, err := trail.Read(t.Context(), client.AuditQuery{}, audit.Scope{})
		if len(page.Entries) == 1 {
			return page.Entries[0]
		}
		if len(page.Entries) > 1 || time.Now().After(deadline) {
			t.Fatalf("got %+v, %v, want one entry", page, err)
		}
	}
}

func TestFailedReloadIsRecordedWithoutItsError(t *testing.T) {
	load := func() (*config.Config, error) { return nil, errors.New("line 3 has a secret") }
	r, err := newReloader(config.Default(), slog.New(slog.DiscardHandler), new(slog.LevelVar), load, func(string) {})
	if err != nil {
		t.Fatal(err)
	}
	r.server = singleServer(t)
	r.reload(t.Context())
	if e := onlyEntryOf(t, r.server.Audit()); e.Command != "reload" || e.Actor.Name != "SIGHUP" || e.Outcome != client.OutcomeRefused || e.Error != "" {
		t.Errorf("the entry is %+v", e)
	}
}

func TestAppliedReloadIsRecordedWithItsKeys(t *testing.T) {
	cfg := config.Default()
	cfg.ID = "a"
	cfg.Data = t.TempDir()
	r, err := newReloader(cfg, slog.New(slog.DiscardHandler), new(slog.LevelVar), nil, func(string) {})
	if err != nil {
		t.Fatal(err)
	}
	r.server = singleServer(t)
	r.open = &listeners{list: []listener{{nil, "admin", cfg.Admin}}} // so that the reload opens no address
	next := &candidate{Config: new(*cfg)}
	next.Overcommit++
	if err := r.apply(t.Context(), next); err != nil {
		t.Fatal(err)
	}
	if e := onlyEntryOf(t, r.server.Audit()); wording.AuditSummary(e) != "reload changed=placement" || e.Outcome != client.OutcomeDone {
		t.Errorf("the entry is %+v", e)
	}
}

func TestRefusedLocalUserIsRecorded(t *testing.T) {
	users, ln, stranger := guarded(t)
	users.trail = singleServer(t).Audit()
	defer users.guard(listener{Listener: ln, service: "nbd"}).Close()
	conn, err := stranger.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	e := onlyEntryOf(t, users.trail)
	if e.Command != "connect to nbd" || e.Outcome != client.OutcomeRefused || e.Actor.UID == nil || *e.Actor.UID == os.Getuid() || e.Actor.Role != "" {
		t.Errorf("the entry is %+v", e)
	}
}
