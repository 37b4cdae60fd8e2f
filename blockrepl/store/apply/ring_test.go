package apply

import (
	"testing"

	"github.com/blockrepl/blockrepl/journal/record"
	"pgregory.net/rapid"
)

// chain makes records that follow each other, with payloads of n bytes.
func chain(from record.Pos, count, n int) []*record.Record {
	var recs []*record.Record
	for range count {
		p := record.Alloc(n)
		for i := range p {
			p[i] = byte(i*7 + len(recs))
		}
		rec := record.NewWrite(0, p)
		rec.Volume, rec.Origin = record.VolumeID{1}, record.MustServerID("a")
		rec.Seal(record.Epoch{Counter: 1, Server: record.MustServerID("a")}, from, 1)
		from = rec.Pos()
		recs = append(recs, rec)
	}
	return recs
}

// The ring against a plain slice of everything ever added.
func TestRingHoldsTheNewestRecords(t *testing.T) {
	all := chain(record.Pos{}, 200, 3000)
	rapid.Check(t, func(t *rapid.T) {
		b := NewBudget(400 << 10)
		r := Ring{Budget: b}
		last, applied := 0, 0
		t.Repeat(map[string]func(*rapid.T){
			"add": func(t *rapid.T) {
				n := min(rapid.IntRange(1, 30).Draw(t, "n"), len(all)-last)
				applied = min(applied+rapid.IntRange(0, 40).Draw(t, "applied"), last)
				r.Add(all[last:last+n], record.Seq(applied))
				last += n
			},
			"cut": func(t *rapid.T) {
				last = rapid.IntRange(applied, last).Draw(t, "last") // applied records are committed, and never cut
				r.Cut(record.Seq(last))
			},
			"clear": func(*rapid.T) { r.Clear() },
			"get": func(t *rapid.T) {
				from := rapid.IntRange(1, len(all)).Draw(t, "from")
				got := r.Get(nil, record.Seq(from), record.Seq(last), 10, 20000)
				for i, rec := range got {
					if rec != all[from-1+i] {
						t.Fatalf("get from %d: entry %d is number %d", from, i, rec.Seq)
					}
				}
				if len(got) > 10 || len(got) > 0 && from-1+len(got) > last {
					t.Fatalf("get from %d gave %d records, the last is %d", from, len(got), last)
				}
			},
			"": func(t *rapid.T) {
				var bytes int64
				for _, rec := range r.Get(nil, r.first, record.Seq(last), len(all), 1<<30) {
					bytes += cost(rec)
					if rec.Seq > r.applied {
						bytes += int64(rec.CachedBytes())
					}
				}
				if bytes != r.bytes.Load() || b.used.Load() != bytes {
					t.Fatalf("accounted %d and %d bytes, held are %d", r.bytes.Load(), b.used.Load(), bytes)
				}
				if bytes > 400<<10 && r.first <= record.Seq(applied) || bytes > 800<<10 && r.count > 1 {
					t.Fatalf("%d bytes are held from %d on, the budget is %d, applied is %d", bytes, r.first, 400<<10, applied)
				}
			},
		})
	})
}

// The ring's answer against a search of everything ever added, while it grows, wraps, evicts and is cut.
func TestRingKnowsWhichBytesItsRecordsSpare(t *testing.T) {
	kinds := []record.Kind{record.KindWrite, record.KindZero, record.KindTrim, record.KindResize, record.KindMark, record.KindEpoch, record.KindMembers}
	rapid.Check(t, func(t *rapid.T) {
		r := Ring{Budget: NewBudget(128 << 10)}
		var all []*record.Record
		extent := func(t *rapid.T) record.Extent {
			lo := rapid.Int64Range(0, 40).Draw(t, "lo")
			return record.Extent{Lo: lo, Hi: lo + rapid.Int64Range(1, 3).Draw(t, "length")}
		}
		raw := make([]byte, 3000) // the ring holds 80 such records
		t.Repeat(map[string]func(*rapid.T){
			"add": func(t *rapid.T) {
				for range rapid.IntRange(1, 40).Draw(t, "n") {
					x := extent(t)
					h := record.Header{Kind: rapid.SampledFrom(kinds).Draw(t, "kind"), Offset: x.Lo, Length: x.Hi - x.Lo, Seq: record.Seq(len(all) + 1)}
					all = append(all, &record.Record{Header: h, Raw: raw})
					r.Add(all[len(all)-1:], 0)
				}
			},
			"cut": func(t *rapid.T) {
				all = all[:len(all)-rapid.IntRange(0, min(5, len(all))).Draw(t, "n")]
				r.Cut(record.Seq(len(all)))
			},
			"": func(t *rapid.T) {
				from := record.Seq(rapid.IntRange(1, len(all)+1).Draw(t, "from"))
				to, x, want := from-1+record.Seq(rapid.IntRange(0, 3).Draw(t, "n")), extent(t), true
				for seq := from; seq <= to && want; seq++ {
					if want = r.Has(seq); want {
						rec := all[seq-1]
						want = rec.Kind.ChangesImage() && (rec.Offset >= x.Hi || rec.Offset+rec.Length <= x.Lo)
					}
				}
				if got := r.Spares(x, from, to); got != want {
					t.Fatalf("records %d..%d spare %v: got %t, want %t", from, to, x, got, want)
				}
			},
		})
	})
}

