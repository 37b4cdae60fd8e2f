package blockrepl

import (
	"errors"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/space"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the loop, Effects.Stores. Does: what each batch means for ring, applier and
// senders. Goes to: the writer, which brings it to the journal.

// store takes one batch.
func (v *Volume) store(s *saved.Store) {
	if v.writer.Dead() {
		return
	}
	v.clientsWrote(s.Records)
	v.times.numbered(v.s.opt.ID, v.rep.Epoch(), s, v.s.opt.Clock())
	if err := v.openLog(s); err != nil {
		v.fail("journal", v.writer.Fail(s, err))
		return
	}
	v.follow(s)
	full, failed := v.writer.Write(s)
	if full != nil {
		v.room.Missing(space.InJournal, full)
	}
	if failed != nil {
		v.fail("journal", failed)
	}
}

// clientsWrote notes clients' changes, before which other work stands back.
func (v *Volume) clientsWrote(recs []*record.Record) {
	var n int64
	for _, r := range recs {
		if r.Kind.ChangesImage() {
			n += int64(len(r.Raw))
		}
	}
	if n > 0 {
		v.busyAt.Store(int64(v.s.opt.Clock()))
		v.catchUp.Wrote(n)
		v.recorded.Add(n)
	}
}

// openLog gives the volume its log, once its uuid is known.
func (v *Volume) openLog(s *saved.Store) error {
	if s.Hard == nil || s.Hard.State.UUID.IsZero() || v.uuid.Load() != nil {
		return nil
	}
	id := s.Hard.State.UUID
	log, err := v.s.journal.Log(id)
	if err != nil {
		return fmt.Errorf("open journal of volume %s: %w", id, err)
	}
	v.log.Store(log)
	v.uuid.Store(&id)
	return nil
}

// follow does what a batch means for everything but the journal.
func (v *Volume) follow(s *saved.Store) {
	if s.Hard != nil {
		v.history.Store(&s.Hard.History)
		v.noteInSync(s.Hard.State.InSync)
	}
	if v.archiver != nil && (s.Cut != nil || s.Reset != nil) {
		v.archiver.wanted.Store(0) // numbers mean other records now
	}
	if s.Cut != nil {
		v.ring.Cut(s.Cut.Seq)
		v.s.links.Unstream(linked{v})
	}
	if s.Reset != nil {
		v.ring.Clear()
		v.s.links.Unstream(linked{v})
		v.app.Reset(s.Reset.Seq)
		if v.past != nil {
			v.past.Drop("the journal begins anew, and the image may be copied from another server")
		}
		v.in.reset()
		v.mixed.Add(1)
	}
	v.ring.Add(s.Records, v.app.Applied())
}

// retry writes what waited for space.
func (v *Volume) retry() {
	found, failed := v.writer.Retry()
	if failed != nil {
		v.fail("journal", failed)
	}
	if found {
		v.room.Found(space.InJournal)
		v.s.links.Restream(linked{v}) // what was neither in the ring nor in the journal is now
	}
}

// trim lets records go, but for those by which somebody looks back.
func (v *Volume) trim(upto record.Seq) {
	upto = v.unarchived(upto)
	if v.past != nil {
		upto = v.past.Trim(upto)
	}
	upto, err := v.writer.Trim(upto)
	var c *journal.CorruptError
	switch {
	case err == nil:
	case errors.As(err, &c):
		v.mender.Begin(upto, err)
	default:
		v.fail("journal", err)
	}
}
