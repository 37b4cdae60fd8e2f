package transfer

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: fetch.go, with a damaged snapshot, or with a page in which some blocks are unreadable. Does: takes each
// unreadable block from whichever server can read it, this one included. Goes to: snapshot.Store.Put.
//
// In a page, a trim stands for unreadable blocks.

// errNoGain means that no source has a block that is unreadable here.
var errNoGain = errors.New("no other server can read the damaged blocks")

// holder is a server that has a snapshot, in the condition that it has reported. In another condition it may be able to
// read other blocks.
type holder struct {
	id              record.ServerID
	seq             record.Seq // the snapshot's record number
	intact, current bool
}

// exhausted lists the holders that had none of the blocks that a snapshot lacks here, and when they were asked.
type exhausted map[holder]time.Time

// untried returns, for each damaged snapshot in have, those of servers whose damaged content is not exhausted.
func (e exhausted) untried(have []snapshot.Snapshot, servers []record.ServerID) map[record.Seq][]record.ServerID {
	left := map[record.Seq][]record.ServerID{}
	for _, b := range have {
		for _, id := range servers {
			if b.Damaged && e[holder{id: id, seq: b.Seq}].IsZero() && e[holder{id: id, seq: b.Seq, current: true}].IsZero() {
				left[b.Seq] = append(left[b.Seq], id)
			}
		}
	}
	return left
}

