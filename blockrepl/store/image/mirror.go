package image

import (
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the move of a copy to another disk of its server. Does: copies the bytes of an image that is in use,
// tracks the blocks that change meanwhile, and finally swaps the Image's backing store. Goes to: the new file or
// device.
//
// The Image keeps its table of sums (checksums), and no sum is computed from copied bytes. A block that was wrong
// before the move, or that the move has damaged, is therefore detected as wrong afterwards. The move deletes its
// source, so it copies all that Image.Stored yields, and keeps even the bytes that should be zeroes.
//
// The target is never touched under a lock of the source, so a target that hangs cannot stop the volume.

// mirrorWindow is how many bytes of the image a Mirror's first pass takes on at a time, not counting a hole at their
// start.
const mirrorWindow = 256 << 20

// NoLimit turns Mirror.Throttle off.
const NoLimit = math.MaxInt64

// Mirror copies an image to a second backing store. Left, Throttle and Close are safe for concurrent
// use; the other methods belong to one caller.
type Mirror struct {
	from, to *Image

	buf    []byte
	unread unread
	fresh  bool // run belongs to the first pass, so the target has no data there yet

	relatives []*Image // images on the target's disk to reflink equal blocks from; see ShareWith
	theirs    []byte   // a buffer for reading the relatives

	mu       sync.Mutex    // never held over I/O
	run      record.Extent // the range that is being copied, without the part that is done
	cursor   int64         // how far the first pass has come, including run; MaxInt64 once it has ended
	dirty    dirtySet      // blocks that have changed since their copying began
	limit    int64         // Apply waits while at least so many bytes are dirty
	patience time.Duration // the longest that Apply waits for limit
	eased    chan struct{} // closed to wake a throttled Apply; nil if none waits
	closed   bool
}

// Mirror returns a Mirror that copies the image to the image to, and starts to track changes. to must be blank and have
// no checksum table. An image has one Mirror at most.
func (im *Image) Mirror(to *Image) (*Mirror, error) {
	if !to.Blank() || to.sums != nil {
		return nil, to.wrap("move to", record.Extent{}, errors.New("it is not empty"))
	}
	m := &Mirror{from: im, to: to, limit: NoLimit, unread: unread{}, buf: make([]byte, readStep)}
	if !im.mirror.CompareAndSwap(nil, m) {
		return nil, im.wrap("move", record.Extent{}, errors.New("it is being moved already"))
	}
	return m, nil
}

// Close ends the tracking and the throttling. It closes neither image, and does not block.
func (m *Mirror) Close() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.closed = true
	m.from.mirror.CompareAndSwap(m, nil)
	m.easeLocked()
}

// changed records that the n bytes at off have changed, or may have. It counts them, forgets unreadable blocks there,
// and marks them dirty for a Mirror. Call it after the change, so that the Mirror's next copy sees the new bytes.
func (im *Image) changed(off, n int64) {
	im.changedBytes.Add(n + BlockBytes)
	im.bad.replace(record.Extent{Lo: off, Hi: off + n}, nil)
	if m := im.mirror.Load(); m != nil {
		m.mu.Lock()
		defer m.mu.Unlock()
		if off < m.cursor {
			m.dirty.add(blocksOf(off, min(n, m.cursor-off)))
		}
	}
}

// Throttle slows the source image's writes, so that the copy can catch up. Each Apply waits while at least limit bytes
// have changed since they were copied, but no longer than patience. With a limit of 0, every Apply waits.
func (m *Mirror) Throttle(limit int64, patience time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.limit = limit
	m.patience = patience
	m.easeLocked()
}

func (m *Mirror) admitsLocked() bool { return m.closed || m.dirty.blocks*BlockBytes < m.limit }

func (m *Mirror) easeLocked() {
	if m.eased != nil && m.admitsLocked() {
		close(m.eased)
		m.eased = nil
	}
}

