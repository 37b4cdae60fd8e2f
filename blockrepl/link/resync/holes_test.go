package resync

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

const thinSize = 12<<40 + 512

func put(t *testing.T, im *image.Image, off int64, data []byte) {
	t.Helper()
	apply(t, im, image.Change{Kind: record.KindWrite, Off: off, Len: int64(len(data)), Data: data})
}

// thinImage returns a huge image with a few bytes at each offset.
func thinImage(t *testing.T, text string, offsets ...int64) *image.Image {
	t.Helper()
	im := openImage(t, thinSize)
	if !im.FastZero() {
		t.Skip("needs a file system with holes")
	}
	for _, off := range offsets {
		put(t, im, off, []byte(text))
	}
	return im
}

func textAt(t *testing.T, im *image.Image, off int64) string {
	t.Helper()
	p := make([]byte, 4)
	if err := im.ReadAt(p, off); err != nil {
		t.Fatal(err)
	}
	return string(bytes.TrimRight(p, "\x00"))
}

// copyByHoles copies from an offset on, and returns a query for each extent that was asked for.
// see may change or delay each answer to a HashQuery.
func copyByHoles(t *testing.T, v *target, master *image.Image, from int64, see func(*Copier, *wire.ExtentData)) (asked []*wire.HashQuery) {
	var answers Answers
	a, c := newAnswerer(t, &source{}, master), newCopier(t, v, &answers, newJobs())
	var scattered sync.Map // the ids of the BlockQuery messages
	l := newLink("b", func(msg wire.Message) {
		m := msg.(*wire.ExtentData)
		if _, skip := scattered.Load(m.ID); see != nil && !skip {
			see(c, m)
		}
		answers.Deliver(m.ID, m)
	})
	o := v.task(master.Size(), func(q *wire.HashQuery) {
		if asked = append(asked, q); len(asked) >= 1000 {
			t.Error("holes are compared")
			v.fail(nil)
		}
		a.Ask(l, q)
	})
	o.AskBlocks = func(q *wire.BlockQuery) {
		for _, part := range ofBlocks(q).parts {
			asked = append(asked, &part)
		}
		scattered.Store(q.ID, true)
		a.AskBlocks(l, q)
	}
	o.From = from
	c.Submit(o)
	<-v.over
	c.jobs.Stop()
	return asked
}

func TestCopySkipsHoles(t *testing.T) {
	data := []int64{0, 1<<40 - 2, 5 << 40, thinSize - 4}
	master, ours := thinImage(t, "data", data...), thinImage(t, "old", 3<<40, 5<<40, 9<<40)
	v := newTarget(ours)
	if asked := copyByHoles(t, v, master, 0, nil); v.failed != nil || len(asked) != 1+len(data) {
		t.Fatalf("%d queries, %v; want one for the holes and %d for data", len(asked), v.failed, len(data))
	}
	for _, off := range data {
		if got := textAt(t, ours, off); got != "data" {
			t.Errorf("got %q at %d", got, off)
		}
	}
	for _, off := range []int64{3 << 40, 9 << 40} {
		if hole, err := ours.IsHole(off, Block); !hole || err != nil {
			t.Errorf("%q stays at %d, where the master has a hole (%v)", textAt(t, ours, off), off, err)
		}
	}
	if last := v.progress[len(v.progress)-1]; len(v.progress) > 1 || last.Offset != thinSize {
		t.Errorf("progress %+v, want one fsync at the end", v.progress)
	}
}

// A hole may come from a trim that this server has yet to replay, so the map's number counts.
func TestCopyOfOnlyHolesReportsTheMastersNumber(t *testing.T) {
	v := newTarget(thinImage(t, "old", 0))
	asked := copyByHoles(t, v, thinImage(t, ""), 0, nil)
	if last := v.progress[len(v.progress)-1]; len(asked) != 1 || last.Applied != 42 || !last.Done {
		t.Errorf("%d queries, and the last progress is %+v", len(asked), last)
	}
}

