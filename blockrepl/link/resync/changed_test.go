package resync

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/store/changes"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums/sumstest"
	"github.com/blockrepl/blockrepl/journal/record"
)

const page = image.BlockBytes

// recorded is a copy with its sums and its record of changes.
type recorded struct {
	img    *image.Image
	record *changes.Record
	last   record.Seq
}

func newRecorded(t *testing.T, size int64) *recorded {
	c := &recorded{img: openImage(t, size)}
	if !c.img.FastZero() {
		t.Skip("needs a file system with holes")
	}
	c.img.UseSums(sumstest.Table())
	c.record = changes.NewStore(sumstest.New(), "changes").Open(changes.Options{ID: func() record.VolumeID { return record.VolumeID{1} }})
	// A lock belongs to the bubble of its first use, and the tests use the copy in several bubbles and outside them.
	if err := c.img.Sync(); err != nil {
		t.Fatal(err)
	}
	if view, err := c.record.Since(0); err == nil {
		view.Close()
	}
	return c
}

// change applies the next record to the copies. Without data it is a trim.
func change(t *testing.T, off, n int64, data []byte, copies ...*recorded) {
	kind := record.KindWrite
	if data == nil {
		kind = record.KindTrim
	}
	for _, c := range copies {
		c.last++
		c.record.Note([]*record.Record{{Header: record.Header{Kind: kind, Seq: c.last, Offset: off, Length: n}}}, c.img.Size())
		apply(t, c.img, image.Change{Kind: kind, Off: off, Len: n, Data: data})
	}
}

// traffic is what a copy has asked for, and got.
type traffic struct{ queries, askedBytes, hashes, dataBytes int64 }

// resyncFrom copies master to v. adjust may change the order.
func resyncFrom(t *testing.T, master *recorded, v *target, own *changes.Record, adjust func(*Task)) (seen traffic) {
	synctest.Test(t, func(t *testing.T) {
		var answers Answers
		v.over = make(chan struct{})
		a := newAnswerer(t, &source{}, master.img)
		l := newLink("b", func(msg wire.Message) {
			m := msg.(*wire.ExtentData)
			v.mu.Lock()
			for _, k := range m.Chunks {
				if !k.Zero {
					seen.dataBytes += k.Length
				}
			}
			v.mu.Unlock()
			answers.Deliver(m.ID, m)
		})
		ask := func(q *query) {
			seen.queries++
			seen.askedBytes += q.bytes
			for _, p := range q.parts {
				seen.hashes += int64(len(p.Hashes))
			}
			a.enqueue(l, q)
		}
		o := v.task(master.img.Size(), func(q *wire.HashQuery) { ask(ofHashes(q)) })
		o.AskBlocks = func(q *wire.BlockQuery) { ask(ofBlocks(q)) }
		o.AskChanges = func(_ context.Context, q ChangeQuery) (ChangePage, error) { return PageOf(master.record, q), nil }
		o.Base = master.last
		o.Record = own
		adjust(&o)
		newCopier(t, v, &answers, newJobs()).Submit(o)
		<-v.over
	})
	return seen
}

// wantSameData compares the data of two images, however large their holes are.
func wantSameData(t *testing.T, a, b *image.Image) {
	t.Helper()
	for _, im := range []*image.Image{a, b} {
		for x, err := range im.Stored(record.Extent{Hi: im.Size()}, chunkBytes) {
			p, q := make([]byte, x.Len()), make([]byte, x.Len())
			if err := errors.Join(err, a.ReadAt(p, x.Lo), b.ReadAt(q, x.Lo)); err != nil || !bytes.Equal(p, q) {
				t.Fatalf("the images differ in %v (%v)", x, err)
			}
		}
	}
}

