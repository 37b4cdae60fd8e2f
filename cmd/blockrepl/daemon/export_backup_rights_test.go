package daemon

import (
	"context"
	"crypto/x509"
	"errors"
	"log/slog"
	"math/big"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/front/door"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/blockrepl/blockrepl/nbd"
)

// withTeamBackups runs f on a server that has archived shop-db of project shop, and blog-db. Each volume begins with
// its name.
func withTeamBackups(t *testing.T, f func(*testing.T, *servertest.Cluster, *exports)) {
	bucket := &archivetest.Bucket{Rand: servertest.Seeded(t), Objects: map[string]archivetest.Object{}, Logf: func(string, ...any) {}}
	withArchive := func(o *server.Options) { o.Archive = &uploader.Options{Store: bucket.At(0)} }
	servertest.InBubble(t, 1, withArchive, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0)
		c.AwaitHealthy(0)
		c.Must(c.Operator(0).CreateProject(t.Context(), "shop", client.ProjectRequest{Patterns: []string{"shop-*"}}))
		first := c.Volume.Name
		for _, name := range []string{"shop-db", "shop-app", "shop-log", "shop-web", "blog-db"} {
			c.Must(c.Operator(0).Create(t.Context(), name, client.CreateRequest{SizeBytes: 1 << 20}))
			c.Volume.Name = name
			writer := c.Connect(0, "db1")
			writer.Write(0, []byte(name))
			writer.Close()
		}
		c.Volume.Name = first
		time.Sleep(2 * time.Minute) // virtual time, in which the archive catches up
		e := newExports(c.Servers[0], newAdmission(nil), config.Default, slog.New(slog.DiscardHandler))
		e.admission.followProjects(c.Servers[0], slog.New(slog.DiscardHandler))
		f(t, c, e)
	})
}

// openNewestBackup asks for the fixed name of a volume's newest backup, and opens that.
func openNewestBackup(ctx context.Context, e *exports, c *nbd.Client, volume string) (nbd.Disk, nbd.Info, error) {
	info, err := e.Describe(ctx, c, volume+"?backup")
	if err != nil {
		return nil, info, err
	}
	return e.Open(ctx, c, info.Name)
}

func wantBackupOf(t *testing.T, name string, disk nbd.Disk, err error) {
	t.Helper()
	got := make([]byte, len(name))
	if err == nil {
		err = disk.ReadAt(t.Context(), got, 0)
	}
	if err != nil || string(got) != name {
		t.Fatalf("the backup of %s has %q, %v", name, got, err)
	}
}

func TestOperatorOpensOnlyTheProjectsBackups(t *testing.T) {
	withTeamBackups(t, func(t *testing.T, c *servertest.Cluster, e *exports) {
		ctx := t.Context()
		holder := client.Holder{Cluster: "lab", Role: client.HolderOperator, Name: "ann"}
		ann := &nbd.Client{TLSName: "ann", TLSCert: &x509.Certificate{SerialNumber: big.NewInt(1), URIs: holder.URLs([]string{"shop"})}}
		foreign, info, err := openNewestBackup(ctx, e, new(nbd.Client), "blog-db")
		wantBackupOf(t, "blog-db", foreign, err)
		for _, name := range []string{"blog-db?backup", info.Name, strings.Replace(info.Name, "blog-db", "shop-db", 1)} {
			if _, err := e.Describe(ctx, ann, name); !errors.Is(err, nbd.ErrNotPermitted) {
				t.Errorf("%s: got %v, want a refusal", name, err)
			}
		}
		c.Must(c.Operator(0).Remove(ctx, "shop-log", client.RemoveRequest{}))
		var disk nbd.Disk
		for _, name := range []string{"shop-db", "shop-app", "shop-log"} {
			disk, _, err = openNewestBackup(ctx, e, ann, name)
			wantBackupOf(t, name, disk, err)
		}
		if _, _, err := openNewestBackup(ctx, e, ann, "shop-web"); err == nil || !strings.Contains(err.Error(), "project shop has 3 of the 6 backups") {
			t.Errorf("a fourth backup gives %v", err)
		}
		disk.Close()
		disk, _, err = openNewestBackup(ctx, e, ann, "shop-web")
		wantBackupOf(t, "shop-web", disk, err)
	})
}

func TestClientOnAnotherHostOpensBackupsOnlyIfTold(t *testing.T) {
	withTeamBackups(t, func(t *testing.T, _ *servertest.Cluster, e *exports) {
		open := func(from, role string, projects ...string) (nbd.Disk, error) {
			c := &nbd.Client{RemoteAddr: tcpAddr(from)}
			if role != "" {
				c.TLSName, c.TLSCert = "ann", &x509.Certificate{SerialNumber: big.NewInt(1), URIs: client.Holder{Cluster: "lab", Role: role, Name: "ann"}.URLs(projects)}
			}
			disk, _, err := openNewestBackup(t.Context(), e, c, "shop-db")
			return disk, err
		}
		for _, role := range []string{"", client.HolderClient} {
			if _, err := open("192.0.2.7", role); !errors.Is(err, nbd.ErrNotPermitted) {
				t.Errorf("the role %q: got %v, want a refusal", role, err)
			}
		}
		disk, err := open("192.0.2.7", client.HolderOperator, "shop")
		wantBackupOf(t, "shop-db", disk, err)
		disk, err = open("127.0.0.1", "")
		wantBackupOf(t, "shop-db", disk, err)
		e.config = func() *config.Config { return &config.Config{DoorBackups: true} }
		disk, err = open("192.0.2.7", "")
		wantBackupOf(t, "shop-db", disk, err)
	})
}

