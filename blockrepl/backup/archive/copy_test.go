package archive_test

import (
	"context"
	"errors"
	"iter"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/modeltest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore/storetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/journal/record"
)

// newestPack returns the first object with data in the last layer of a base.
func newestPack(t *testing.T, a *archive.Archive, b *archive.Base) archive.Sum {
	t.Helper()
	for x, err := range a.OpenBase(b).Pieces(t.Context(), record.Extent{Hi: b.Size}) {
		if err != nil {
			t.Fatal(err)
		}
		if x.Pack != nil && x.Layer == len(b.Layers)-1 {
			return x.Pack.Sum
		}
	}
	t.Fatal("the layer has no data")
	return archive.Sum{}
}

// The next base uploads a lost, truncated or damaged chunk again. Until then, restores use an older base.
func TestNextBaseRepairsChunks(t *testing.T) {
	for _, how := range []string{"lost", "cut", "damaged"} {
		t.Run(how, func(t *testing.T) {
			m := storetest.NewMemoryStore()
			w := modeltest.NewWorld(t, 5, nil, m)
			w.Busy = 0
			for range 2 {
				w.Writes(30)
				w.StepBase()
				w.StepBase()
			}
			bases, err := w.Up[0].Archive.Bases(t.Context())
			if err != nil || len(bases) != 2 {
				t.Fatalf("%d bases, %v", len(bases), err)
			}
			b, err := w.Up[0].Archive.Base(t.Context(), bases[1])
			if err != nil {
				t.Fatal(err)
			}
			lost := newestPack(t, w.Up[0].Archive, b)
			name := w.Up[0].Archive.ChunkName(lost)
			switch how {
			case "lost":
				delete(m.Objects, name)
			case "cut":
				m.Objects[name] = nil
			case "damaged":
				m.Objects[name][100] ^= 1
			}
			if c, err := restore.Verify(t.Context(), w.Up[0].Archive, true, func(int, int) {}); err != nil || len(c.Damage) != 1 || !strings.Contains(c.Damage[0], lost.String()) {
				t.Errorf("verify: %+v %v, want the chunk", c, err)
			}
			w.Newest()
			w.StepBase()
			w.StepBase()
			if c, err := restore.Verify(t.Context(), w.Up[0].Archive, true, func(int, int) {}); err != nil || len(c.Damage) != 0 {
				t.Errorf("verify after the next base: %+v %v", c, err)
			}
			w.Newest()
		})
	}
}

// slow is a volume whose chunks take a minute each to read.
type slow struct {
	*modeltest.World
	reads int
	fails int // number of reads before it fails
}

func (s *slow) Data(_ context.Context, x record.Extent) iter.Seq2[record.Extent, error] {
	return modeltest.AllData(x)
}

func (s *slow) ReadRanges(ctx context.Context, ranges []archive.Range) error {
	if s.fails--; s.fails == 0 {
		return errors.New("this server is lost")
	}
	s.reads++
	time.Sleep(time.Minute)
	return s.World.ReadRanges(ctx, ranges)
}

// Another server resumes an interrupted base and includes the changes since.
func TestBaseResumesOnAnotherServer(t *testing.T) {
	t.Run("as it was", func(t *testing.T) { synctest.Test(t, func(t *testing.T) { baseContinues(t, false) }) })
	t.Run("grown", func(t *testing.T) { synctest.Test(t, func(t *testing.T) { baseContinues(t, true) }) })
}

func baseContinues(t *testing.T, grows bool) {
	const chunks = 12
	w := modeltest.NewWorld(t, 6, nil, storetest.NewMemoryStore())
	w.VolumeSize = chunks*archive.ChunkBytes - 3*512
	w.Add(record.NewResize(w.VolumeSize))
	w.Writes(40)
	run := func(i, fails int) (c *archive.Copy, reads int, err error) {
		w.Send(i, true)
		if c, err = w.Up[i].BeginCopy(t.Context(), nil); err != nil {
			t.Fatal(err)
		}
		src := &slow{w, 0, fails}
		err = c.Run(t.Context(), src, archive.CopyOptions{}, func() (record.Seq, error) { return w.Commit, nil })
		return c, src.reads, err
	}
	fails := chunks * 3 / 4
	if grows { // the attempt is lost after its last read
		fails = 0
	}
	if _, _, err := run(0, fails); (err == nil) != grows {
		t.Fatalf("the first server: %v", err)
	}
	w.Writes(20)
	if grows { // the partial last chunk grows too
		w.VolumeSize += archive.ChunkBytes
		w.Add(record.NewResize(w.VolumeSize))
		w.Writes(40)
	}
	w.Send(1, true)
	if _, err := w.Up[1].BeginCopy(t.Context(), nil); !errors.Is(err, archive.ErrLocked) {
		t.Errorf("at once: %v, want ErrLocked", err)
	}
	time.Sleep(archive.LockFor)
	c, reads, err := run(1, 0)
	if err != nil || !c.Resumes() || reads > chunks/2 {
		t.Fatalf("b read %d of %d chunks again, %v", reads, chunks, err)
	}
	w.Send(1, false)
	if _, _, err := c.Finish(t.Context(), retention.Keep{}); err != nil {
		t.Fatal(err)
	}
	w.Newest()
	if list, err := w.Up[0].Archive.FinishedRanges(t.Context()); err != nil || len(list) != 0 {
		t.Errorf("%d stretches are left, %v", len(list), err)
	}
}
