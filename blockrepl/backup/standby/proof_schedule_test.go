package standby_test

import (
	"context"
	"fmt"
	"io/fs"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// guardedSums calls guard before each read of checksums, which only comparisons and restores make.
type guardedSums struct {
	objstore.Store
	guard func(context.Context) error
}

func (s guardedSums) Get(ctx context.Context, name string, bytesMax int) ([]byte, error) {
	if strings.Contains(name, "/sums/") {
		if err := s.guard(ctx); err != nil {
			return nil, err
		}
	}
	return s.Store.Get(ctx, name, bytesMax)
}

// restartArchiving makes a comparison of each volume due, as a start does.
func (s *site) restartArchiving() {
	for _, srv := range s.running() {
		srv.Uploader().Use(new(*srv.Uploader().Options()))
	}
}

func (s *site) awaitProvenAfter(since time.Time, names ...string) {
	s.w.t.Helper()
	s.w.await("the proofs", func() bool {
		return !slices.ContainsFunc(names, func(name string) bool {
			st := s.volume(name).Archived()
			return st == nil || st.Unproven || st.Proof == nil || !st.Proof.Time.After(since)
		})
	})
}

func TestBaseIsUnprovenUntilAnotherServerStepsIn(t *testing.T) {
	var allowed atomic.Value // the only server that may read checksums
	w := &world{tune: func(_ *site, o *server.Options) {
		o.Archive.Bases = 24 * time.Hour
		o.Archive.Store = guardedSums{o.Archive.Store, func(context.Context) error {
			if allowed.Load() != o.ID {
				return fs.ErrPermission
			}
			return nil
		}}
	}}
	w.begin(t, 1, 3, func(w *world) {
		a := w.a
		a.create("db", 1<<20)
		a.put("db", 1, 0)
		w.await("the base at the master", func() bool { st := a.volume("db").Archived(); return st != nil && !st.Unused && st.Has(1) })
		if !a.volume("db").Archived().Unproven {
			w.t.Error("the master vouches for a base that nobody has compared")
		}
		master := slices.IndexFunc(a.Servers, func(srv *server.Server) bool { return srv.Volume("db").State().Leads })
		allowed.Store(a.Servers[master].ID())
		a.awaitProvenAfter(time.Time{}, "db")
	})
}

func TestEveryPartlyWrittenBlockIsComparedIfBasesAreRare(t *testing.T) {
	proven(t, 1, 7*24*time.Hour, func(w *provenWorld, a, b *site) {
		const size = 5 * archive.ChunkBytes
		a.must(a.operator().Resize(w.t.Context(), "db", client.ResizeRequest{SizeBytes: size}))
		for i, s := range []*site{b, a} {
			conn, err := a.connect("db", volume.ClientInfo{Identity: "db"})
			a.must(conn, err)
			for off := int64(0); off < size; off += archive.ChunkBytes {
				conn.Write(off, stamped(3)[:512])
			}
			leave(conn)
			b.awaitFollowed(a, "db")
			for off := int64(0); off < size; off += archive.ChunkBytes {
				s.must(nil, s.volume("db").Image.Repair(off, stamped(uint16(8 + i))[:4096]))
			}
			a.restartArchiving()
			w.await("the repair", func() bool { p := s.proof(); return len(p.Differences) > 0 && !p.Unmended() })
			if got := s.proof().Differences[0].Bytes; got != size {
				w.t.Errorf("site %s has found differences in %d bytes, want %d", s.name, got, size)
			}
		}
	})
}

func TestBasesAreMadeAndProvenWhileAFifthOfTheRequestsFail(t *testing.T) {
	w := &world{tune: func(_ *site, o *server.Options) {
		o.Archive.Store = objstore.WithRetries(o.Archive.Store, 5*time.Second, nil) // as objstore.Open does
		o.Archive.Bases = time.Minute
	}}
	w.begin(t, 1, 1, func(w *world) {
		w.a.create("db", 8<<20)
		for i, f := range []archivetest.Faults{{Refuse: 20}, {NoReply: 20}} {
			w.a.faults(f)
			began := time.Now()
			w.a.put("db", uint16(1+i), 0, 1, 2)
			w.await("a proven base", func() bool {
				st := w.a.volume("db").Archived()
				return st != nil && st.Bases > i && st.Has(1) && !st.Unproven
			})
			w.logf("%+v: a proven base after %v", f, time.Since(began))
		}
	})
}

func TestManyVolumesAreProvenTwoAtATime(t *testing.T) {
	const volumes = 16
	b := &bill{counts: map[item]int{}}
	var stalls atomic.Bool
	w := &world{tune: func(s *site, o *server.Options) {
		o.Archive.Bases, o.Archive.Audit = 24*time.Hour, 0
		o.Archive.Store = guardedSums{billed{o.Archive.Store, b, s.name}, func(ctx context.Context) error {
			for stalls.Load() && clock.Sleep(ctx, time.Second) {
			}
			return nil
		}}
	}}
	requests := func() (all, ofSums int) {
		b.mu.Lock()
		defer b.mu.Unlock()
		for it, n := range b.counts {
			if it.perVolume {
				all += n
			}
			if it.dir == "sums" {
				ofSums += n
			}
		}
		return all, ofSums
	}
	w.begin(t, 1, 1, func(w *world) {
		a := w.a
		var names []string
		for i := range volumes {
			names = append(names, fmt.Sprint("v", i))
			a.create(names[i], 1<<20)
			a.put(names[i], 1, 0)
		}
		restart := func() time.Time {
			time.Sleep(time.Minute) // virtual time, for the last uploads
			b.reset()
			a.restartArchiving()
			return time.Now()
		}
		a.awaitProvenAfter(time.Time{}, names...)
		a.awaitProvenAfter(restart(), names...) // covers the records that detach the clients
		a.awaitProvenAfter(restart(), names...)
		ofStart, ofSums := requests()
		if ofSums != 0 {
			w.t.Errorf("unchanged volumes cost %d requests for checksums", ofSums)
		}
		goroutines := runtime.NumGoroutine()

		for _, name := range names {
			a.put(name, 2, 0)
		}
		stalls.Store(true)
		began := restart()
		w.await("two running proofs, and the others queued", func() bool {
			running, queued := 0, 0
			for _, j := range a.Servers[0].Host().Jobs.List(true) {
				if j.Kind == "prove backup" && j.State == client.JobRunning {
					running++
				} else if j.Kind == "prove backup" && j.State == client.JobQueued {
					queued++
				}
			}
			return running == 2 && queued == volumes-2
		})
		goroutines = runtime.NumGoroutine() - goroutines // only logged, because it counts the whole process
		stalls.Store(false)
		a.awaitProvenAfter(began, names...)
		all, _ := requests()
		w.logf("%d volumes: a start costs %d requests, and %d after changes; the proofs add %d goroutines", volumes, ofStart, all, goroutines)
		if each := (all - ofStart) / volumes; each > 20 {
			w.t.Errorf("the proof of a changed volume costs %d requests", each)
		}
	})
}