func TestCopyByHolesResumes(t *testing.T) {
	v := newTarget(thinImage(t, "old", 1<<40))
	copyByHoles(t, v, thinImage(t, "data", 2<<40, 7<<40), 4<<40, nil)
	if got := []string{textAt(t, v.img, 1<<40), textAt(t, v.img, 2<<40), textAt(t, v.img, 7<<40)}; !slices.Equal(got, []string{"old", "", "data"}) {
		t.Errorf("got %q, want only the last one copied", got)
	}
}

// shorten cuts the answer to a hole query, as a master with too many segments does.
func shorten(m *wire.ExtentData, n int64) {
	m.Length = min(m.Length, n)
	m.Chunks = slices.DeleteFunc(m.Chunks, func(k wire.Chunk) bool { return k.Offset+k.Length > m.Offset+m.Length })
}

func TestRandomImagesAreCopiedByHoles(t *testing.T) {
	rnd := seeded(t)
	for range 4 {
		size := int64(10*windowBytes + 512*rnd.IntN(1000))
		master, v := sparseImage(t, rnd, size), newTarget(sparseImage(t, rnd, size))
		cuts := rand.New(rand.NewPCG(rnd.Uint64(), 0))
		copyByHoles(t, v, master, 0, func(_ *Copier, m *wire.ExtentData) {
			if m.Length > windowBytes {
				shorten(m, Block*(1+cuts.Int64N(400)))
			}
		})
		if v.failed != nil || !bytes.Equal(content(t, master), content(t, v.img)) {
			t.Fatalf("the copy differs (%v)", v.failed)
		}
	}
}

func TestTimeLeftCountsData(t *testing.T) {
	master := thinImage(t, strings.Repeat("x", windowBytes), 8<<40, 9<<40, 10<<40, 11<<40)
	v := newTarget(thinImage(t, ""))
	synctest.Test(t, func(t *testing.T) {
		v.over = make(chan struct{})
		var got Progress
		copyByHoles(t, v, master, 0, func(c *Copier, m *wire.ExtentData) {
			if m.Length > windowBytes {
				return
			}
			time.Sleep(time.Second)
			if m.Offset == 9<<40 {
				synctest.Wait()
				got, _ = c.Progress()
			}
		})
		if got.Left != 3*time.Second || got.Done != 8<<40+windowBytes || got.Total != thinSize {
			t.Errorf("after one of four seconds the progress is %+v", got)
		}
	})
}

func TestWrongMapIsRefused(t *testing.T) {
	for what, spoil := range map[string]func(*wire.ExtentData){
		"another offset": func(m *wire.ExtentData) { m.Offset += Block },
		"another epoch":  func(m *wire.ExtentData) { m.Epoch.Counter++ },
		"empty":          func(m *wire.ExtentData) { m.Length, m.Chunks = 0, nil },
		"too long":       func(m *wire.ExtentData) { m.Length++ },
		"hole outside":   func(m *wire.ExtentData) { m.Chunks[1].Length++ },
		"descending":     func(m *wire.ExtentData) { slices.Reverse(m.Chunks) },
		"data":           func(m *wire.ExtentData) { m.Chunks[1].Zero = false },
	} {
		v := newTarget(thinImage(t, "old", 0))
		copyByHoles(t, v, thinImage(t, "data", 1<<40), 0, func(_ *Copier, m *wire.ExtentData) { spoil(m) })
		if got := textAt(t, v.img, 0); v.failed == nil || got != "old" {
			t.Errorf("%s: %v, and the image has %q", what, v.failed, got)
		}
	}
}

func TestMapIsBounded(t *testing.T) {
	im := thinImage(t, "")
	p := plan{Extent: record.Extent{Hi: thinSize}}
	for i := range int64(holesMax + 10) {
		p.skipped = append(p.skipped, record.Extent{Lo: 2 * i * chunkBytes, Hi: (2*i + 1) * chunkBytes})
	}
	both, err := p.shared(im)
	if err != nil || len(both.skipped) != holesMax || both.Hi != both.skipped[holesMax-1].Hi {
		t.Errorf("%d holes up to %d, %v", len(both.skipped), both.Hi, err)
	}
	if got := both.work(thinSize); got < thinSize*49/100 || got > thinSize/2 {
		t.Errorf("the work is estimated at %d bytes, want half of the image", got)
	}
}
