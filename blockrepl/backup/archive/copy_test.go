package archive

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// newest restores the newest state, and compares.
func (w *world) newest() {
	w.t.Helper()
	p, err := w.up[0].Archive.Plan(w.t.Context(), func(record.Seq, int64) bool { return true })
	if err != nil {
		w.t.Fatalf("plan: %v", err)
	}
	m := new(memory)
	if at, err := p.Restore(w.t.Context(), m, func(int) {}); err != nil || at.Seq != w.commit || !bytes.Equal(m.b, w.at(w.commit)) {
		w.t.Fatalf("restore: number %d of %d, %v; or other content", at.Seq, w.commit, err)
	}
}

// newestPack returns the first object with data in the last layer of a base.
func newestPack(t *testing.T, a *Archive, b *Base) Sum {
	t.Helper()
	for x, err := range a.openBase(b).pieces(t.Context(), record.Extent{Hi: b.Size}) {
		if err != nil {
			t.Fatal(err)
		}
		if x.pack != nil && x.layer == len(b.Layers)-1 {
			return x.pack.sum
		}
	}
	t.Fatal("the layer has no data")
	return Sum{}
}

// The next base uploads a lost, truncated or damaged chunk again. Until then, restores use an older base.
func TestNextBaseRepairsChunks(t *testing.T) {
	for _, how := range []string{"lost", "cut", "damaged"} {
		t.Run(how, func(t *testing.T) {
			m := newMemoryStore()
			w := newWorld(t, 5, nil, m)
			w.busy = 0
			for range 2 {
				w.writes(30)
				w.base()
				w.base()
			}
			bases, err := w.up[0].Archive.Bases(t.Context())
			if err != nil || len(bases) != 2 {
				t.Fatalf("%d bases, %v", len(bases), err)
			}
			b, err := w.up[0].Archive.Base(t.Context(), bases[1])
			if err != nil {
				t.Fatal(err)
			}
			lost := newestPack(t, w.up[0].Archive, b)
			name := w.up[0].Archive.chunkName(lost)
			switch how {
			case "lost":
				delete(m.list, name)
			case "cut":
				m.list[name] = nil
			case "damaged":
				m.list[name][100] ^= 1
			}
			if c, err := w.up[0].Archive.Verify(t.Context(), true, func(int, int) {}); err != nil || len(c.Damage) != 1 || !strings.Contains(c.Damage[0], lost.String()) {
				t.Errorf("verify: %+v %v, want the chunk", c, err)
			}
			w.newest()
			w.base()
			w.base()
			if c, err := w.up[0].Archive.Verify(t.Context(), true, func(int, int) {}); err != nil || len(c.Damage) != 0 {
				t.Errorf("verify after the next base: %+v %v", c, err)
			}
			w.newest()
		})
	}
}

// slow is a volume whose chunks take a minute each to read.
type slow struct {
	*world
	reads int
	fails int // number of reads before it fails
}

func (s *slow) Data(_ context.Context, x record.Extent) iter.Seq2[record.Extent, error] {
	return allData(x)
}

func (s *slow) ReadRanges(ctx context.Context, ranges []Range) error {
	if s.fails--; s.fails == 0 {
		return errors.New("this server is lost")
	}
	s.reads++
	time.Sleep(time.Minute)
	return s.world.ReadRanges(ctx, ranges)
}

// Another server resumes an interrupted base and includes the changes since.
func TestBaseResumesOnAnotherServer(t *testing.T) {
	t.Run("as it was", func(t *testing.T) { synctest.Test(t, func(t *testing.T) { baseContinues(t, false) }) })
	t.Run("grown", func(t *testing.T) { synctest.Test(t, func(t *testing.T) { baseContinues(t, true) }) })
}

func baseContinues(t *testing.T, grows bool) {
	const chunks = 12
	w := newWorld(t, 6, nil, newMemoryStore())
	w.size = chunks*ChunkBytes - 3*512
	w.add(record.NewResize(w.size))
	w.writes(40)
	run := func(i, fails int) (c *Copy, reads int, err error) {
		w.send(i, true)
		if c, err = w.up[i].BeginCopy(t.Context(), nil); err != nil {
			t.Fatal(err)
		}
		src := &slow{w, 0, fails}
		err = c.Run(t.Context(), src, CopyOptions{}, func() (record.Seq, error) { return w.commit, nil })
		return c, src.reads, err
	}
	fails := chunks * 3 / 4
	if grows { // the attempt is lost after its last read
		fails = 0
	}
	if _, _, err := run(0, fails); (err == nil) != grows {
		t.Fatalf("the first server: %v", err)
	}
	w.writes(20)
	if grows { // the partial last chunk grows too
		w.size += ChunkBytes
		w.add(record.NewResize(w.size))
		w.writes(40)
	}
	w.send(1, true)
	if _, err := w.up[1].BeginCopy(t.Context(), nil); !errors.Is(err, ErrLocked) {
		t.Errorf("at once: %v, want ErrLocked", err)
	}
	time.Sleep(lockFor)
	c, reads, err := run(1, 0)
	if err != nil || !c.Resumes() || reads > chunks/2 {
		t.Fatalf("b read %d of %d chunks again, %v", reads, chunks, err)
	}
	w.send(1, false)
	if _, _, err := c.Finish(t.Context(), Keep{}); err != nil {
		t.Fatal(err)
	}
	w.newest()
	if list, err := w.up[0].Archive.finishedRanges(t.Context()); err != nil || len(list) != 0 {
		t.Errorf("%d stretches are left, %v", len(list), err)
	}
}

