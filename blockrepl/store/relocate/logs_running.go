package relocate

import (
	"context"
	"errors"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/journal"
)

// Step 7 of a move (see doc.go): holds a running copy still for a moment, and switches it to its new store.

// readersWait bounds the wait for the reads that began in the old store. A read that takes longer fails.
const readersWait = time.Minute

// Writer is something that changes a running copy's store.
type Writer interface {
	// Hold stops the changes until Release. It returns false if that is not possible now, or ctx ends first.
	Hold(ctx context.Context) bool
	Release()
}

// Running is a copy that is in use.
type Running struct {
	Files   []Part   // the checksums and the record of changes
	Writers []Writer // in the order in which they are held
	// Patience bounds the time for which the writers wait for the new store.
	Patience time.Duration
	// Mend tries to repair a record, and returns nil if the copying can go on.
	Mend func(*journal.CorruptError) error
	// Suspect gets damaged records of the snapshots, after the move.
	Suspect func(*journal.CorruptError)
	// Switch has the copy use the new store, while the writers are held. Its channel is closed once the old store has no
	// more readers.
	Switch func(Moved) (unread <-chan struct{})
	// Fail ends the copy's writes for good, while the writers are held. It gets an ErrUndecided.
	Fail func(error)
	// Resumed is called once the writers run on the new store.
	Resumed func()
	// Alive ends when the volume stops.
	Alive context.Context
}

// MoveRunning moves the logs of a copy that is in use, and returns nil if the copy has changed its store.
func MoveRunning(ctx context.Context, s Stores, p Progress, r Running) error {
	release, err := s.keep()
	if err != nil {
		return err
	}
	defer release()
	m := &runningMove{logMove: logMove{Stores: s, Progress: p, files: r.Files}, Running: r}
	if err = m.begin(); err == nil {
		err = m.run(ctx)
	}
	if err == nil {
		r.Resumed()
		for _, damage := range slices.Concat(m.oldContents.damage, m.fetched.damage) {
			r.Suspect(damage)
		}
		m.awaitReaders()
	}
	m.dropUnused(err)
	return err
}

type runningMove struct {
	logMove
	Running
	unread <-chan struct{} // nil until the switch
}

// run copies until little is left, and switches. If the clients write faster than that, it first ignores the pacer, and
// then tries to switch anyway, because each try holds the clients back while the copying goes on.
func (m *runningMove) run(ctx context.Context) error {
	patience := m.Patience / 4
	before := int64(math.MaxInt64)
	for range passesMax {
		copied, err := m.pass(ctx, m.mending)
		if err != nil {
			return err
		}
		gains := copied <= before/2
		before = copied
		switch {
		case copied <= switchBytes || !gains && m.Gate == nil:
			if err := m.trySwitch(ctx, patience); err != nil || m.unread != nil {
				return err
			}
			patience = min(2*patience, m.Patience)
			clock.Sleep(ctx, patience/4) // the writes that have waited are served meanwhile
		case !gains:
			m.Gate = nil
		}
	}
	return errTooSlow
}

func (m *runningMove) mending(step func() error) error {
	err := step()
	if damage, ok := errors.AsType[*journal.CorruptError](err); ok {
		return m.Mend(damage)
	}
	return err
}

// trySwitch holds the writers, copies the rest and commits. If that takes longer than patience, the writers go on in the
// old store, and m.unread stays nil.
func (m *runningMove) trySwitch(ctx context.Context, patience time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	release, held := holdAll(ctx, m.Writers)
	defer release()
	if !held {
		return nil
	}
	keepHeld := context.AfterFunc(ctx, release) // even if the new store hangs
	err := m.finish()
	if !keepHeld() {
		if m.To.IsData() {
			m.From.EndTransit(m.records.from)
		}
		return nil // the writers may have caused err; otherwise the next pass meets it again
	}
	if err != nil {
		return err
	}
	moved, err := m.commit()
	switch {
	case err == nil:
		m.unread = m.Switch(moved)
		// Unmark the log before it gets new writes, unless that takes too long.
		defer context.AfterFunc(ctx, release)()
		m.To.EndTransit(moved.Log)
	case errors.Is(err, ErrUndecided):
		m.Fail(err)
	}
	return err
}

// holdAll holds the writers in their order, up to the first that refuses. release may be called repeatedly.
func holdAll(ctx context.Context, writers []Writer) (release func(), all bool) {
	n := 0
	for n < len(writers) && ctx.Err() == nil && writers[n].Hold(ctx) {
		n++
	}
	return sync.OnceFunc(func() {
		for _, w := range slices.Backward(writers[:n]) {
			w.Release()
		}
	}), n == len(writers)
}

// awaitReaders waits for the reads of data in the old store. Lookups of a position or a size do not register, and get a
// moment.
func (m *runningMove) awaitReaders() {
	ctx, cancel := context.WithTimeout(m.Alive, readersWait)
	defer cancel()
	clock.Sleep(ctx, m.Patience/4)
	select {
	case <-m.unread:
	case <-ctx.Done():
	}
}
