package volume

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/report/timing"
	"github.com/blockrepl/blockrepl/blockrepl/store/apply"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: client reads. Does: reads the image once it is known to be current.
//
//	master, under its lease   at once, unless a committed record for these bytes is not applied yet
//	else                      after the state machine grants a Read event; all waiting reads share one (a round)
//	stale=ok                  at once, even if this server lags
//
// Goes to: the image, in the caller's goroutine.

// readWait is a read that waits until the state machine confirms that the image is current. Reads that wait together
// form a round.
type readWait struct {
	conn    *Conn
	granted chan uint64 // capacity 1; receives Volume.imageGen when the round is granted
}

// ReadNow reads without waiting for a peer or a disk. If it cannot, it returns false and p is undefined.
func (c *Conn) ReadNow(p []byte, off int64) (bool, error) {
	if err := c.checkRead(off, int64(len(p))); err != nil {
		return false, err
	}
	began := c.v.host.Clock()
	imageGen, ok := c.isCurrent(record.Extent{Lo: off, Hi: off + int64(len(p))})
	if !ok {
		return false, nil
	}
	done, err := c.v.Image.ReadNow(p, off)
	if errors.Is(err, image.ErrNoSpace) || c.v.looksLikeLostSector(err) {
		return false, nil
	}
	now := c.v.host.Clock()
	if err = c.v.readError(err); err != nil || !done || !c.wasCurrent(imageGen, now) || c.blockedByRollback() {
		return false, err
	}
	c.countRead()
	c.v.times.Answered(timing.Read, int64(len(p)), now.Sub(began))
	return true, nil
}

// ReadAt reads into p. It waits, until ctx ends, for the image to reflect every write that completed on any
// server before the call.
func (c *Conn) ReadAt(ctx context.Context, p []byte, off int64) error {
	if err := c.checkRead(off, int64(len(p))); err != nil {
		return err
	}
	c.countRead()
	began := c.v.host.Clock()
	err := c.whenCurrentIn(ctx, record.Extent{Lo: off, Hi: off + int64(len(p))}, func() error {
		return c.v.Image.ReadAt(p, off)
	})
	if err = c.unlessRollback(err); err == nil {
		c.v.times.Answered(timing.Read, int64(len(p)), c.v.host.Clock().Sub(began))
	}
	return err
}

// zeroAt checks whether the trim or zeroing w would change nothing in the local image. If so, it returns the last
// applied record number from before the check, and otherwise 0. It also returns Volume.imageGen. The master then
// decides whether w needs a record (replica/idle.go). The check is skipped while the image's disk is slow.
func (c *Conn) zeroAt(w *Write) (at record.Seq, imageGen uint64) {
	v := c.v
	imageGen = v.imageGen.Load()
	at = v.Applier.Applied()
	if !v.published.consistent.Load() || v.Applier.Waits() > holeCheckMax {
		return 0, imageGen
	}
	hole := false
	err := c.inTime(func() (err error) {
		hole, err = v.changesNothing(w)
		return err
	})()
	if err != nil || !hole {
		return 0, imageGen // the next read or write detects a failing image
	}
	return at, imageGen
}

func (c *Conn) checkRead(off, n int64) error {
	if off < 0 || n < 0 || off > c.Size()-n {
		return fmt.Errorf("read of volume %q: %d bytes at %d, the volume has %d: %w", c.v.Name(), n, off, c.Size(), syscall.EINVAL)
	}
	return nil
}

// isCurrent reports whether the image has every completed write in the extent x. After reading, the caller passes
// imageGen to wasCurrent.
//
// On the master, no completed write has a number above the commit number, because the loop publishes that number before
// it sends any reply. If no committed record that is still unapplied changes x, those bytes are therefore current
// unless another master has committed. The lease rules that out, and is checked after the read.
func (c *Conn) isCurrent(x record.Extent) (imageGen uint64, ok bool) {
	v := c.v
	if c.info.StaleOK {
		imageGen = v.imageGen.Load()
		return imageGen, v.published.consistent.Load()
	}
	return 0, v.published.hasLease() && v.ring.Spares(x, v.Applier.Applied()+1, v.published.committed())
}