// absent returns a master, and a copy that has missed 600 scattered blocks and a trim of a TiB.
func absent(t *testing.T, rnd *rand.Rand) (master, stale *recorded) {
	const size = 2<<40 + 512
	master, stale = newRecorded(t, size), newRecorded(t, size)
	for _, off := range []int64{0, 1<<40 + 1<<30} {
		change(t, off, 8<<20, noise(rnd, 8<<20), master, stale)
	}
	for _, b := range rnd.Perm(2000)[:598] {
		change(t, int64(b+1)*page+512, 512, noise(rnd, 512), master)
	}
	change(t, 1<<40-1<<30, 1<<40, nil, master)
	change(t, 1<<40, page, noise(rnd, page), master)
	change(t, size-512, 512, noise(rnd, 512), master)
	return master, stale
}

func TestKnownImageGetsOnlyTheChangedBlocks(t *testing.T) {
	master, stale := absent(t, seeded(t))
	v := newTarget(stale.img)
	seen := resyncFrom(t, master, v, stale.record, func(o *Task) { o.Known = &saved.Known{Seq: stale.last} })
	if v.failed != nil || seen.askedBytes != 599*page+512 || seen.hashes > 0 || seen.queries > 6 {
		t.Errorf("%+v, %v; want 600 blocks, in few queries and without hashes", seen, v.failed)
	}
	wantSameData(t, master.img, stale.img)
	q := ChangeQuery{Oldest: true, Through: master.last, Hi: record.MaxSize}
	if got, want := PageOf(stale.record, q), PageOf(master.record, q); got.Unknown != "" || got.Since != 0 || !bytes.Equal(got.Entries, want.Entries) {
		t.Errorf("the copy's record differs from the master's: it begins at %d; %s", got.Since, got.Unknown)
	}
	again := resyncFrom(t, master, v, stale.record, func(o *Task) {
		o.Known = &saved.Known{Seq: stale.last, Copied: o.Size, Reopened: true, Image: []saved.Sample{{Off: 1 << 40, Len: page}}}
	})
	if v.failed != nil || again.dataBytes > 0 {
		t.Errorf("after a restart: %+v, %v; want no block sent twice", again, v.failed)
	}
}

func TestDoubtEndsACopyBeforeItWrites(t *testing.T) {
	rnd := seeded(t)
	master, stale := absent(t, rnd)
	spoiled := func(spoil func(*ChangePage)) func(*Task, *target) {
		return func(o *Task, _ *target) {
			o.AskChanges = func(_ context.Context, q ChangeQuery) (ChangePage, error) {
				p := PageOf(master.record, q)
				spoil(&p)
				return p, nil
			}
		}
	}
	blank, table := openImage(t, master.img.Size()), sumstest.Table()
	table.Set(sums.Update{Hi: 1, Fill: sums.Of(0, noise(rnd, page))}) // of the image that it has replaced
	blank.UseSums(table)
	for what, adjust := range map[string]func(*Task, *target){
		"a later number":        func(o *Task, _ *target) { o.Known.Seq = master.last + 1 },
		"a record that is late": func(o *Task, _ *target) { o.Base++ },
		"a damaged image":       func(_ *Task, v *target) { v.distrusted = errors.New("damaged") },
		"another sample":        func(o *Task, _ *target) { o.Known.Image = []saved.Sample{{Len: page, Sum: 1}} },
		"another image":         func(_ *Task, v *target) { v.img = blank },
		"another number":        spoiled(func(p *ChangePage) { p.Since++ }),
		"an empty page":         spoiled(func(p *ChangePage) { p.Hi = 0 }),
		"malformed entries":     spoiled(func(p *ChangePage) { p.Entries = []byte{0xff} }),
		"entries outside":       spoiled(func(p *ChangePage) { p.Entries = changes.Pack([]changes.Entry{{Extent: record.Extent{Hi: 1 << 50}}}) }),
	} {
		v := newTarget(stale.img)
		seen := resyncFrom(t, master, v, nil, func(o *Task) {
			o.Known = &saved.Known{Seq: stale.last, Reopened: true}
			adjust(o, v)
		})
		if !errors.Is(v.failed, changes.ErrUnknown) || seen.queries > 0 {
			t.Errorf("%s: %v, after %d queries", what, v.failed, seen.queries)
		}
	}
}

