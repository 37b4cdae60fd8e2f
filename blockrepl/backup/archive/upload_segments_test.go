package archive

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/journal/record"
)

// distant is a Pipelined store in virtual time. It fails the test if a log segment appears before its predecessor.
type distant struct {
	*memoryStore
	t *testing.T
	// trip returns how long an object travels, how long the store then takes to answer, and whether the upload fails.
	trip    func(size int) (travel, answer time.Duration, err error)
	discard bool // only the names of log segments are kept

	counting     sync.Mutex // guards the fields below, and calls of trip
	ends         map[record.Pos]bool
	flying, most int // bytes
}

func (d *distant) Put(ctx context.Context, name string, b []byte, _ bool) error {
	return d.PutInTurn(ctx, name, b, func(context.Context) error { return nil })
}

func (d *distant) PutInTurn(ctx context.Context, name string, b []byte, turn Turn) error {
	d.counting.Lock()
	travel, answer, err := d.trip(len(b))
	d.flying += len(b)
	d.most = max(d.most, d.flying)
	d.counting.Unlock()
	clock.Sleep(ctx, travel)
	if err == nil {
		err = turn(ctx)
	}
	clock.Sleep(ctx, answer) // a request that was sent whole takes effect even if its sender dies
	d.counting.Lock()
	defer d.counting.Unlock()
	d.flying -= len(b)
	if err != nil {
		return err
	}
	if p, ok := parseSegment(path.Base(name)); ok {
		if !d.ends[p.From] {
			d.t.Errorf("records %d to %d appear before their predecessor", p.From.Seq+1, p.To.Seq)
		}
		d.ends[p.To] = true
		if d.discard {
			b = nil
		}
	}
	return d.memoryStore.Put(ctx, name, b, true)
}

// distantWorld returns a volume with a base, whose further uploads go through a distant store.
func distantWorld(t *testing.T, seed uint64) (*world, *distant) {
	m := newMemoryStore()
	m.versioned = true
	w := newWorld(t, seed, nil, m)
	w.busy = 0
	w.base()
	w.base()
	d := &distant{memoryStore: m, t: t, ends: map[record.Pos]bool{w.last(): true}}
	for _, u := range w.up {
		u.Archive.Store = d
	}
	return w, d
}

func TestSegmentsAppearInOrderWhateverFails(t *testing.T) {
	for seed := range uint64(short(20, 5)) {
		synctest.Test(t, func(t *testing.T) {
			t.Log("seed", seed)
			w, d := distantWorld(t, seed)
			r := rand.New(rand.NewPCG(seed, 9))
			d.trip = func(int) (travel, answer time.Duration, err error) {
				if r.IntN(5) == 0 {
					err = errStore
				}
				return time.Duration(r.IntN(1e9)), time.Duration(r.IntN(1e8)), err
			}
			w.writes(300)
			for end := (TimedPos{}); end.Seq < w.commit && !t.Failed(); {
				u := w.up[w.r.IntN(2)]
				ctx, crash := context.WithTimeout(t.Context(), time.Duration(w.r.IntN(5e9)))
				if err := u.Refresh(t.Context()); err != nil {
					t.Fatal(err)
				}
				gap, _ := u.Send(ctx)
				crash()
				end, _ = u.End()
				if p, err := u.Archive.PlanNewest(t.Context()); gap != "" || err != nil || p.End.Seq < end.Seq {
					t.Fatalf("the server says that the archive ends at %d, with the gap %q; a restore gets %+v, %v", end.Seq, gap, p, err)
				}
			}
			w.newest()
		})
	}
}

// fullJournal returns as many records as the uploader asks for. They all have one size.
type fullJournal struct{ *world }

func (j fullJournal) Records(from, to record.Seq, bytesMax int64) ([]*record.Record, error) {
	return j.recs[from-1 : min(to, from-1+record.Seq(max(1, bytesMax/int64(len(j.recs[from-1].Raw)))))], nil
}

func backlog(w *world, mib int) *Uploader {
	data := make([]byte, 1<<20-512)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data)
	for range mib {
		w.add(record.NewWrite(0, data))
	}
	w.commitTo(w.last().Seq)
	w.up[0].Journal = fullJournal{w}
	return w.up[0]
}