// admit delays a call of Apply while too many bytes are dirty; see Throttle. The caller holds no lock.
func (m *Mirror) admit() {
	m.mu.Lock()
	if m.admitsLocked() {
		m.mu.Unlock()
		return
	}
	if m.eased == nil {
		m.eased = make(chan struct{})
	}
	eased := m.eased
	t := time.NewTimer(m.patience)
	m.mu.Unlock()
	defer t.Stop()
	select {
	case <-eased:
	case <-t.C:
	}
}

// Left returns the bytes that have yet to be copied, including holes.
func (m *Mirror) Left() int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.dirty.blocks*BlockBytes + m.run.Len() + max(0, m.from.Size()-m.cursor)
}

// Step is the work of one call of Mirror.Next. It is zero at the end of a pass.
type Step struct {
	Bytes   int64 // bytes of the volume that were covered, including holes
	Written int64 // bytes of data that the target received
	Shared  int64 // the part of Written that was reflinked from another image; see ShareWith
}

// Next copies at most a MiB of data. The first pass covers the whole image, and each later one the blocks that have
// changed since. After an error the Mirror can only be closed.
func (m *Mirror) Next() (step Step, err error) {
	for step.Bytes == 0 {
		run := m.next(m.nextData())
		if size := m.from.Size(); size != m.to.Size() {
			clear(m.unread) // the resize may cut or pad the blocks that await reading back
			if err := m.to.Resize(size, nil); err != nil {
				return step, err
			}
		}
		if run.Len() == 0 {
			return step, nil
		}
		if x := (record.Extent{Lo: run.Lo, Hi: min(run.Hi, m.to.Size())}); x.Lo >= x.Hi {
			step.Bytes = run.Len() // the volume has shrunk; growing again would mark the range dirty
		} else if step, err = m.copy(x); err != nil && (!errors.Is(err, ErrRange) || m.from.Size() >= x.Hi) {
			return step, err
		}
		m.mu.Lock()
		m.run.Lo = min(run.Hi, (run.Lo+step.Bytes+BlockBytes-1)&^(BlockBytes-1))
		m.mu.Unlock()
	}
	return step, nil
}

// nextData returns the offset at which the first pass expects the next data, so that the pass can skip a hole of any
// length in one step. That is only a hint: the range is examined again once its changes are tracked.
func (m *Mirror) nextData() int64 {
	m.mu.Lock()
	rest := record.Extent{Lo: m.cursor, Hi: m.from.Size()}
	busy := m.run.Len() > 0
	m.mu.Unlock()
	if busy || rest.Lo >= rest.Hi {
		return 0
	}
	for x := range m.from.Stored(rest, BlockBytes) { // after an error x is empty
		return x.Lo
	}
	return rest.Hi &^ (BlockBytes - 1)
}

// next returns the range to copy next: the unfinished one, the next window of the first pass, or a run of dirty blocks.
// From now on, a change to that range marks it dirty.
func (m *Mirror) next(dataAt int64) record.Extent {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case m.run.Len() > 0:
		return m.run
	case m.cursor < m.from.Size():
		m.run = record.Extent{Lo: m.cursor, Hi: max(m.cursor, dataAt) + mirrorWindow}
		m.fresh = true
		m.cursor = m.run.Hi
	case m.fresh:
		m.fresh = false
		m.cursor = math.MaxInt64
	default:
		m.run = m.dirty.take()
		m.easeLocked()
	}
	return m.run
}

// copy copies the beginning of x: the hole there, if any, and the data within the MiB after it.
func (m *Mirror) copy(x record.Extent) (Step, error) {
	window := record.Extent{Lo: x.Hi, Hi: x.Hi}
	for first, err := range m.from.Stored(x, BlockBytes) {
		if err != nil {
			return Step{}, err
		}
		window = record.Extent{Lo: first.Lo, Hi: min(first.Lo+readStep, x.Hi)}
		break
	}
	p := m.buf[:window.Len()]
	if err := m.read(p, window.Lo); err != nil {
		return Step{}, err
	}
	step := Step{Bytes: window.Hi - x.Lo}
	changes := Writes(p, window.Lo, !m.fresh)
	for _, c := range changes {
		step.Written += int64(len(c.Data))
	}
	if window.Lo > x.Lo && !m.fresh {
		changes = append(changes, Change{Kind: record.KindTrim, Off: x.Lo, Len: window.Lo - x.Lo})
	}
	var left []Change
	left, step.Shared = m.share(changes)
	if err := m.to.Apply(left); err != nil {
		return Step{}, err
	}
	m.unread.note(changes)
	return step, nil
}

