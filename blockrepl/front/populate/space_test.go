package populate_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restorer"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/overcommit"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/storage"
	"github.com/blockrepl/blockrepl/blockrepl/front/populate"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// fillLastServer lets a fill of the volume reserve all the space of server c.
func fillLastServer(c *servertest.Cluster, volume string) (release func()) {
	s, ctx := c.Servers[0], c.T.Context()
	other := s.Storage().NewFill(s.Volume(volume).UUID(), []record.ServerID{c.Servers[2].ID()}, overcommit.NeedNone)
	c.Must(nil, other.Reserve(ctx, 1<<60))
	return func() { other.Release(ctx) }
}

func wantLackOfSpace(t *testing.T, what string, err error) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), "data lacks") {
		t.Errorf("%s: got %v, want a lack of space", what, err)
	}
}

// Bug: parallel restores all counted on the same space, and filled the disk.
func TestRestoreAndInitRespectTheSpaceOfAnotherFill(t *testing.T) {
	store := archivetest.NewRemoteStore(t)
	synctest.Test(t, func(t *testing.T) {
		c := servertest.NewDiskCluster(t, 3, func(o *server.Options) { o.Archive = &uploader.Options{Store: store} })
		c.Volume.Size = 1 << 20
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		a, ctx, data := c.Operator(0), t.Context(), servertest.Noise(servertest.Seeded(t), 512<<10)
		c.Connect(0, "db1").Write(0, data)
		c.AwaitArchive(0)
		for _, name := range []string{"old", "new.partial", "forced", "unasked", "loaded"} {
			c.Must(a.Create(ctx, name, client.CreateRequest{SizeBytes: 1 << 20}))
		}
		file := filepath.Join(t.TempDir(), "disk")
		c.Must(nil, os.WriteFile(file, data, 0o600))
		fillAll := func() map[string]error {
			errs := map[string]error{}
			_, errs["old"] = a.FromArchive(ctx, "old", client.FromArchiveRequest{Volume: "vol0"})
			_, errs["new"] = a.FromArchive(ctx, "new.partial", client.FromArchiveRequest{Volume: "vol0", As: &client.FinalVolume{Name: "new"}})
			_, errs["unasked"] = restorer.New(populate.New(c.Servers[0]), nil).FromArchive(ctx, c.Servers[0].Volume("unasked"), client.FromArchiveRequest{Volume: "vol0"})
			_, errs["loaded"] = a.Init(ctx, "loaded", client.InitRequest{Content: client.InitCopy, From: file})
			return errs
		}

		release := fillLastServer(c, "vol0")
		time.Sleep(3 * time.Minute) // virtual time, in which a reservation expires unless it is renewed
		for name, err := range fillAll() {
			wantLackOfSpace(t, name, err)
		}
		c.Must(a.FromArchive(ctx, "forced", client.FromArchiveRequest{Volume: "vol0", IgnoreSpace: true}))
		release()
		for _, err := range fillAll() {
			c.Must(nil, err)
		}
	})
}

func TestCloneDoesNotOverfillAMinority(t *testing.T) {
	for name, hidden := range map[string][]string{"staging images": nil, "through the journal": {"draft"}} {
		withSource(t, 3, func(t *testing.T, c *servertest.Cluster, _ []byte) {
			if path := c.Servers[0].Volume("src").Local().Image; hidden == nil && image.CanReflink(path, filepath.Dir(path)) == nil {
				return // such a clone takes no space on this file system
			}
			var release func()
			c.Before("reserve", func() { release = fillLastServer(c, "src") }, hidden...)
			_, err := c.Operator(0).Clone(t.Context(), "src", client.CloneRequest{At: "gold", To: "test"}, nil)
			wantLackOfSpace(t, name, err)
			release()
		})
	}
}

func TestFillReservesOnlyTheDataThatIsStillToCome(t *testing.T) {
	withSource(t, 3, func(t *testing.T, c *servertest.Cluster, _ []byte) {
		time.Sleep(10 * time.Second) // virtual time, in which the image gets all writes
		s := c.Servers[0]
		v := s.Volume("src")
		coming := func() int64 { return s.Host().Reservations.Forecast(record.VolumeID{}).Coming(disks.Data) }
		fill := s.Storage().NewFill(v.UUID(), storage.CopiesInSync(v), overcommit.NeedAll)
		c.Must(nil, fill.Reserve(t.Context(), 3<<20))
		if got := coming(); got < 2<<20 || got > 3<<20-300<<10 {
			t.Errorf("%d bytes are reserved for an image with %d", got, v.DataBytes())
		}
		if fill.Release(t.Context()); coming() != 0 {
			t.Errorf("%d bytes stay reserved", coming())
		}
	})
}

// Bug: an import through a server without a copy asks every member, and failed if a witness had a small disk.
func TestFillNeedsNoSpaceAtAWitness(t *testing.T) {
	withSource(t, 3, func(t *testing.T, c *servertest.Cluster, _ []byte) {
		c.Must(c.Operator(0).Create(t.Context(), "pair", client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"a", "b"}, Witnesses: []string{"c"}}))
		s := c.Servers[0]
		fill := s.Storage().NewFill(s.Volume("pair").UUID(), []record.ServerID{c.Servers[2].ID()}, overcommit.NeedAll)
		defer fill.Release(t.Context())
		c.Must(nil, fill.Reserve(t.Context(), 1<<60))
	})
}