func TestDistantStoreGetsMoreThanOneSegmentInARoundTrip(t *testing.T) {
	mib := 256
	if os.Getenv("BLOCKREPL_CAMPAIGN") == "1" { // as for the figures in docs/archive.md
		mib = 1024
	}
	for _, c := range []struct {
		perMiB time.Duration // of each connection
		want   float64       // MiB/s
	}{{0, 150}, {20 * time.Millisecond, 70}}[:short(2, 1)] {
		synctest.Test(t, func(t *testing.T) {
			w, d := distantWorld(t, 1)
			d.discard = true
			d.trip = func(size int) (time.Duration, time.Duration, error) {
				return c.perMiB * time.Duration(size) >> 20, 100 * time.Millisecond, nil
			}
			began := time.Now()
			_, err := backlog(w, mib).Send(t.Context())
			rate := float64(mib) / time.Since(began).Seconds()
			t.Logf("%v for each MiB: %.0f MiB/s, with %d MiB in flight", c.perMiB, rate, d.most>>20)
			if err != nil || rate < c.want || d.most > 97<<20 {
				t.Errorf("want %.0f MiB/s with at most 96 MiB in flight: %v", c.want, err)
			}
		})
	}
}

func TestSegmentsStaySmallWhereLargeOnesDoNotHelp(t *testing.T) {
	first, last := stride{1, SegmentBytes}, stride{segmentsInFlight, largeSegmentBytes}
	for name, c := range map[string]struct {
		from, want   stride
		took, ending time.Duration
	}{
		"near":    {first, stride{segmentsInFlight, SegmentBytes}, time.Second, time.Millisecond},
		"distant": {first, last, time.Second, time.Second},
		"slow":    {last, first, time.Minute, time.Second},
	} {
		for range 10 {
			c.from = c.from.after(c.took, c.ending)
		}
		if c.from != c.want {
			t.Errorf("%s: got %v, want %v", name, c.from, c.want)
		}
	}
}

func TestSegmentsShrinkAfterTheStoreRefusesALargeOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, d := distantWorld(t, 1)
		d.trip = func(size int) (_, _ time.Duration, err error) {
			if size > 10<<20 {
				err = Refusal(errors.New("too large"))
			}
			return 0, time.Second, err
		}
		u := backlog(w, 96)
		_, refused := u.Send(t.Context())
		if _, err := u.Send(t.Context()); refused == nil || err != nil {
			t.Errorf("behind a proxy with a limit: got %v and then %v", refused, err)
		}
	})
}

func TestHeldUploadAppearsOnlyInItsTurn(t *testing.T) {
	for kind, address := range buckets() {
		t.Run(kind, func(t *testing.T) {
			s := open(t, address(t))
			for _, size := range []int{1, 1 << 20, 9 << 20} {
				name, content := fmt.Sprint("x/", size), bytes.Repeat([]byte{7}, size)
				for _, earlier := range []error{io.EOF, nil} {
					err := withoutRetries(s).(Pipelined).PutInTurn(t.Context(), name, content, func(context.Context) error { return earlier })
					got, unread := s.Get(t.Context(), name, size)
					if earlier != nil && (err == nil || !errors.Is(unread, ErrMissing)) || earlier == nil && (err != nil || !bytes.Equal(got, content)) {
						t.Errorf("%s, after a turn with %v: the upload gives %v, and the store has %d bytes, %v", name, earlier, err, len(got), unread)
					}
				}
			}
		})
	}
}

func TestHeldUploadTravelsBeforeItsTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var received int64
		s := bucketAt(t, func(_ http.ResponseWriter, r *http.Request) { received, _ = io.Copy(io.Discard, r.Body) })
		began := time.Now()
		_ = s.PutInTurn(t.Context(), "x", make([]byte, 1<<20), func(ctx context.Context) error {
			<-ctx.Done()
			return context.Cause(ctx)
		})
		if received < 1<<20-heldBytes || received >= 1<<20 || time.Since(began) != heldMax {
			t.Errorf("the store has received %d bytes in %v", received, time.Since(began))
		}
	})
}

func TestReadersHoldFewLargeSegments(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, large := newMemoryStore(), make([]byte, largeSegmentBytes)
		a := &Archive{Store: m, Volume: volumeID}
		var list []LogSegment
		for i := range record.Seq(100) {
			list = append(list, LogSegment{From: record.Pos{Seq: i}, To: record.Pos{Seq: i + 1}})
			m.list[a.segmentName(list[i])] = large
		}
		held, taken := make(chan bool, len(list)), 0
		err := prefetchSegments(t.Context(), a, list, func(ctx context.Context, _ LogSegment) (bool, error) {
			held <- true
			return clock.Sleep(ctx, time.Second), nil
		}, func(p LogSegment, _ bool) error {
			if len(held) > chunksInFlight || p != list[taken] {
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