// largeChain makes records whose buffers can be reused.
func largeChain(count int) (recs []*record.Record) {
	var last record.Pos
	for range count {
		rec, err := record.NewStored(0, record.ReuseMin, record.CodecNone, record.Alloc(record.ReuseMin))
		if err != nil {
			panic(err)
		}
		rec.Volume, rec.Origin = record.VolumeID{1}, record.MustServerID("a")
		rec.Seal(record.Epoch{Counter: 1, Server: record.MustServerID("a")}, last, 1)
		last = rec.Pos()
		recs = append(recs, rec)
	}
	return recs
}

// watchBuffer returns a function that reports whether the record's buffer was freed. Freeing erases the guard at the
// buffer's end.
func watchBuffer(rec *record.Record) (freed func() bool) {
	guard := rec.Raw[cap(rec.Raw)-8 : cap(rec.Raw)]
	return func() bool { return record.IsZero(guard) }
}

func TestLargeBufferIsReusedAfterItsLastReader(t *testing.T) {
	recs := largeChain(2)
	freed := watchBuffer(recs[0])
	r := Ring{Budget: NewBudget(32 << 20)}
	r.Add(recs[:1], 0)
	applier := r.Get(nil, 1, 1, 1, 1)
	link := r.Get(nil, 1, 1, 1, 1)
	applier[0].Release()
	r.Add(recs[1:], 1)
	if r.Has(1) || freed() {
		t.Fatalf("while a link sends the applied record: in the ring %v, freed %v; want neither", r.Has(1), freed())
	}
	link[0].Release()
	if !freed() {
		t.Error("the buffer was not freed after its last reader")
	}
}

// The journal may still have to write such a record, once its disk has space.
func TestBufferOfAnUnappliedRecordIsNeverReused(t *testing.T) {
	recs := largeChain(8)
	freed := watchBuffer(recs[0])
	r := Ring{Budget: NewBudget(record.ReuseMin)}
	r.Add(recs, 0)
	if r.Has(1) || freed() {
		t.Errorf("beyond twice the budget: in the ring %v, freed %v; want neither", r.Has(1), freed())
	}
}

func TestRingKeepsAppliedRecordsForALateReader(t *testing.T) {
	recs := largeChain(4)
	r := Ring{Budget: NewBudget(32 << 20)}
	r.Add(recs[:1], 0)
	r.Add(recs[1:2], 1)
	r.Get(nil, 1, 1, 1, 1)
	r.Add(recs[2:], 2)
	if !r.Has(2) {
		t.Error("an applied record was evicted, although a reader had asked for the one before it")
	}
}

// Has reports whether the ring holds record seq.
func (r *Ring) Has(seq record.Seq) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return seq >= r.first && seq < r.first+record.Seq(r.count)
}

// A copy that was a few large records behind was slowed down like one that catches up after an absence.
func TestRecordsThatWereEvictedEarlyStayRecentWithinTheBudget(t *testing.T) {
	recs := largeChain(10)
	r := Ring{Budget: NewBudget(4 * cost(recs[0]))}
	for i := range recs {
		r.Add(recs[i:i+1], record.Seq(i))
	}
	if r.Has(9) {
		t.Fatal("an applied record was not evicted early")
	}
	for seq, want := range map[record.Seq]bool{5: false, 6: true, 10: true, 11: false} {
		if got := r.IsRecent(seq); got != want {
			t.Errorf("record %d is recent: got %v, want %v", seq, got, want)
		}
	}
}