// A copy of scattered blocks took 16 times their space, because each came with the zeroes of its 64 KiB.
func TestNewCopyOfAThinImageIsAsThin(t *testing.T) {
	const blocks = extentsMax + 1
	rnd, master := seeded(t), newRecorded(t, blocks*512<<10)
	for i := range int64(blocks) {
		change(t, 2*page+i*512<<10, page, noise(rnd, page), master)
	}
	want, _ := master.img.Usage()
	fresh := newRecorded(t, master.img.Size())
	v := newTarget(fresh.img)
	seen := resyncFrom(t, master, v, fresh.record, func(*Task) {})
	if v.failed != nil || seen.askedBytes != blocks*page || seen.queries > 3 {
		t.Errorf("%+v, %v; want %d blocks in three queries", seen, v.failed, blocks)
	}
	if p := PageOf(fresh.record, ChangeQuery{Since: blocks - 1, Through: blocks, Hi: 1 << 40}); len(p.Entries) == 0 {
		t.Errorf("the new copy does not know the last change: %+v", p)
	}
	wantSameData(t, master.img, fresh.img)
	if got, err := fresh.img.Usage(); err != nil || got.Allocated > want.Allocated*11/10 {
		t.Errorf("the copy takes %d bytes, and the master %d (%v)", got.Allocated, want.Allocated, err)
	}
}

func TestLongRecordComesInPages(t *testing.T) {
	const entries = pageEntries + 10
	master, stale := newRecorded(t, 1<<40), newRecorded(t, 1<<40)
	change(t, 2*(entries-1)*page, page, noise(seeded(t), page), master, stale)
	for i := range int64(entries) {
		master.last++
		master.record.Note([]*record.Record{{Header: record.Header{Kind: record.KindTrim, Seq: master.last, Offset: 2 * i * page, Length: page}}}, 1<<40)
	}
	apply(t, master.img, image.Change{Kind: record.KindTrim, Len: 1 << 40})
	v := newTarget(stale.img)
	resyncFrom(t, master, v, stale.record, func(o *Task) {
		o.Known = &saved.Known{Seq: 1}
		o.From = 2 * 5 * page
		ask := o.AskBlocks
		o.AskBlocks = func(q *wire.BlockQuery) { // the extents between the first and the last hold nothing
			q.Extents = slices.Compact([]record.Extent{q.Extents[0], q.Extents[len(q.Extents)-1]})
			ask(q)
		}
	})
	wantSameData(t, master.img, stale.img)
	view, err := stale.record.Since(1)
	if err != nil {
		t.Fatal(err)
	}
	defer view.Close()
	if n, err := view.Bytes(1 << 40); n != entries*page || err != nil {
		t.Errorf("the copy's record names %d blocks, want %d (%v)", n/page, entries, err)
	}
}

func TestMalformedBlockQueryClosesTheLink(t *testing.T) {
	im := openImage(t, windowBytes)
	two := []record.Extent{{Hi: page}, {Lo: Block, Hi: 2*Block + page}}
	for what, q := range map[string]*wire.BlockQuery{
		"nothing":         {},
		"an empty extent": {Extents: []record.Extent{{Lo: page, Hi: page}}},
		"descending":      {Extents: []record.Extent{two[1], two[0]}},
		"too much":        {Extents: []record.Extent{{Hi: queryMax + page}}},
		"too few hashes":  {Extents: two, Hashes: make([]uint64, 2)},
		"too many hashes": {Extents: two, Hashes: make([]uint64, 4)},
	} {
		q.Epoch = masters
		l := newLink("b", func(wire.Message) { t.Errorf("%s: it was answered", what) })
		if err := newAnswerer(t, &source{}, im).answer(l, ofBlocks(q)); err != nil || l.closed == "" {
			t.Errorf("%s: the link was not closed, %v", what, err)
		}
	}
}