func TestOneProjectLeavesConnectionsToAnother(t *testing.T) {
	withTeamBackups(t, func(t *testing.T, c *servertest.Cluster, e *exports) {
		c.Must(c.Operator(0).CreateProject(t.Context(), "blog", client.ProjectRequest{Patterns: []string{"blog-*"}}))
		e.connsMax = 4
		for range 2 { // the second round needs the connections that the first has closed
			ctx, cancel := context.WithCancel(t.Context())
			for i, name := range []string{"shop-db", "shop-web", "shop-db", "blog-db"} {
				err := e.register(ctx, new(nbd.Client), &session{Request: &door.Request{Export: client.ExportName{Volume: name}}})
				if (err != nil) != (i == 2) {
					t.Errorf("connection %d, to %s: %v", i, name, err)
				}
			}
			cancel()
			synctest.Wait()
		}
	})
}

// shopTunnels connects a door to a server, which serves it as the limited door of project shop.
type shopTunnels struct {
	door.Peers
	door.Backend
	server *door.Door
}

func (shopTunnels) CheckTunnel(record.ServerID) error { return nil }

func (s shopTunnels) DialTunnel(ctx context.Context, _ record.ServerID) (net.Conn, error) {
	near, far := net.Pipe()
	go s.server.ServeFrom(ctx, s, far, record.MustServerID("x"), true) // ends with ctx
	return near, nil
}

func (s shopTunnels) Connect(ctx context.Context, r *door.Request, c door.Client) (door.Upstream, door.Opened, error) {
	r.DoorProjects = []string{"shop"}
	upstream, opened, err := s.Backend.Connect(ctx, r, c)
	opened.Team = "shop"
	return upstream, opened, err
}

func TestLimitedDoorDividesItsConnectionsByTheTeamThatTheServerNames(t *testing.T) {
	withTeamBackups(t, func(t *testing.T, c *servertest.Cluster, e *exports) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		x := door.New(door.Config{Peers: shopTunnels{Backend: e.backend, server: e.door}})
		disk, _, err := x.OpenBackup(ctx, &door.Request{Export: client.ExportName{Volume: "shop-db", Backup: true}}, []record.ServerID{c.Servers[0].ID()})
		if err != nil {
			t.Fatal(err)
		}
		defer disk.Close()
		e.connsMax = 4
		shop := door.TeamOf(disk)
		for i, team := range []string{shop, shop, shop, "blog"} {
			// As on a limited door, the name reveals no project.
			err := e.register(ctx, new(nbd.Client), &session{Request: &door.Request{Export: client.ExportName{Volume: "db"}}, team: team})
			if (err != nil) != (i == 2) {
				t.Errorf("connection %d, of team %q: %v", i, team, err)
			}
		}
	})
}

func TestDoorReadsABackupWhileItsProjectHasTheVolume(t *testing.T) {
	withTeamBackups(t, func(t *testing.T, c *servertest.Cluster, e *exports) {
		ctx := t.Context()
		x := door.New(door.Config{Peers: shopTunnels{Backend: e.backend, server: e.door}})
		open := func(name string) (nbd.Disk, nbd.Info, error) {
			return x.OpenBackup(ctx, &door.Request{Export: client.ExportName{Volume: name, Backup: true}}, []record.ServerID{c.Servers[0].ID()})
		}
		if _, _, err := open("blog-db"); !errors.Is(err, nbd.ErrNotPermitted) {
			t.Errorf("a foreign backup gives %v", err)
		}
		early := &door.Request{Export: client.ExportName{Volume: "shop-db", Backup: true, AsOf: "1999-01-01T00:00:00Z"}}
		if _, _, err := x.OpenBackup(ctx, early, []record.ServerID{c.Servers[0].ID()}); !errors.Is(err, nbd.ErrNotPermitted) {
			t.Errorf("the archive as of a time before the first backup gives %v", err)
		}
		disk, info, err := open("shop-db")
		wantBackupOf(t, "shop-db", disk, err)
		defer disk.Close()
		if !info.ReadOnly || client.PinOf(info.Name) == "" {
			t.Errorf("got %+v, want a read-only export with a pin", info)
		}
		c.Must(c.Operator(0).Rename(ctx, "shop-db", client.RenameRequest{To: "blog-new"}))
		synctest.Wait()
		if err := disk.ReadAt(ctx, make([]byte, 512), 0); !errors.Is(err, nbd.ErrHang) {
			t.Errorf("after the volume has left the project, a read gives %v", err)
		}
	})
}