// exhaustedHolders returns the holders that are not worth asking yet again.
func (k *Manager) exhaustedHolders(own *Report) exhausted {
	damaged := map[record.Seq]bool{}
	for _, b := range own.Have {
		damaged[b.Seq] = b.Damaged
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	maps.DeleteFunc(k.exhausted, func(h holder, at time.Time) bool { return !damaged[h.seq] || time.Since(at) > exhaustedFor })
	return maps.Clone(k.exhausted)
}

// noteExhausted notes that the sources have no further block of the snapshot. It leaves out the sources that did not
// answer, and returns their errors.
func (x *fetchAttempt) noteExhausted() (err error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, h := range x.want.sources {
		if x.silent[h.id] == nil {
			x.exhausted[h] = time.Now()
		}
		err = errors.Join(err, x.silent[h.id])
	}
	return err
}

// mend stores a damaged snapshot again from its local blocks, and fetches only the unreadable ones. It returns
// snapshot.ErrUnlisted if this server cannot list the snapshot's blocks.
func (x *fetchAttempt) mend(ctx context.Context) error {
	wait, cancel := context.WithTimeout(ctx, pageWait)
	defer cancel()
	if err := x.o.Applier.Reach(wait, x.a.Through); err != nil {
		return err
	}
	d, err := x.o.Store.Delta(x.want.Snapshot, x.a.Through)
	if err != nil {
		return errors.Join(snapshot.ErrUnlisted, err)
	}
	defer d.Close()
	if x.a.Next == 0 {
		err = x.checkGain(ctx, d)
	}
	for err == nil && x.a.Next < x.want.Size {
		var p page
		if p, err = x.mendedPage(ctx, d, x.a.Next); err == nil {
			err = d.CheckLost(p.recs)
		}
		if err == nil {
			err = x.put(p, x.want.sources[0].id, false)
		}
	}
	return err
}

// checkGain returns errNoGain if the snapshot would be just as damaged after it was stored again. Storing it would
// then only take space, and disconnect its readers.
func (x *fetchAttempt) checkGain(ctx context.Context, d *snapshot.Delta) error {
	if x.a.Base > x.want.Layer {
		return nil // the newer snapshot that it will build on has been mended
	}
	damaged := x.a.Damaged
	for off := int64(0); off < x.want.Size && !x.salvaged; {
		p, err := x.mendedPage(ctx, d, off)
		if err != nil {
			return err
		}
		damaged = damaged || slices.ContainsFunc(p.recs, isUnreadable)
		off = p.next
		if off > x.tries.checked { // a repeated check is no progress, or it would delay a resync for good
			x.tries.checked = off
			x.noteProgress(progress{name: x.want.Name, source: x.want.sources[0].id, total: x.want.Size})
		}
	}
	if damaged && !x.salvaged {
		return errNoGain
	}
	return nil
}

// mendedPage reads a page of the local snapshot, and fetches the blocks that are unreadable.
func (x *fetchAttempt) mendedPage(ctx context.Context, d *snapshot.Delta, off int64) (page, error) {
	end, err := x.fetchGate.Step(ctx, pageBytes)
	if err != nil {
		return page{}, err
	}
	defer end()
	p := page{bytes: d.Bytes}
	if p.recs, p.next, err = d.Read(off, pageBytes); err == nil {
		p.recs, err = x.salvage(ctx, p.recs, x.o.Self)
	}
	return p, err
}

// salvage replaces the unreadable blocks in recs, which came from server from, by those that another server can read.
// A source that fails is skipped, because a later attempt can still take its blocks.
func (x *fetchAttempt) salvage(ctx context.Context, recs []*record.Record, from record.ServerID) (_ []*record.Record, err error) {
	if x.want.Damaged && from != x.o.Self {
		if recs, err = replaceUnreadable(recs, x.readOwn); err != nil {
			return nil, err
		}
	}
	for _, h := range x.want.sources {
		if h.id != from && x.silent[h.id] == nil {
			recs, x.silent[h.id] = replaceUnreadable(recs, func(e record.Extent) ([]*record.Record, error) { return x.readFrom(ctx, h.id, e) })
		}
	}
	if x.own != nil && from != x.o.Self {
		err = x.own.CheckLost(recs)
	}
	return recs, errors.Join(err, ctx.Err())
}

// readOwn reads the extent e of the damaged local snapshot.
func (x *fetchAttempt) readOwn(e record.Extent) (_ []*record.Record, err error) {
	if x.own == nil {
		x.own, err = x.o.Store.LookAt(x.want.Snapshot, x.want.Seq)
	}
	switch {
	case snapshot.IsUnreadable(err):
		return unreadable(e), nil
	case err != nil:
		return nil, err
	}
	return x.own.Records(nil, e)
}

// readFrom fetches the extent e of the snapshot from a server.
func (x *fetchAttempt) readFrom(ctx context.Context, from record.ServerID, e record.Extent) ([]*record.Record, error) {
	p, err := x.askPage(ctx, from, Query{Off: e.Lo, End: e.Hi})
	if err != nil {
		return nil, err
	}
	recs, ok := withZeroes(p.recs, e)
	if !ok || p.next != e.Hi {
		return nil, fmt.Errorf("%w: server %s has sent other blocks than %v", record.ErrCorrupt, from, e)
	}
	x.salvaged = x.salvaged || slices.ContainsFunc(recs, func(r *record.Record) bool { return !isUnreadable(r) })
	return recs, nil
}

func isUnreadable(r *record.Record) bool { return r.Kind == record.KindTrim }

// unreadable returns the records that mark each block of e as unreadable.
func unreadable(e record.Extent) (recs []*record.Record) {
	for ; e.Lo < e.Hi; e.Lo += blockBytes {
		recs = append(recs, record.NewTrim(e.Lo, min(blockBytes, e.Len())))
	}
	return recs
}

// replaceUnreadable replaces each run of unreadable blocks in recs by the records that read returns for it. After an
// error, the remaining records are returned unchanged.
func replaceUnreadable(recs []*record.Record, read func(record.Extent) ([]*record.Record, error)) (out []*record.Record, _ error) {
	for {
		first := slices.IndexFunc(recs, isUnreadable)
		if first < 0 {
			return append(out, recs...), nil
		}
		run := recs[first].Extent()
		end := first + 1
		for ; end < len(recs) && isUnreadable(recs[end]) && recs[end].Offset == run.Hi && run.Len() < pageBytes; end++ {
			run.Hi += recs[end].Length
		}
		got, err := read(run)
		if err != nil {
			return append(out, recs...), err
		}
		out = append(append(out, recs[:first]...), got...)
		recs = recs[end:]
	}
}

// withZeroes fills the gaps that recs leave in e with zeroes. ok is false unless recs ascend within e.
func withZeroes(recs []*record.Record, e record.Extent) (out []*record.Record, ok bool) {
	for _, r := range recs {
		if r.Offset < e.Lo || r.Extent().Hi > e.Hi {
			return nil, false
		}
		if r.Offset > e.Lo {
			out = append(out, record.NewZero(e.Lo, r.Offset-e.Lo))
		}
		out = append(out, r)
		e.Lo = r.Extent().Hi
	}
	if e.Lo < e.Hi {
		out = append(out, record.NewZero(e.Lo, e.Len()))
	}
	return out, true
}
