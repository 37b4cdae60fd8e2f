package blockrepl

import (
	"github.com/blockrepl/blockrepl/blockrepl/apply"
	"github.com/blockrepl/blockrepl/blockrepl/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/replica"
	"github.com/blockrepl/blockrepl/blockrepl/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/space"
	"github.com/blockrepl/blockrepl/journal/record"
)

// applyAdapter adapts a Volume to package apply.
type applied struct{ v *Volume }

func (a applied) Stored(id uint64) { a.v.in.stored(id) }

func (a applied) Mark(k datadir.Mark, lower bool) {
	if id := a.v.uuid.Load(); id != nil { // without a uuid there is nothing to lose
		a.v.s.data.Marks.Set(*id, k, lower)
	}
}

func (a applied) Generation() uint64 { return a.v.in.generation() }

func (a applied) Applied(gen uint64, seq record.Seq, missed []*record.Record) {
	a.v.in.applied(gen, seq, missed)
}

func (a applied) Synced(gen uint64, seq record.Seq, image []saved.Sample) {
	a.v.in.synced(gen, seq, image)
}

func (a applied) Mend(damage error) bool { return a.v.mender.Mend(damage) }

func (a applied) Unreadable(seq record.Seq, damage error) {
	a.v.logr.Error("journal record cannot be applied and was not mended", "seq", seq, "err", damage)
	a.v.in.post(replica.Unreadable{Seq: seq, Apply: true})
}

func (a applied) Resize(size int64) error { return a.v.resizeImage(size) }

func (a applied) Full(err error) { a.v.room.Missing(space.InImage, err) }

func (a applied) Fits() { a.v.room.Found(space.InImage) }

func (a applied) Fail(what string, err error) { a.v.fail(what, err) }

// keepDisks creates the journal writer, the applier and the checkpointer.
func (v *Volume) keepDisks(start *saved.Start) {
	o, t := &v.s.opt, v.times
	at := start.Hard.Checkpoint
	if m := start.Hard.Resync; m != nil {
		at = max(at, m.Base)
	}
	v.app, v.check = apply.New(applied{v}, apply.Options{
		Image: v.img, Samples: v.seen, Ring: &v.ring, Log: v.log.Load, Past: v.past, Applied: at, Missed: start.Missed,
		Clock: o.Clock, TookApply: t.apply.observe, TookSync: t.image.observe,
	})
	v.writer = apply.NewWriter(applied{v}, apply.WriterOptions{Log: v.log.Load, Saved: start, Clock: o.Clock, Wall: o.Wall, Took: t.journal.observe})
}

// records returns a non-empty prefix of from..to, from memory if possible, otherwise from the journal.
func (v *Volume) records(dst []*record.Record, from, to record.Seq, recordsMax int, bytesMax int64) ([]*record.Record, error) {
	return v.ring.Read(v.log.Load(), dst, from, to, recordsMax, bytesMax)
}
