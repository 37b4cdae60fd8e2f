package image

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: every call of an image whose disk may be given up. Does: makes the system call in another goroutine,
// so that the caller can abandon a disk that hangs and release its locks. Goes to: the file or device.
//
// An abandoned call may still end at any time, so it shares no memory that it could change: reads go through a
// buffer of their own. An abandoned write may store anything within its extent. That is harmless, since its record
// lies above the checkpoint, and the file stays locked until the call has ended.

// Guard runs the blocking calls to one disk, and releases their callers once the disk is given up because it hangs or
// has failed. Its methods must be safe for concurrent use.
type Guard interface {
	// Run calls f in another goroutine and waits for it. After an error, f may be running or may never run.
	Run(f func()) error
	// Try is like Run, but waits only for a moment.
	Try(f func()) error
	// Finish is like Run, but calls f even if the disk has been given up.
	Finish(f func()) error
	// Synced notes that the disk has completed an fsync or a step of a long call, and so is at worst slow.
	Synced()
	// Err returns why the disk was given up, or nil.
	Err() error
}

// UseGuard makes all further calls go through g. Once g has given the disk up, they return ErrFailed. It must
// precede any other use of the image.
func (im *Image) UseGuard(g Guard) {
	d := &guarded{bare: im.disk, im: im, guard: g}
	d.users.Store(1)
	im.disk = d
}

// Guarded reports whether UseGuard was called.
func (im *Image) Guarded() bool {
	_, ok := im.backing().(*guarded)
	return ok
}

// GivenUp returns why the image's Guard has given its disk up, or nil. It does not block.
func (im *Image) GivenUp() error {
	if d, ok := im.backing().(*guarded); ok {
		return d.guard.Err()
	}
	return nil
}

// Try calls f, which may block on the image's disk. If the image has a Guard, Try waits only for a moment, so f may
// still be running when Try returns, or may never run.
func (im *Image) Try(f func()) {
	if d, ok := im.backing().(*guarded); ok {
		_ = d.guard.Try(f)
		return
	}
	f()
}

// bare returns the image's backing store without the wrapper that UseGuard adds.
func (im *Image) bare() disk {
	store := im.backing()
	if d, ok := store.(*guarded); ok {
		return d.bare
	}
	return store
}

// failed returns the error of an image that has failed for good or is closed, or nil. While it returns an error, a
// failed read does not indicate damaged blocks.
func (im *Image) failed() error {
	if h := im.halt.Load(); h != nil && h.final {
		return h.err
	}
	return nil
}

// guarded wraps a backing store so that its blocking calls run through a Guard, and can be abandoned if the disk hangs.
type guarded struct {
	bare  disk
	im    *Image
	guard Guard
	users atomic.Int64 // the running calls, plus one until close; the last one closes the bare disk
}

// use calls f and keeps the backing store open meanwhile. It does nothing if the store is already closed.
func (d *guarded) use(f func()) {
	for n := d.users.Load(); n > 0; n = d.users.Load() {
		if d.users.CompareAndSwap(n, n+1) {
			f()
			_ = d.release() // may close the store, but the caller of close no longer waits for the error
			return
		}
	}
}

func (d *guarded) release() error {
	if d.users.Add(-1) == 0 {
		return d.bare.close()
	}
	return nil
}

// ask calls f, which may block on the image's disk, through the image's Guard if there is one. If the Guard gives the
// disk up, ask stops waiting for f, and fails the image for good.
func ask[T any](im *Image, f func() (T, error)) (T, error) {
	d, ok := im.backing().(*guarded)
	if !ok {
		return f()
	}
	var answer, none T
	err := ErrClosed
	if why := d.guard.Run(func() { d.use(func() { answer, err = f() }) }); why != nil {
		why = fmt.Errorf("%w: %w", ErrFailed, why)
		im.halt.CompareAndSwap(im.haltUnlessFinal(), &halt{err: im.wrap("use", record.Extent{}, why), final: true})
		return none, why
	}
	return answer, err
}

// haltUnlessFinal returns the image's current halt if it is temporary, and otherwise nil. As the old value of a
// CompareAndSwap, it keeps a final halt from being replaced.
func (im *Image) haltUnlessFinal() *halt {
	if h := im.halt.Load(); h != nil && !h.final {
		return h
	}
	return nil
}

// await calls f through the image's Guard, like ask, for a function that returns only an error.
func (im *Image) await(f func() error) error {
	_, err := ask(im, func() (struct{}, error) { return struct{}{}, f() })
	return err
}

