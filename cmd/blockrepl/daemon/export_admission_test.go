package daemon

import (
	"log/slog"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/nbd"
)

func TestPermissionThatChangesWhileAnExportIsOpenedCounts(t *testing.T) {
	client := &nbd.Client{TLSName: "db1"}
	rules := func(access string) permissions {
		return newPermissions([]config.Permission{{Name: "db1", Access: access}})
	}
	a := newAdmission(rules(config.AccessReadWrite))
	writer, reader := session{client, "vol0", true}, session{client, "vol0", false}
	early, late := new(disk), new(disk)
	if writes, ok := a.access("db1", "vol0"); !writes || !ok || !a.enter(early, writer) {
		t.Fatal("the writer is not let in")
	}
	if got := a.change(rules(config.AccessReadOnly)); len(got) != 1 || got[0] != writer {
		t.Errorf("revoked: %v, want the writer", got)
	}
	if a.enter(late, writer) {
		t.Error("a writer enters that was permitted before the change only")
	}
	if !a.enter(late, reader) {
		t.Error("the reader is not let in")
	}
	a.leave(early) // its connection ends, after the change has dropped it
	a.leave(late)
	if got := a.change(permissions{}); len(got) != 0 {
		t.Errorf("revoked: %v, want nobody: all have left", got)
	}
}

func TestClosedExportIsForgotten(t *testing.T) {
	cfg := config.Default()
	cfg.Cluster, cfg.ID, cfg.Data = "lab", "a", t.TempDir()
	cfg.Volumes = []config.Volume{{Name: "vol0", Size: 1 << 20}}
	cfg.Complete()
	server, err := blockrepl.NewServer(cfg.ServerOptions(nil, slog.New(slog.DiscardHandler)))
	if err != nil {
		t.Fatal(err)
	}
	if err := server.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	e := &exports{server: server, admission: newAdmission(nil)}
	client := &nbd.Client{TLSName: "db1"}
	d, _, err := e.Open(t.Context(), client, "vol0")
	if err != nil {
		t.Fatal(err)
	}
	if got := e.admission.sessions[d]; got != (session{client, "vol0", true}) {
		t.Errorf("visit %+v, want a writer of vol0", got)
	}
	if err := d.Close(); err != nil || len(e.admission.sessions) != 0 {
		t.Errorf("after the close: %v, %d visits, want none", err, len(e.admission.sessions))
	}
}
