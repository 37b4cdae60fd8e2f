package uploader_test

import (
	"bytes"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restorer"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/front/populate"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

func scribble(c *servertest.Cluster, i int, r *rand.Rand, held []byte) {
	c.T.Helper()
	cl := c.Connect(i, "db1")
	for range 30 {
		p := servertest.Noise(r, 512*(1+r.IntN(60)))
		off := 512 * r.IntN((len(held)-len(p))/512)
		cl.Write(int64(off), p)
		copy(held[off:], p)
	}
	if err := cl.Change(volume.OpTrim, 1<<20, nil, 1<<19); err != nil {
		c.T.Fatal(err)
	}
	clear(held[1<<20 : 1<<20+1<<19])
	cl.Close()
}

// Another cluster restores everything that was written through any server, across a change of sender and a
// store outage.
func TestVolumeIsRestoredOnAClusterThatLostEverything(t *testing.T) {
	store := archivetest.NewRemoteStore(t)
	with := func(o *server.Options) {
		o.Archive = &uploader.Options{Store: store, Every: 2 * time.Second, Bases: time.Minute}
	}
	held := make([]byte, 8<<20)
	var before []byte
	var number uint64
	servertest.InBubble(t, 3, with, func(t *testing.T, c *servertest.Cluster) {
		c.Volume.Size = int64(len(held))
		r := servertest.Seeded(t)
		c.Start(0, 1, 2)
		scribble(c, 0, r, held)
		c.AwaitArchive(1)
		before = bytes.Clone(held)
		number = c.Status(0).Committed

		store.Away.Store(true)
		scribble(c, 2, r, held)
		time.Sleep(30 * time.Second) // virtual time
		if st := c.Vol(1).Archived(); st.Failure == "" || st.LagSeconds < 20 {
			t.Errorf("an archive that is away: %+v", st)
		}
		store.Away.Store(false)
		st := c.AwaitArchive(1)
		if st.Gaps != 0 {
			t.Errorf("after the outage: %+v, want no gap", st)
		}
		c.Kill(1)
		if err := c.Forget(0, "b", false); err != nil {
			t.Fatal(err)
		}
		scribble(c, 0, r, held)
		if st := c.AwaitArchive(2); !st.Sends || st.Gaps != 0 {
			t.Errorf("c, without b: %+v, want that it sends, without a gap", st)
		}
	})
	other := func(o *server.Options) { o.Rand = rand.Uint64 } // for a different volume UUID
	servertest.InBubble(t, 2, other, func(t *testing.T, c *servertest.Cluster) {
		c.Volume.Size = int64(len(held))
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		s := store.Store.String()
		if r, err := restorer.New(populate.New(servertest.ServerOf(c.Vol(0))), nil).FromArchive(t.Context(), c.Vol(0), client.FromArchiveRequest{ArchivePlace: client.ArchivePlace{URL: s}, DryRun: true}); err != nil || r.Done || r.Number <= number {
			t.Fatalf("dry run: %+v %v", r, err)
		}
		if r, err := restorer.New(populate.New(servertest.ServerOf(c.Vol(0))), nil).FromArchive(t.Context(), c.Vol(0), client.FromArchiveRequest{ArchivePlace: client.ArchivePlace{URL: s}}); err != nil || !r.Done {
			t.Fatalf("restore: %+v %v", r, err)
		}
		c.WantVolume(held, 0, 1)
		cl := c.Connect(0, "db1")
		cl.Write(0, held[:512])
		cl.Close()
		if _, err := restorer.New(populate.New(servertest.ServerOf(c.Vol(0))), nil).FromArchive(t.Context(), c.Vol(0), client.FromArchiveRequest{ArchivePlace: client.ArchivePlace{URL: s}}); err == nil {
			t.Error("an archive replaced what a client had written")
		}
	})
	// A single server creates its volume by itself; two whose images hold something wait for an init.
	c := servertest.NewCluster(t, 2, nil)
	c.Volume.Size = int64(len(held))
	for i := range c.Servers {
		if err := os.MkdirAll(filepath.Dir(imagePath(c, i)), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(imagePath(c, i), bytes.Repeat([]byte("x"), len(held)), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	c.Start(0, 1)
	c.AwaitLinks(0, 1)
	to := client.FromArchiveRequest{ArchivePlace: client.ArchivePlace{URL: store.Store.String()}, To: strconv.FormatUint(number, 10)}
	if r, err := restorer.New(populate.New(servertest.ServerOf(c.Vol(0))), nil).FromArchive(t.Context(), c.Vol(0), to); err != nil || r.Number != number {
		t.Fatalf("restore number %d: %+v %v", number, r, err)
	}
	c.AwaitHealthy(0, 1)
	c.WantVolume(before, 0, 1)
}

// A failed first base is retried soon, because nothing is restorable without it.
func TestFirstBaseIsMadeSoonAfterAnOutage(t *testing.T) {
	store := archivetest.NewRemoteStore(t)
	servertest.InBubble(t, 1, func(o *server.Options) { o.Archive = &uploader.Options{Store: store} }, func(t *testing.T, c *servertest.Cluster) {
		store.Full.Store(true)
		c.Start(0)
		c.Connect(0, "db1").Write(0, []byte("1"))
		c.Await(0, "without a base", func(client.VolumeStatus) bool {
			st := c.Vol(0).Archived()
			return st != nil && strings.HasPrefix(st.Failure, "there is no new base: ")
		})
		store.Full.Store(false)
		time.Sleep(2 * time.Minute) // virtual time
		if st := c.Vol(0).Archived(); st.Bases != 1 || st.Failure != "" {
			t.Errorf("two minutes after the archive is back: %+v", st)
		}
	})
}

// A store outage blocks no writes. Records beyond the volume's keep limit become a gap, which a new base
// ends.
func TestLongStoreOutageLeavesAGap(t *testing.T) {
	store := archivetest.NewRemoteStore(t)
	held := make([]byte, 4<<20)
	with := func(o *server.Options) {
		o.Archive = &uploader.Options{Store: store, Every: 2 * time.Second, Bases: time.Hour}
		o.RingBytes = 256 << 10 // the ring also serves records
	}
	servertest.InBubble(t, 1, with, func(t *testing.T, c *servertest.Cluster) {
		c.Volume.Size, c.Volume.Keep = int64(len(held)), 1<<20
		r := servertest.Seeded(t)
		c.Start(0)
		scribble(c, 0, r, held)
		c.AwaitArchive(0)
		store.Away.Store(true)
		for range 12 {
			scribble(c, 0, r, held)
			time.Sleep(10 * time.Second) // virtual time
		}
		if n := c.Vol(0).Journal().Bytes(); n > 3<<20 {
			t.Errorf("%d bytes wait for the archive, want about the 1 MiB that the volume keeps", n)
		}
		store.Away.Store(false)
		c.Await(0, "in the archive again", func(v client.VolumeStatus) bool {
			st := c.Vol(0).Archived()
			return st.Number == v.Committed && st.Gaps == 1 && st.Bases == 2
		})
	})
	a, err := inventory.Find(t.Context(), store, nil, "vol0")
	if err != nil {
		t.Fatal(err)
	}
	s, err := (&archive.Archive{Store: store, Volume: a.Volume}).Overview(t.Context())
	if err != nil || len(s.Spans) != 2 || len(s.Missing) != 0 {
		t.Errorf("the archive has %+v, %v; want two spans, with the gap between them", s, err)
	}
}

// A name finds the current volume even if its lost predecessor had the same name. A rename reaches the
// archive without a write.
func TestArchiveUsesTheCurrentVolumeName(t *testing.T) {
	store := archivetest.NewRemoteStore(t)
	for _, second := range []bool{false, true} { // two clusters, one after the other
		with := func(o *server.Options) {
			o.Archive, o.Rand = &uploader.Options{Store: store}, rand.Uint64
		}
		servertest.InBubble(t, 1, with, func(t *testing.T, c *servertest.Cluster) {
			c.Start(0)
			c.Connect(0, "db1").Write(0, []byte("1"))
			c.AwaitArchive(0)
			if r, code := servertest.Ask[client.ArchiveCheck](t, c.Servers[0], http.MethodGet, "/v1/archive/verify?volume=vol0", ""); code != http.StatusOK || r.Bases != 1 || len(r.Damage) > 0 {
				t.Errorf("verify: %d %+v", code, r)
			}
			if !second {
				return
			}
			if _, err := c.Servers[0].RenameVolume(t.Context(), "vol0", "db"); err != nil {
				t.Fatal(err)
			}
			time.Sleep(2 * uploader.DefaultEvery) // virtual time
			a := archive.Archive{Store: store, Volume: c.Servers[0].Volume("db").UUID()}
			if h, err := a.Manifest(t.Context()); err != nil || h.Name != "db" {
				t.Errorf("the archive calls it %+v, %v", h, err)
			}
		})
	}
}

func imagePath(c *servertest.Cluster, i int) string {
	return filepath.Join(c.Options(i).DataDir, "images", "vol0.img")
}