// readAside reads into buf and copies it to p, so that an abandoned read cannot modify p.
func (im *Image) readAside(p, buf []byte, off int64, readAt func([]byte, int64) error) error {
	err := im.await(func() error { return readAt(buf, off) })
	if err == nil {
		copy(p, buf)
	}
	return err
}

// scatter writes the small runs in batches with file.scatter, through the image's Guard if there is one. The Guard gets
// a copy of runs, because an abandoned call may still change them.
func (im *Image) scatter(d *file, runs []run) (*run, error) {
	if !im.Guarded() || !d.worthScattering(runs) {
		return d.scatter(runs)
	}
	own := slices.Clone(runs)
	for i := range own {
		own[i].bufs = slices.Clone(own[i].bufs)
	}
	failed, err := ask(im, func() (*run, error) { return d.scatter(own) })
	if errors.Is(err, ErrFailed) {
		return &runs[0], err
	}
	for i := range runs {
		runs[i].written = own[i].written
	}
	return failed, err
}

func (d *guarded) readAt(p []byte, off int64) error {
	for len(p) > 0 {
		buf, whole := allocForRead(min(len(p), scanBuffer))
		if err := d.im.readAside(p, buf, off, d.bare.readAt); err != nil {
			return err
		}
		p = p[len(buf):]
		off += int64(len(buf))
		record.Free(whole)
	}
	return nil
}

// allocForRead returns a buffer of n bytes, and the slice to pass to record.Free. The buffer is aligned if the read is
// large enough to skip the page cache.
func allocForRead(n int) (buf, whole []byte) {
	if n < bypassLeast {
		whole = record.Alloc(n)
		return whole, whole
	}
	whole = record.Alloc(n + BlockBytes)
	return whole[toBlockStart(whole):][:n], whole
}

func (d *guarded) readNow(p []byte, off int64) (bool, error) {
	if d.guard.Err() != nil {
		return false, nil
	}
	return d.bare.readNow(p, off)
}

func (d *guarded) writev(bufs [][]byte, off int64) error {
	bufs = slices.Clone(bufs)
	return d.im.await(func() error { return d.bare.writev(bufs, off) })
}

func (d *guarded) reflink(from *Origin, off, n int64) error {
	own := *from
	return d.im.await(func() error { return d.bare.reflink(&own, off, n) })
}

func (d *guarded) reflinksFrom(dir string) error {
	return d.im.await(func() error { return d.bare.reflinksFrom(dir) })
}

func (d *guarded) zero(off, n int64, hole bool) error {
	step := n
	if f, ok := d.bare.(*file); ok && (f.device || !d.im.cheapZero()) {
		step = zeroStep // writing all the zeroes in one call could pass for a hang
	}
	for end := off + n; off < end; off += step {
		if err := d.im.await(func() error { return d.bare.zero(off, min(step, end-off), hole) }); err != nil {
			return err
		}
	}
	return nil
}

func (d *guarded) segment(off, end int64) (int64, bool, error) {
	type segment struct {
		to   int64
		hole bool
	}
	s, err := ask(d.im, func() (s segment, err error) {
		s.to, s.hole, err = d.bare.segment(off, end)
		return s, err
	})
	return s.to, s.hole, err
}

func (d *guarded) prepare(size int64, progress func(done, total int64)) (bool, error) {
	step := func(done, total int64) {
		d.guard.Synced()
		if progress != nil {
			progress(done, total)
		}
	}
	return ask(d.im, func() (bool, error) { return d.bare.prepare(size, step) })
}

func (d *guarded) resize(size int64) error {
	return d.im.await(func() error { return d.bare.resize(size) })
}

func (d *guarded) tryResize(size int64) (int64, error) {
	return ask(d.im, func() (int64, error) { return d.bare.tryResize(size) })
}

func (d *guarded) sync() error {
	err := d.im.await(d.bare.sync)
	if err == nil {
		d.guard.Synced()
	}
	return err
}

func (d *guarded) usage() (Usage, error) { return ask(d.im, d.bare.usage) }

// spaceNeed waits only briefly for the disk, because one goroutine watches the space of all disks.
func (d *guarded) spaceNeed() (SpaceNeed, error) {
	var need SpaceNeed
	err := ErrClosed
	if why := d.guard.Try(func() { d.use(func() { need, err = d.bare.spaceNeed() }) }); why != nil {
		return SpaceNeed{}, why
	}
	return need, err
}

func (d *guarded) keepBlocks(keep bool) { d.bare.keepBlocks(keep) }

func (d *guarded) close() error {
	var err error
	if d.guard.Finish(func() { err = d.release() }) != nil {
		return nil // the disk was given up; the file is closed once the disk answers
	}
	return err
}
