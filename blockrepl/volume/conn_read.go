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
//	else                      a Read event; all reads that wait are one round
//	stale=ok                  at once, whatever prefix this server holds
//
// Goes to: the image, in the caller's goroutine.

// readWait is a read that waits for its round.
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
	if errors.Is(err, image.ErrNoSpace) {
		return false, nil
	}
	now := c.v.host.Clock()
	if err = c.v.readError(err); err != nil || !done || !c.wasCurrent(imageGen, now) || c.meetsRollback() {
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

// zeroAt checks whether w changes nothing in the local image. If so, it returns the applied number from
// before the check, with Volume.imageGen; the master then decides whether a record is needed (replica/idle.go).
// The check is skipped while the image's disk is slow.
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

// isCurrent reports whether the image is current in x. After reading, the caller passes imageGen to wasCurrent.
//
// On the master, no completed write has a number above commit, because the loop publishes commit before it
// sends any reply. If no record between the image and commit changes x, those bytes are therefore current unless
// another master has committed. The lease rules that out, and is checked after the read.
func (c *Conn) isCurrent(x record.Extent) (imageGen uint64, ok bool) {
	v := c.v
	if c.info.StaleOK {
		imageGen = v.imageGen.Load()
		return imageGen, v.published.consistent.Load()
	}
	return 0, v.published.hasLease() && v.ring.Spares(x, v.Applier.Applied()+1, v.published.committed())
}

// wasCurrent reports whether the image stayed current. now must be read after the image.
func (c *Conn) wasCurrent(imageGen uint64, now replica.Time) bool {
	v := c.v
	if c.info.StaleOK {
		return v.published.consistent.Load() && v.imageGen.Load() == imageGen
	}
	if !v.published.read.Load() { // the cache line stays shared
		v.published.read.Store(true)
	}
	return int64(now) < v.published.lease.Load()
}

// tryRead runs see if the image is current in x now, and reports whether it still was afterwards.
func (c *Conn) tryRead(x record.Extent, see func() error) (bool, error) {
	imageGen, ok := c.isCurrent(x)
	if !ok {
		return false, nil
	}
	err := see()
	if v := c.v; errors.Is(err, image.ErrNoSpace) || v.awaitsRepair(err) {
		return false, nil // a change is half applied until space is freed, or a copy has not answered yet
	}
	err = c.v.readError(err)
	return c.wasCurrent(imageGen, c.v.host.Clock()), err
}

// awaitsRepair reports whether a read has met damage that a copy which has not answered may still repair.
func (v *Volume) awaitsRepair(err error) bool {
	if err == nil {
		return false // before damage is allocated
	}
	damage, ok := errors.AsType[*image.DamageError](err)
	return ok && !v.Scrubber.Lost(damage.Extents())
}

// readError returns the error of blocks that no copy has, since the rest of the image is still readable. It turns
// any other image error into ErrAborted and fails the volume on this server, as a write error would: an error reply
// would abort the client's file system although a peer has the same data. The last in-sync server returns those too.
func (v *Volume) readError(err error) error {
	if err == nil {
		return nil // before e is allocated
	}
	var e *image.Error
	damage, damaged := errors.AsType[*image.DamageError](err)
	switch {
	case !errors.As(err, &e):
		return err
	case damaged && v.Scrubber.Lost(damage.Extents()):
		v.readErrors.lost.Add(1)
		return err
	case damaged: // it was lost until a moment ago, so the client should try again
	case errors.Is(err, image.ErrClosed), errors.Is(err, image.ErrRange):
	case v.published.alone.Load() && !errors.Is(err, image.ErrFailed):
		v.readErrors.note(v, e)
		return err
	default:
		v.fail("image", err)
	}
	return fmt.Errorf("%w: %w", ErrAborted, err)
}

// whenCurrent runs see once the whole image is current, waiting for at most the I/O timeout.
func (c *Conn) whenCurrent(ctx context.Context, see func() error) error {
	return c.whenCurrentIn(ctx, apply.Everything, see)
}

// whenCurrentIn is whenCurrent for a see that looks only at x.
func (c *Conn) whenCurrentIn(ctx context.Context, x record.Extent, see func() error) error {
	began := c.v.host.Clock()
	see = c.inTime(see)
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
		late := time.AfterFunc(limit, func() { c.cutOff(fmt.Sprintf("this server's image has not answered a read for %v", limit)) })
		defer late.Stop()
		return see()
	}
}

// readAfterRound waits for a read round; false when the image stopped being readable
// meanwhile and the read must begin again.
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
		// The sweep cannot do this: a hung loop may not have registered the read.
		c.cutOff(fmt.Sprintf("a read has waited for %v", v.host.IOTimeout))
		return false, ErrAborted
	case <-c.gone:
		return false, ErrAborted
	case <-ctx.Done():
		return false, ErrAborted
	}
}

// enterGate waits until fewer than readsMax reads are under way, at most for the io
// timeout; false when the read must not be answered.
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

// round groups the waiting reads and returns the group's id, or 0 if there are none.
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

// grant releases the reads of a round.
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