func TestWrongClocksLoseNoBases(t *testing.T) {
	const day = 24 * time.Hour
	now := time.Date(2026, 6, 1, 0, 0, 0, 0, time.UTC)
	daily := func(wrong map[int]time.Duration) (list []BaseName) {
		for i := range 40 { // the last base is today's
			at := record.Pos{Seq: record.Seq(i + 1)}
			list = append(list, BaseName{At: at, From: at, Time: now.Add(-time.Duration(39-i)*day + wrong[i]).UnixNano()})
		}
		return list
	}
	for _, c := range []struct {
		name  string
		wrong map[int]time.Duration
		now   time.Time
		left  int
	}{
		{"none", nil, now, 31},
		{"a master a year behind for three days", map[int]time.Duration{20: -365 * day, 21: -365 * day, 22: -365 * day}, now, 31},
		{"a master a year behind where the retention ends", map[int]time.Duration{10: -365 * day}, now, 31},
		{"a master a year ahead for a day", map[int]time.Duration{35: 365 * day}, now, 31},
		{"host and store a year ahead", nil, now.Add(365 * day), 30},
		{"host a year behind", nil, now.Add(-365 * day), 40},
	} {
		if old, kept := (Keep{Age: 30 * day, Count: 2}).split(daily(c.wrong), c.now); len(kept) != c.left || len(old)+len(kept) != 40 {
			t.Errorf("%s: %d bases are left, want %d", c.name, len(kept), c.left)
		}
	}
}

// Retries honor Retry-After and eventually stop.
func TestRetriesHonorRetryAfter(t *testing.T) {
	errStore := errors.New("the store does not answer")
	synctest.Test(t, func(t *testing.T) {
		began, calls := time.Now(), 0
		p := WithRetries(nil, workPatience, nil).(*retrying)
		err := p.retry(t.Context(), func(ctx context.Context) error {
			if calls++; calls < 3 {
				ctx.Value(pauseKey{}).(interface{ Store(int64) }).Store(int64(time.Minute))
				return errStore
			}
			return nil
		})
		if took := time.Since(began); err != nil || calls != 3 || took != 2*time.Minute {
			t.Errorf("%d calls in %v, %v; want 3 in 2 minutes", calls, took, err)
		}
		p = WithRetries(nil, CommandPatience, nil).(*retrying)
		for _, err := range []error{unreached{errStore}, errUnmounted} { // the address may be wrong
			began = time.Now()
			if got := p.retry(t.Context(), func(context.Context) error { return err }); got != err || time.Since(began) > callPatience {
				t.Errorf("%v: %v after %v", err, got, time.Since(began))
			}
		}
		p = WithRetries(nil, workPatience, nil).(*retrying)
		for err, want := range map[error]bool{errStore: true, ErrMissing: false, ErrExists: false, refusal{errStore}: false, fmt.Errorf("x: %w", syscall.ENOSPC): false} {
			began, calls = time.Now(), 0
			got := p.retry(t.Context(), func(context.Context) error {
				calls++
				return err
			})
			if took := time.Since(began); !errors.Is(got, err) || want != (calls > 10) || took > workPatience {
				t.Errorf("%v: %d calls in %v, then %v", err, calls, took, got)
			}
		}
	})
}

// A hung call times out.
func TestHungCallsTimeOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := t.TempDir()
		free := make(chan struct{})
		hang := func(keepalive) (int, error) {
			<-free
			return 1, nil
		}
		for range stuckMax {
			began := time.Now()
			if _, err := run(t.Context(), path, hang); !errors.Is(err, ErrSilent) || time.Since(began) != silentMax {
				t.Fatalf("%v after %v", err, time.Since(began))
			}
		}
		began := time.Now()
		if _, err := run(t.Context(), path, hang); !errors.Is(err, ErrSilent) || time.Since(began) != 0 {
			t.Errorf("with %d that hang: %v after %v", stuckMax, err, time.Since(began))
		}
		close(free)
		synctest.Wait()
		if n, err := run(t.Context(), path, hang); n != 1 || err != nil {
			t.Errorf("once they have ended: %d %v", n, err)
		}
	})
	// Opening a FIFO blocks like a dead NFS server.
	dir := t.TempDir()
	if err := syscall.Mkfifo(filepath.Join(dir, "x"), 0o600); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if _, err := open(t, "file://"+dir).Get(ctx, "x", 10); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("get: %v", err)
	}
}