// wasCurrent reports whether the image stayed current during a read: the master's lease still holds or, with stale=ok,
// the image is still consistent and has the same imageGen. The caller must read the clock for now after reading the
// image.
func (c *Conn) wasCurrent(imageGen uint64, now replica.Time) bool {
	v := c.v
	if c.info.StaleOK {
		return v.published.consistent.Load() && v.imageGen.Load() == imageGen
	}
	if !v.published.read.Load() { // load first, so that readers do not keep writing to a shared cache line
		v.published.read.Store(true)
	}
	return int64(now) < v.published.lease.Load()
}

// tryRead calls see, which reads the image, if the extent x is current now. It reports whether x was still current
// afterwards. If not, the caller must wait and read again.
func (c *Conn) tryRead(x record.Extent, see func() error) (bool, error) {
	imageGen, ok := c.isCurrent(x)
	if !ok {
		return false, nil
	}
	err := see()
	if v := c.v; errors.Is(err, image.ErrNoSpace) || v.awaitsRepair(err) {
		// Read again later: a full disk has left a change half applied, or a copy that may repair the damage has not
		// answered yet.
		return false, nil
	}
	err = c.v.readError(err)
	return c.wasCurrent(imageGen, c.v.host.Clock()), err
}

// awaitsRepair reports whether a read has met damage that a copy which has not answered may still repair.
func (v *Volume) awaitsRepair(err error) bool {
	if err == nil {
		return false // return early, because the variable damage is allocated on the heap
	}
	damage, ok := errors.AsType[*image.DamageError](err)
	return ok && !v.Scrubber.Lost(damage.Extents())
}

// looksLikeLostSector reports whether the disk has refused a read whose data no other copy can supply.
func (v *Volume) looksLikeLostSector(err error) bool {
	if err == nil || errors.Is(err, image.ErrFailed) {
		return false
	}
	if damage, ok := errors.AsType[*image.DamageError](err); ok {
		return len(damage.Unreadable) > 0 && v.Scrubber.Lost(damage.Extents())
	}
	return errors.Is(err, syscall.EIO) && v.published.alone.Load()
}

// withSecondTry wraps see so that a sector counts as lost only if its read fails after a good probe. The probe in
// readError is not enough, because a failed disk may return between the read and that probe.
func (v *Volume) withSecondTry(see func() error) func() error {
	return func() error {
		err := see()
		if !v.looksLikeLostSector(err) {
			return err
		}
		if v.host.Disks.ProbeNow(v.host.Running, v.opt.Image) == nil {
			return see()
		}
		v.fail("image", err)
		return fmt.Errorf("%w: %v", ErrAborted, err) // err is not wrapped, so that readError does not judge it again
	}
}

// readError decides what a client gets after a failed read of the image. If no copy has the blocks, the client gets the
// error, because the rest of the image is still readable. Any other image error becomes ErrAborted and fails the volume
// on this server, as a write error would, because an error reply would abort the client's file system although a peer
// has the same data. The last in-sync server passes such errors to the client too, unless its whole disk has failed:
// the client then waits, because the disk may return.
func (v *Volume) readError(err error) error {
	if err == nil {
		return nil // return early, because e is allocated on the heap
	}
	var e *image.Error
	damage, damaged := errors.AsType[*image.DamageError](err)
	switch {
	case !errors.As(err, &e):
		return err
	case (damaged && len(damage.Unreadable) > 0 || errors.Is(err, syscall.EIO)) && v.host.Disks.ProbeNow(v.host.Running, v.opt.Image) != nil:
		v.fail("image", err)
	case damaged && v.Scrubber.Lost(damage.Extents()):
		v.readErrors.lost.Add(1)
		return err
	case damaged: // the blocks no longer count as lost, so the client should try again
	case errors.Is(err, image.ErrClosed), errors.Is(err, image.ErrRange):
	case v.published.alone.Load() && !errors.Is(err, image.ErrFailed):
		v.readErrors.note(v, e)
		return err
	default:
		v.fail("image", err)
	}
	return fmt.Errorf("%w: %w", ErrAborted, err)
}

// whenCurrent calls see, which reads the image, once the whole image has every completed write. It waits for at most
// the I/O timeout.
func (c *Conn) whenCurrent(ctx context.Context, see func() error) error {
	return c.whenCurrentIn(ctx, apply.Everything, see)
}

