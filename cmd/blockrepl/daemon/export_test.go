package daemon

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/nbd"
)

// NBD_OPT_INFO reported a held volume as writable, while NBD_OPT_GO opened it read-only.
func TestInfoAndGoAgreeOnAHeldVolume(t *testing.T) {
	cfg := config.Default()
	cfg.Cluster, cfg.ID, cfg.Data = "lab", "a", t.TempDir()
	cfg.Volumes = []config.Volume{{Name: "vol0", Size: 1 << 20}}
	cfg.Complete()
	server, err := server.NewServer(cfg.ServerOptions(nil, slog.New(slog.DiscardHandler)))
	if err != nil {
		t.Fatal(err)
	}
	if err := server.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	e := newExports(server, newAdmission(nil), func() *config.Config { return cfg }, slog.New(slog.DiscardHandler))
	open := func(client *nbd.Client, name string) nbd.Disk {
		d, opened, err := e.Open(t.Context(), client, name)
		if err != nil {
			t.Fatal(err)
		}
		described, err := e.Describe(t.Context(), client, name)
		if err != nil || described != opened {
			t.Errorf("%s of %q is described as %+v (%v), and opened as %+v", name, client.TLSName, described, err, opened)
		}
		single := strings.HasSuffix(name, "stale=ok") || strings.HasSuffix(name, "reconnects") && !opened.ReadOnly
		if opened.MultiConn == single {
			t.Errorf("%s: the client may use several connections: %v, want %v", name, opened.MultiConn, !single)
		}
		return d
	}
	holder, other := &nbd.Client{TLSName: "db1"}, &nbd.Client{TLSName: "db2"}
	first := open(holder, "vol0")
	defer first.Close()
	written := make(chan error, 1)
	first.Submit(t.Context(), &nbd.Write{Op: nbd.OpZero, Len: 512, Done: func(err error) { written <- err }})
	if err := <-written; err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"vol0", "vol0?readonly", "vol0?reconnects", "vol0?takeover", "vol0?stale=ok"} {
		for _, client := range []*nbd.Client{holder, other} {
			if err := open(client, name).Close(); err != nil {
				t.Error(err)
			}
		}
	}
}

func TestPermissionsFollowTheCertificateName(t *testing.T) {
	p := newPermissions([]config.Permission{
		{Name: "db1", Volumes: []string{"vol0"}, Access: config.AccessReadWrite},
		{Name: "backup", Access: config.AccessReadOnly},
	})
	for _, tt := range []struct {
		p            permissions
		name, volume string
		writes, ok   bool
	}{
		{p, "db1", "vol0", true, true},
		{p, "db1", "vol1", true, false},
		{p, "backup", "vol1", false, true},
		{p, "other", "vol0", false, false},
		{p, "", "vol0", false, false},
		{nil, "", "vol0", true, true},
	} {
		writes, ok := tt.p.access(tt.name, tt.volume)
		if ok != tt.ok || ok && writes != tt.writes {
			t.Errorf("access of %q to %q = %v, %v, want %v, %v", tt.name, tt.volume, writes, ok, tt.writes, tt.ok)
		}
	}
}
