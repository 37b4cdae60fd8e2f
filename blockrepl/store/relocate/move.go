package relocate

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
)

// Steps 3 to 5 of a move between disks (see doc.go): copy the image, copy the blocks that have changed meanwhile, and
// switch to the new file.

const (
	// switchBytes is how much may be left to copy when the move blocks changes to the image, in order to switch to the
	// new file.
	switchBytes = 4 << 20
	// syncBytes is the most that is written between two fsyncs of the target, so that the fsyncs of other volumes on
	// that disk never queue behind more. The disk's free space is checked at each fsync.
	syncBytes = 16 << 20
	// passesMax bounds the copying passes of one attempt. Each pass halves the bytes left to copy, starts the throttle,
	// or tries to switch to the new file.
	passesMax = 100
)

var errTooSlow = errors.New("the new disk cannot keep up with the volume's writes, so this attempt to move the copy is given up")

// Target is the new file or logical volume of a copy.
type Target interface {
	// Images returns the copy's image, and the blank one on the new disk.
	Images() (from, to *image.Image)
	// Relatives returns a few images on the new disk with which the copy may have blocks in common, such as its clones.
	Relatives() []*image.Image
	// CheckSpace returns an error if the new disk is about to be full.
	CheckSpace() error
	// Commit durably makes the new file the copy's image; see image.Mirror.Switch.
	Commit() (moved bool, err error)
	// Close closes the second image, and deletes the file that the copy does not use. If that fails, the server deletes it later.
	Close()
}

// move is one attempt to move a copy.
type move struct {
	Target
	written  *atomic.Int64 // bytes written to the target; other goroutines read it
	mirror   *image.Mirror
	gate     *pacer.Gate
	patience time.Duration
	limit    int64 // changes wait while more than this is left to copy; see image.Mirror.Throttle
	unsynced int64 // bytes written to the target since its last fsync
}

// run moves a copy's image to the target, and returns nil once the copy uses the target. A change to the image waits
// for at most patience.
func run(ctx context.Context, t Target, gate *pacer.Gate, patience time.Duration, written *atomic.Int64) (err error) {
	from, to := t.Images()
	m := &move{Target: t, written: written, gate: gate, patience: patience / 4, limit: image.NoLimit}
	if m.mirror, err = from.Mirror(to); err != nil {
		return err
	}
	defer m.mirror.Close()
	m.mirror.ShareWith(t.Relatives())
	defer context.AfterFunc(ctx, m.mirror.Close)() // a cancel frees the image at once, even if the target hangs
	before := int64(image.NoLimit)
	for range passesMax {
		if err := m.pass(ctx); err != nil {
			return err
		}
		if err := errors.Join(m.mirror.Sync(), from.Sync()); err != nil { // so that the switch has little to write
			return err
		}
		left := m.mirror.Left()
		switch {
		case left <= switchBytes || m.limit == switchBytes:
			if done, err := m.trySwitch(ctx); done || err != nil {
				return err
			}
			m.patience = min(2*m.patience, patience)
			left = image.NoLimit
			m.throttle(image.NoLimit)
			clock.Sleep(ctx, m.patience) // the changes that have waited are applied meanwhile
		case left > before/2:
			m.throttle(min(m.limit, left))
		}
		before = left
	}
	return errTooSlow
}

func (m *move) throttle(limit int64) {
	m.limit = limit
	m.mirror.Throttle(limit, m.patience)
}

// pass copies until the mirror's current pass over the image ends. While changes are throttled it bypasses the pacer,
// because clients then wait for the copying.
func (m *move) pass(ctx context.Context) (err error) {
	for more := true; more && err == nil; {
		gate := m.gate
		if m.limit != image.NoLimit {
			gate = nil
		}
		portion := gate.Portion(syncBytes)
		err = gate.Do(ctx, portion, func() (err error) {
			more, err = m.copy(ctx, portion)
			return err
		})
	}
	return cmp.Or(context.Cause(ctx), err)
}

// copy copies about portion bytes, and reports whether the pass has more. While changes are throttled, clients may
// change half a byte for each byte that is copied.
func (m *move) copy(ctx context.Context, portion int64) (more bool, err error) {
	for left := portion; left > 0 && ctx.Err() == nil; {
		step, err := m.mirror.Next()
		if err != nil || step.Bytes == 0 {
			return false, err
		}
		left -= step.Bytes
		if m.limit != image.NoLimit && m.limit > switchBytes {
			m.throttle(max(switchBytes, m.limit-step.Bytes/2))
		}
		m.written.Add(step.Written)
		m.unsynced += step.Written
		if m.unsynced >= portion {
			m.unsynced = 0
			if err := errors.Join(m.mirror.Sync(), m.CheckSpace()); err != nil {
				return false, err
			}
		}
	}
	return true, ctx.Err()
}

// trySwitch blocks changes to the image, copies the last blocks, and switches to the new file. It returns false if a
// change slips through, because the disks take longer than m.patience.
func (m *move) trySwitch(ctx context.Context) (done bool, err error) {
	m.throttle(0)
	for try := 0; try < 2 && !done && err == nil; try++ { // one change may have been under way
		if err = m.pass(ctx); err == nil {
			done, err = m.mirror.Switch(m.Commit)
		}
	}
	return done, err
}
