package daemon

import (
	"errors"
	"log/slog"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/front/door"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/limited"
	"github.com/blockrepl/blockrepl/nbd"
)

func TestOnlyReadersOfAllVolumesOpenBackups(t *testing.T) {
	cfg, log := config.Default(), slog.New(slog.DiscardHandler)
	cfg.Cluster, cfg.ID, cfg.Data = "lab", "a", t.TempDir()
	cfg.Complete()
	server, err := server.NewServer(cfg.ServerOptions(nil, log))
	if err != nil {
		t.Fatal(err)
	}
	if err := server.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	all, one := config.Permission{Name: "operator", Access: config.AccessReadOnly}, config.Permission{Name: "db1", Volumes: []string{"vol0"}, Access: config.AccessReadWrite}
	e := newExports(server, newAdmission(newPermissions([]config.Permission{all, one})), func() *config.Config { return cfg }, log)
	wantRefusal := func(tlsName, because string) {
		t.Helper()
		_, described := e.Describe(t.Context(), &nbd.Client{TLSName: tlsName}, "vol0?backup")
		_, _, opened := e.Open(t.Context(), &nbd.Client{TLSName: tlsName}, "vol0?backup")
		for _, err := range []error{described, opened} {
			if !errors.Is(err, nbd.ErrNotPermitted) || !strings.Contains(err.Error(), because) {
				t.Errorf("client %q: got %v, want a refusal with %q", tlsName, err, because)
			}
		}
	}
	for _, tlsName := range []string{"db1", "stranger", ""} {
		wantRefusal(tlsName, "may read all volumes")
	}
	wantRefusal("operator", "has no archive")
	e.outside = limited.NewCluster(limited.Options{Data: cfg.Data, Seeds: func() limited.Addresses { return nil }})
	wantRefusal("operator", "a limited door")
	cfg.DoorBackups = true
	wantRefusal("operator", "this door reaches no server")

	reader := &session{Request: &door.Request{TLSName: "operator", Export: client.ExportName{Volume: "vol0", Backup: true}}}
	if err := e.admission.enter(t.Context(), reader); err != nil {
		t.Fatal(err)
	}
	all.Volumes = []string{"vol0"}
	if revoked := e.admission.change(newPermissions([]config.Permission{all})); len(revoked) != 1 {
		t.Errorf("a reload that limits the client revokes %d sessions, want its backup", len(revoked))
	}
}
