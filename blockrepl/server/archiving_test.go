package server

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/archiver"
	"github.com/blockrepl/blockrepl/blockrepl/store/archive"
	"github.com/blockrepl/blockrepl/journal/record"
)

// remoteStore is a directory store with faults that affect all servers alike.
type remoteStore struct {
	archive.Store
	away atomic.Bool
	full atomic.Bool // rejects chunks
	hung atomic.Bool // reads of the head hang
}

func newRemoteStore(t *testing.T) *remoteStore {
	t.Helper()
	s, err := archive.Open("file://" + t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	return &remoteStore{Store: s}
}

var errAway = errors.New("the archive is away")

func (s *remoteStore) Put(ctx context.Context, name string, b []byte, once bool) error {
	if s.away.Load() || s.full.Load() && strings.Contains(name, "chunks/") {
		return errAway
	}
	return s.Store.Put(ctx, name, b, once)
}

func (s *remoteStore) Get(ctx context.Context, name string, bytesMax int) ([]byte, error) {
	if s.away.Load() {
		return nil, errAway
	}
	return s.Store.Get(ctx, name, bytesMax)
}

func (s *remoteStore) Load(ctx context.Context, name string, bytesMax int) ([]byte, string, error) {
	if s.away.Load() {
		return nil, "", errAway
	}
	if s.hung.Load() {
		<-ctx.Done()
		return nil, "", ctx.Err()
	}
	return s.Store.Load(ctx, name, bytesMax)
}

func (s *remoteStore) Swap(ctx context.Context, name string, b []byte, tag string) (string, error) {
	if s.away.Load() {
		return "", errAway
	}
	return s.Store.Swap(ctx, name, b, tag)
}

// awaitArchive waits until the archive has a base and all committed records.
func (c *cluster) awaitArchive(i int) *client.ArchiveStatus {
	c.t.Helper()
	var st *client.ArchiveStatus
	c.await(i, "in the archive", func(v VolumeStatus) bool {
		st = c.vol(i).Archived()
		return st != nil && st.Number == v.Committed && st.Bases > 0 && st.Failure == ""
	})
	return st
}

func (c *cluster) scribble(i int, r *rand.Rand, held []byte) {
	c.t.Helper()
	cl := c.connect(i, "db1")
	for range 30 {
		p := noise(r, 512*(1+r.IntN(60)))
		off := 512 * r.IntN((len(held)-len(p))/512)
		cl.write(int64(off), p)
		copy(held[off:], p)
	}
	if err := cl.change(OpTrim, 1<<20, nil, 1<<19); err != nil {
		c.t.Fatal(err)
	}
	clear(held[1<<20 : 1<<20+1<<19])
	cl.Close()
}

// Another cluster restores everything that was written through any server, across a change of sender and a
// store outage.
func TestVolumeIsRestoredOnAClusterThatLostEverything(t *testing.T) {
	store := newRemoteStore(t)
	with := func(o *Options) {
		o.Archive = &archiver.Options{Store: store, Every: 2 * time.Second, Bases: time.Minute}
	}
	held := make([]byte, 8<<20)
	var before []byte
	var number uint64
	inBubble(t, 3, with, func(t *testing.T, c *cluster) {
		c.volume.Size = int64(len(held))
		r := seeded(t)
		c.start(0, 1, 2)
		c.scribble(0, r, held)
		c.awaitArchive(1)
		before = bytes.Clone(held)
		number = c.status(0).Committed

		store.away.Store(true)
		c.scribble(2, r, held)
		time.Sleep(30 * time.Second) // virtual time
		if st := c.vol(1).Archived(); st.Failure == "" || st.LagSeconds < 20 {
			t.Errorf("an archive that is away: %+v", st)
		}
		store.away.Store(false)
		st := c.awaitArchive(1)
		if !st.Sends || st.Gaps != 0 {
			t.Errorf("b, the first slave: %+v, want that it sends, without a gap", st)
		}
		c.kill(1)
		if err := c.forget(0, "b", false); err != nil {
			t.Fatal(err)
		}
		c.scribble(0, r, held)
		if st := c.awaitArchive(2); !st.Sends || st.Gaps != 0 {
			t.Errorf("c, without b: %+v, want that it sends, without a gap", st)
		}
	})
	other := func(o *Options) { o.Rand = rand.Uint64 } // for a different volume UUID
	inBubble(t, 2, other, func(t *testing.T, c *cluster) {
		c.volume.Size = int64(len(held))
		c.start(0, 1)
		c.awaitHealthy(0, 1)
		s := store.Store.String()
		if r, err := NewRefill(c.vol(0).s).FromArchive(t.Context(), c.vol(0), client.FromArchiveRequest{ArchivePlace: client.ArchivePlace{URL: s}, DryRun: true}); err != nil || r.Done || r.Number <= number {
			t.Fatalf("dry run: %+v %v", r, err)
		}
		if r, err := NewRefill(c.vol(0).s).FromArchive(t.Context(), c.vol(0), client.FromArchiveRequest{ArchivePlace: client.ArchivePlace{URL: s}}); err != nil || !r.Done {
			t.Fatalf("restore: %+v %v", r, err)
		}
		c.wantVolume(held, 0, 1)
		cl := c.connect(0, "db1")
		cl.write(0, held[:512])
		cl.Close()
		if _, err := NewRefill(c.vol(0).s).FromArchive(t.Context(), c.vol(0), client.FromArchiveRequest{ArchivePlace: client.ArchivePlace{URL: s}}); err == nil {
			t.Error("an archive replaced what a client had written")
		}
	})
	// A single server creates its volume by itself; two whose images hold something wait for an init.
	c := newCluster(t, 2, nil)
	c.volume.Size = int64(len(held))
	for i := range c.servers {
		if err := os.MkdirAll(filepath.Dir(c.imagePath(i)), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(c.imagePath(i), bytes.Repeat([]byte("x"), len(held)), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	c.start(0, 1)
	c.awaitLinks(0, 1)
	to := client.FromArchiveRequest{ArchivePlace: client.ArchivePlace{URL: store.Store.String()}, To: strconv.FormatUint(number, 10)}
	if r, err := NewRefill(c.vol(0).s).FromArchive(t.Context(), c.vol(0), to); err != nil || r.Number != number {
		t.Fatalf("restore number %d: %+v %v", number, r, err)
	}
	c.awaitHealthy(0, 1)
	c.wantVolume(before, 0, 1)
}

// A failed first base is retried soon, because nothing is restorable without it.
func TestFirstBaseComesSoonAfterTheArchiveIsBack(t *testing.T) {
	store := newRemoteStore(t)
	inBubble(t, 1, func(o *Options) { o.Archive = &archiver.Options{Store: store} }, func(t *testing.T, c *cluster) {
		store.full.Store(true)
		c.start(0)
		c.connect(0, "db1").write(0, []byte("1"))
		c.await(0, "without a base", func(VolumeStatus) bool {
			st := c.vol(0).Archived()
			return st != nil && strings.HasPrefix(st.Failure, "there is no new base: ")
		})
		store.full.Store(false)
		time.Sleep(2 * time.Minute) // virtual time
		if st := c.vol(0).Archived(); st.Bases != 1 || st.Failure != "" {
			t.Errorf("two minutes after the archive is back: %+v", st)
		}
	})
}

// A store outage blocks no writes. Records beyond the volume's keep limit become a gap, which a new base
// ends.
func TestLongStoreOutageLeavesAGap(t *testing.T) {
	store := newRemoteStore(t)
	held := make([]byte, 4<<20)
	with := func(o *Options) {
		o.Archive = &archiver.Options{Store: store, Every: 2 * time.Second, Bases: time.Hour}
		o.RingBytes = 256 << 10 // the ring also serves records
	}
	inBubble(t, 1, with, func(t *testing.T, c *cluster) {
		c.volume.Size, c.volume.Keep = int64(len(held)), 1<<20
		r := seeded(t)
		c.start(0)
		c.scribble(0, r, held)
		c.awaitArchive(0)
		store.away.Store(true)
		for range 12 {
			c.scribble(0, r, held)
			time.Sleep(10 * time.Second) // virtual time
		}
		if n := c.vol(0).Journal().Bytes(); n > 3<<20 {
			t.Errorf("%d bytes wait for the archive, want about the 1 MiB that the volume keeps", n)
		}
		store.away.Store(false)
		c.await(0, "in the archive again", func(v VolumeStatus) bool {
			st := c.vol(0).Archived()
			return st.Number == v.Committed && st.Gaps == 1 && st.Bases == 2
		})
	})
	a, err := archive.Find(t.Context(), store, nil, "vol0", record.VolumeID{})
	if err != nil {
		t.Fatal(err)
	}
	s, err := (&archive.Archive{Store: store, Volume: a.Volume}).Survey(t.Context())
	if err != nil || len(s.Spans) != 2 || len(s.Missing) != 0 {
		t.Errorf("the archive has %+v, %v; want two spans, with the gap between them", s, err)
	}
}

// A name finds the current volume even if its lost predecessor had the same name. A rename reaches the
// archive without a write.
func TestArchiveUsesTheCurrentVolumeName(t *testing.T) {
	store := newRemoteStore(t)
	for _, second := range []bool{false, true} { // two clusters, one after the other
		with := func(o *Options) {
			o.Archive, o.Rand = &archiver.Options{Store: store}, rand.Uint64
		}
		inBubble(t, 1, with, func(t *testing.T, c *cluster) {
			c.start(0)
			c.connect(0, "db1").write(0, []byte("1"))
			c.awaitArchive(0)
			if r, code := ask[client.ArchiveCheck](t, c.servers[0], http.MethodGet, "/v1/archive/verify?volume=vol0", ""); code != http.StatusOK || r.Bases != 1 || len(r.Damage) > 0 {
				t.Errorf("verify: %d %+v", code, r)
			}
			if !second {
				return
			}
			if _, err := c.servers[0].RenameVolume(t.Context(), "vol0", "db"); err != nil {
				t.Fatal(err)
			}
			time.Sleep(2 * archiver.DefaultEvery) // virtual time
			a := archive.Archive{Store: store, Volume: c.servers[0].Volume("db").UUID()}
			if h, err := a.Head(t.Context()); err != nil || h.Name != "db" {
				t.Errorf("the archive calls it %+v, %v", h, err)
			}
		})
	}
}

// Restored data is archived once, in the first base, and not also as records.
func TestVolumeIsArchivedWhenItIsFilled(t *testing.T) {
	store := newRemoteStore(t)
	inBubble(t, 1, func(o *Options) { o.Archive = &archiver.Options{Store: store} }, func(t *testing.T, c *cluster) {
		c.start(0)
		c.vol(0).initializing.Store(true)
		c.connect(0, "db1").write(0, []byte("1"))
		time.Sleep(time.Minute) // virtual time
		if st := c.vol(0).Archived(); st.Number != 0 {
			t.Errorf("while it is filled: %+v", st)
		}
		c.vol(0).initializing.Store(false)
		c.awaitArchive(0)
	})
}
