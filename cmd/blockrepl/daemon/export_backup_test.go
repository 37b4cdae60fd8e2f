package daemon

import (
	"errors"
	"log/slog"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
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

// Bug: a QEMU that reconnected to vol0?backup read on in a later state.
func TestProcessReconnectsToTheBackupThatItHasOpened(t *testing.T) {
	store := storetest.NewMemoryStore()
	w := modeltest.NewWorld(t, 1, nil, store)
	w.Busy = 0
	w.Put(0, archive.BlockBytes)
	w.NextBase(retention.Keep{})
	h := startVMHost(t)
	h.server.Uploader().Use(&uploader.Options{Store: objstore.ReadOnly{Store: store}})
	export := modeltest.VolumeID.String() + "?backup&reconnects"
	open := func(pid int, leaves bool) string {
		t.Helper()
		d, info, err := h.Open(t.Context(), &nbd.Client{Addr: "unix:uid=7", PID: pid}, export)
		if err != nil {
			t.Fatal(err)
		}
		if leaves {
			d.(nbd.Leaver).Leave()
		}
		d.Close()
		return info.Name
	}
	vm := h.newProcess()
	first := open(vm, false)
	w.Put(0, archive.BlockBytes)
	w.Send(0, false)
	var err error
	if h.tenants, err = openTenants(t.Context(), h.config().Data, h.door.Release, slog.New(slog.DiscardHandler)); err != nil { // as after a restart
		t.Fatal(err)
	}
	newest := open(h.newProcess(), true)
	if again, afterGoodbye := open(vm, true), open(vm, true); newest == first || again != first || afterGoodbye != newest {
		t.Errorf("the process got %s, then %s, and after its goodbye %s; the newest is %s", first, again, afterGoodbye, newest)
	}
	if _, err := h.connect(0, export); !errors.Is(err, nbd.ErrNotPermitted) || !strings.Contains(err.Error(), newest) {
		t.Errorf("an unknown process: got %v, want a refusal that names %s", err, newest)
	}
}
