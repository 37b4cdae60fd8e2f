package archive_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestSegmentsAppearInOrderWhateverFails(t *testing.T) {
	for seed := range uint64(modeltest.Short(20, 5)) {
		synctest.Test(t, func(t *testing.T) {
			t.Log("seed", seed)
			w, d := modeltest.DistantWorld(t, seed)
			r := rand.New(rand.NewPCG(seed, 9))
			d.Trip = func(int) (travel, answer time.Duration, err error) {
				if r.IntN(5) == 0 {
					err = storetest.ErrStore
				}
				return time.Duration(r.IntN(1e9)), time.Duration(r.IntN(1e8)), err
			}
			w.Writes(300)
			for end := (archive.TimedPos{}); end.Seq < w.Commit && !t.Failed(); {
				u := w.Up[w.Rand.IntN(2)]
				ctx, crash := context.WithTimeout(t.Context(), time.Duration(w.Rand.IntN(5e9)))
				if err := u.Refresh(t.Context()); err != nil {
					t.Fatal(err)
				}
				gap, _ := u.Send(ctx)
				crash()
				end, _ = u.End()
				if p, err := restore.PlanNewest(t.Context(), u.Archive); gap != "" || err != nil || p.End.Seq < end.Seq {
					t.Fatalf("the server says that the archive ends at %d, with the gap %q; a restore gets %+v, %v", end.Seq, gap, p, err)
				}
			}
			w.Newest()
		})
	}
}

func TestDistantStoreGetsMoreThanOneSegmentInARoundTrip(t *testing.T) {
	mib := 256
	if os.Getenv("BLOCKREPL_CAMPAIGN") == "1" { // as for the figures in docs/backup/archive.md
		mib = 1024
	}
	for _, c := range []struct {
		perMiB time.Duration // of each connection
		want   float64       // MiB/s
	}{{0, 150}, {20 * time.Millisecond, 70}}[:modeltest.Short(2, 1)] {
		synctest.Test(t, func(t *testing.T) {
			w, d := modeltest.DistantWorld(t, 1)
			d.Discard = true
			d.Trip = func(size int) (time.Duration, time.Duration, error) {
				return c.perMiB * time.Duration(size) >> 20, 100 * time.Millisecond, nil
			}
			began := time.Now()
			_, err := modeltest.Backlog(w, mib).Send(t.Context())
			rate := float64(mib) / time.Since(began).Seconds()
			t.Logf("%v for each MiB: %.0f MiB/s, with %d MiB in flight", c.perMiB, rate, d.Most>>20)
			if err != nil || rate < c.want || d.Most > 97<<20 {
				t.Errorf("want %.0f MiB/s with at most 96 MiB in flight: %v", c.want, err)
			}
		})
	}
}

func TestSegmentsShrinkAfterTheStoreRefusesALargeOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, d := modeltest.DistantWorld(t, 1)
		d.Trip = func(size int) (_, _ time.Duration, err error) {
			if size > 10<<20 {
				err = objstore.Refusal(errors.New("too large"))
			}
			return 0, time.Second, err
		}
		u := modeltest.Backlog(w, 96)
		_, refused := u.Send(t.Context())
		if _, err := u.Send(t.Context()); refused == nil || err != nil {
			t.Errorf("behind a proxy with a limit: got %v and then %v", refused, err)
		}
	})
}

func TestReadersHoldFewLargeSegments(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, large := storetest.NewMemoryStore(), make([]byte, archive.LargeSegmentBytes)
		a := &archive.Archive{Store: m, Volume: modeltest.VolumeID}
		var list []archive.LogSegment
		for i := range record.Seq(100) {
			list = append(list, archive.LogSegment{From: record.Pos{Seq: i}, To: record.Pos{Seq: i + 1}})
			m.Objects[a.SegmentName(list[i])] = large
		}
		held, taken := make(chan bool, len(list)), 0
		err := archive.PrefetchSegments(t.Context(), a, list, func(ctx context.Context, _ archive.LogSegment) (bool, error) {
			held <- true
			return clock.Sleep(ctx, time.Second), nil
		}, func(p archive.LogSegment, _ bool) error {
			if len(held) > objstore.ChunksInFlight || p != list[taken] {
				return fmt.Errorf("%d segments are in memory at %v", len(held), p)
			}
			<-held
			taken++
			return nil
		})
		if err != nil || taken != len(list) {
			t.Errorf("%d segments: %v", taken, err)
		}
	})
}