// whenCurrentIn is like whenCurrent, for a function see that reads only the extent x.
func (c *Conn) whenCurrentIn(ctx context.Context, x record.Extent, see func() error) error {
	began := c.v.host.Clock()
	see = c.v.withSecondTry(c.inTime(see))
	for {
		if ok, err := c.tryRead(x, see); ok {
			return err
		}
		var err error
		var ok bool
		if c.info.StaleOK {
			err = c.waitStale(ctx)
		} else {
			ok, err = c.readAfterRound(ctx, see)
		}
		if ok || err != nil {
			return err
		}
		if waited := c.v.host.Clock().Sub(began); waited > c.v.host.IOTimeout {
			c.cutOff(fmt.Sprintf("a read has waited for %v", waited))
			return ErrAborted
		}
	}
}

// inTime wraps see so that the client is disconnected if the disk hangs for the I/O timeout. The read cannot
// be canceled, but the client can retry on another server.
func (c *Conn) inTime(see func() error) func() error {
	return func() error {
		limit := c.v.host.IOTimeout
		late := time.AfterFunc(limit, func() {
			c.v.lateReads.Add(1)
			c.cutOff(fmt.Sprintf("this server's image has not answered a read for %v", limit))
		})
		defer func() {
			if !late.Stop() {
				c.v.lateReads.Add(-1)
			}
		}()
		return see()
	}
}

// readAfterRound waits until the state machine confirms that the image is current, and then calls see. It returns false
// and no error if the image stopped being readable meanwhile, so that the read must begin again.
func (c *Conn) readAfterRound(ctx context.Context, see func() error) (bool, error) {
	v := c.v
	if !c.enterGate(ctx) {
		return false, ErrAborted
	}
	defer v.clients.gate.Release(1)
	w := &readWait{conn: c, granted: make(chan uint64, 1)}
	if !v.in.read(w) {
		return false, ErrAborted
	}
	late := time.NewTimer(v.host.IOTimeout)
	defer late.Stop()
	select {
	case imageGen := <-w.granted:
		err := see()
		if errors.Is(err, image.ErrNoSpace) || v.awaitsRepair(err) {
			return false, c.waitStale(ctx)
		}
		err = v.readError(err)
		return v.imageGen.Load() == imageGen, err
	case <-late.C:
		// The read times out by itself, because the sweep does not see a read that a hung loop has not registered.
		c.cutOff(fmt.Sprintf("a read has waited for %v", v.host.IOTimeout))
		return false, ErrAborted
	case <-c.gone:
		return false, ErrAborted
	case <-ctx.Done():
		return false, ErrAborted
	}
}

// enterGate waits until fewer than readsMax reads are under way, for at most the I/O timeout. It returns false if the
// read must not be answered.
func (c *Conn) enterGate(ctx context.Context) bool {
	gate := c.v.clients.gate
	timeout := c.v.host.IOTimeout
	if gate.TryAcquire(1) {
		return true
	}
	wait, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if gate.Acquire(wait, 1) == nil {
		return true
	}
	if ctx.Err() == nil {
		c.cutOff(fmt.Sprintf("a read has waited for %v behind %d others", timeout, readsMax))
	}
	return false
}

// waitStale pauses briefly while the image is inconsistent: during a resync, or before the redo after a
// restart.
func (c *Conn) waitStale(ctx context.Context) error {
	t := time.NewTimer(stalePoll)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-c.gone:
		return ErrAborted
	case <-ctx.Done():
		return ErrAborted
	}
}

// round registers the waiting reads as one group (a round), for which the loop sends one Read event. It returns the
// round's id, or 0 if there are no reads.
func (cs *clients) round(waits []*readWait) uint64 {
	if len(waits) == 0 {
		return 0
	}
	cs.roundID++
	cs.mu.Lock()
	cs.rounds[cs.roundID] = append([]*readWait(nil), waits...)
	cs.mu.Unlock()
	return cs.roundID
}

// grant wakes the reads of a round, once the state machine has confirmed that the image is current for them.
func (cs *clients) grant(id uint64) {
	imageGen := cs.v.imageGen.Load()
	cs.mu.Lock()
	waits := cs.rounds[id]
	delete(cs.rounds, id)
	cs.mu.Unlock()
	for _, w := range waits {
		w.granted <- imageGen
	}
}
