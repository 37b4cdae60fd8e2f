package modeltest

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/retention"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Measure returns the checksums of the committed image.
func (w *World) Measure() *restore.Measurement {
	list := sums.Append(nil, 0, w.Image)
	t := sums.NewTally()
	t.Count(0, list)
	return &restore.Measurement{Seq: w.Commit, Digests: t.Digests, SumOf: func(block int64) sums.Sum { return list[block] }}
}

// PlanFrom uploads all records and checksums, and plans from b up to seq.
func (w *World) PlanFrom(b *archive.Base, seq record.Seq) *restore.Plan {
	w.T.Helper()
	w.Send(0, false)
	u := w.Up[0]
	u.StoreSums(w.T.Context(), u.Archive, b.BaseName)
	p, err := restore.PlanFrom(w.T.Context(), u.Archive, b.BaseName, w.Recs[seq-1].Pos())
	if err != nil {
		w.T.Fatal(err)
	}
	return p
}

// WantDiffering fails unless the archive differs from m in exactly these ranges.
func (w *World) WantDiffering(b *archive.Base, m *restore.Measurement, want ...int64) {
	w.T.Helper()
	c, err := w.PlanFrom(b, m.Seq).Compare(w.T.Context(), m, true)
	if err != nil || !slices.Equal(c.Differing, want) {
		w.T.Fatalf("at number %d: got %+v, %v, want differences in %v", m.Seq, c, err, want)
	}
}

// Newest restores the newest state, and compares.
func (w *World) Newest() {
	w.T.Helper()
	p, err := restore.NewPlan(w.T.Context(), w.Up[0].Archive, func(record.Seq, int64) bool { return true })
	if err != nil {
		w.T.Fatalf("plan: %v", err)
	}
	m := new(Memory)
	if at, err := p.Restore(w.T.Context(), m, func(int) {}); err != nil || at.Seq != w.Commit || !bytes.Equal(m.Bytes, w.At(w.Commit)) {
		w.T.Fatalf("restore: number %d of %d, %v; or other content", at.Seq, w.Commit, err)
	}
}

// Send runs one round on server i, after a restart if fresh is set.
func (w *World) Send(i int, fresh bool) (gap string) {
	w.T.Helper()
	if fresh {
		w.Up[i] = &archive.Uploader{Archive: w.Up[i].Archive, Journal: w, About: w.Up[i].About}
	}
	if err := w.Up[i].Refresh(w.T.Context()); err != nil {
		w.T.Fatal(err)
	}
	gap, err := w.Up[i].Send(w.T.Context())
	if err != nil {
		w.T.Fatal(err)
	}
	return gap
}

// Writes commits n random changes.
func (w *World) Writes(n int) {
	for range n {
		w.Write()
	}
	w.CommitTo(w.Last().Seq)
}

// Spans returns the first and last number of each span.
func (w *World) Spans() (list [][2]record.Seq) {
	w.T.Helper()
	s, err := w.Up[0].Archive.Overview(w.T.Context())
	if err != nil {
		w.T.Fatal(err)
	}
	for _, span := range s.Spans {
		list = append(list, [2]record.Seq{span.First.Seq, span.Last.Seq})
	}
	return list
}

// Put commits a write of n random bytes.
func (w *World) Put(off, n int64) {
	w.Add(record.NewWrite(off, noiseOf(w.Rand, n)))
	w.CommitTo(w.Last().Seq)
}

// Scatter writes blocks at random within the first bytes of the volume.
func (w *World) Scatter(blocks int, within int64) {
	for range blocks {
		w.Put(w.Rand.Int64N(within/archive.BlockBytes)*archive.BlockBytes, archive.BlockBytes)
	}
}

// NextBase makes a base on a server that has just started.
func (w *World) NextBase(keep retention.Keep) *archive.Base {
	w.T.Helper()
	ctx, old := w.T.Context(), w.Up[0]
	w.Send(0, true)
	w.Up[0].ChangesSince = old.ChangesSince
	w.Up[0].LastBreak = old.LastBreak
	if w.Version1 {
		end, _ := w.Up[0].End()
		return w.baseOfVersion1(end)
	}
	c, err := w.Up[0].BeginCopy(ctx, nil)
	if err == nil {
		err = c.Run(ctx, w, archive.CopyOptions{}, func() (record.Seq, error) { return w.Commit, nil })
	}
	if err != nil {
		w.T.Fatal(err)
	}
	w.Send(0, false)
	b, _, err := c.Finish(ctx, keep)
	if b == nil || err != nil && !archive.IsDamage(err) { // an older base that has lost its index stops the pruning of chunks
		w.T.Fatal(err)
	}
	return b
}

// checkViews opens number n by its number and by its time, and compares it with its restored moment and content.
func (w *World) checkViews(n record.Seq, at archive.TimedPos, want []byte) {
	ctx, a, then := w.T.Context(), w.Up[0].Archive, time.Unix(0, at.Time)
	byTime := n%2 == 0
	plan := func(a *archive.Archive) (*restore.Plan, error) {
		if byTime {
			return restore.PlanAt(ctx, a, then, time.Now())
		}
		return restore.NewPlan(ctx, a, Through(n))
	}
	near := a.Near(n, time.Time{})
	if byTime {
		near = a.Near(0, then)
	}
	p, err := plan(near)
	if err != nil || !p.IsSure() || !p.Reaches(n) {
		w.T.Logf("number %d needs all listings: %v", n, err)
		if p, err = plan(a); err != nil {
			w.T.Fatalf("plan of number %d, by time %v: %v", n, byTime, err)
		}
	}
	v := OpenView(w.T, p)
	if last, err := p.Last(ctx); err != nil || last != at || v.At() != at || v.Size() != int64(len(want)) {
		w.T.Fatalf("planned %v (%v) and opened %v with %d bytes, want %v with %d", last, err, v.At(), v.Size(), at, len(want))
	}
	wantContent(w.T, v, want, rand.New(rand.NewPCG(uint64(n), 1)))
}