// read fills p from the source image, even while a full disk has left changes half applied, because a full disk is a
// good reason to move. It first tries to get any damage repaired. Blocks that remain wrong are copied as they are.
// Unreadable blocks are an error unless they are marked as bad, because a later read may succeed.
func (m *Mirror) read(p []byte, off int64) (err error) {
	if len(p) == 0 {
		return nil
	}
	im := m.from
	read := func() error {
		return im.before(off, int64(len(p)), func() error {
			data, err := im.readExtents(p, off)
			clearBetween(p, off, data)
			return err
		})
	}
	if im.Redoing() || im.halt.Load() != nil { // no repair, because the checksums may be newer than the bytes
		err = read()
	} else {
		err = im.readWithRepair(read)
	}
	damage, ok := errors.AsType[*DamageError](err)
	if !ok {
		return err
	}
	for _, x := range damage.Unreadable {
		list, _ := im.Sums(nil, x.Lo, x.Len())
		for i := range (x.Len() + BlockBytes - 1) / BlockBytes {
			if i >= int64(len(list)) || list[i] != sums.Bad {
				return err
			}
		}
	}
	return nil
}

// Sync makes the copied bytes durable, and verifies them by reading them back. Call it every few MiB, because the
// Mirror keeps a hash of each copied block until then.
func (m *Mirror) Sync() error {
	if err := m.to.Sync(); err != nil {
		return err
	}
	return m.unread.check(m.to)
}

// Switch makes the target the image's backing store, unless blocks are left to copy. The target Image then holds the
// old store, and the Mirror is closed.
//
// commit runs while nothing changes and both stores hold the same durable bytes. It must durably make the target
// the file that the image's path leads to. If it fails with moved set, a restart may find either file. The image then
// fails, since both must stay valid.
func (m *Mirror) Switch(commit func() (moved bool, err error)) (done bool, err error) {
	im := m.from
	to := m.to
	// Sync the source too: its fsync reports whether the kernel has lost a write, in which case the Mirror may have
	// copied stale bytes.
	if err := errors.Join(to.Sync(), im.Sync()); err != nil {
		return false, err
	}
	im.changing.Lock()
	defer im.changing.Unlock()
	im.syncing.Lock() // no checkpoint may rely on a Sync of the old store from now on
	defer im.syncing.Unlock()
	switch {
	case im.failed() != nil:
		return false, im.failed()
	case im.mirror.Load() != m:
		return false, im.wrap("move", record.Extent{}, ErrClosed)
	case m.Left() > 0 || im.Size() != to.Size():
		return false, nil
	}
	if moved, err := commit(); err != nil && moved {
		return false, im.fail("move", record.Extent{}, err)
	} else if err != nil {
		return false, im.wrap("move", record.Extent{}, fmt.Errorf("switch to the new disk: %w", err))
	}
	im.locks.lock(^stripeSet(0))
	old := im.disk
	im.setBacking(to.disk)
	to.setBacking(old)
	im.bad.replace(record.Extent{Hi: record.MaxSize}, nil)
	im.reflinks.on.Store(to.reflinks.on.Load())
	im.locks.unlock(^stripeSet(0))
	m.Close()
	return true, nil
}

func (im *Image) setBacking(store disk) {
	im.switching.Lock()
	defer im.switching.Unlock()
	if d, ok := store.(*guarded); ok {
		d.im = im
	}
	im.disk = store
}

// backing returns the backing store to a caller that holds none of the image's locks.
func (im *Image) backing() disk {
	im.switching.Lock()
	defer im.switching.Unlock()
	return im.disk
}
