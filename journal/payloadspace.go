package journal

import (
	"errors"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"
)

// The disk space of payload files follows the load, because a server may have a thousand volumes.
//
// A file is allocated before it is written, so that a full disk diverts the record to pebble instead of failing the
// journal. The amount allocated ahead equals what its log has written since it was last quiet. Only a busy log gets a
// spare (a used file of full size). A spare is faster, because an fdatasync of overwritten blocks needs no commit of
// the file system's journal.
//
// Every shrinkEvery, the janitor frees the space that quiet logs do not need. It frees the spares once no log has been
// busy for spareLife.

// busyBytes is how much a log must write to payload files per shrinkEvery to count as busy.
func (p *payloads) busyBytes() int64 { return p.size / busyDivisor }

// sizeFor returns the size to allocate for a file that should hold n bytes. A file that is nearly full gets its full
// size, because only such a file can be reused.
func (p *payloads) sizeFor(n int64) int64 {
	if n > p.size/4*3 {
		return p.size
	}
	return n
}

// hasSpare reports whether a file waits for reuse.
func (p *payloads) hasSpare() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.spare) > 0
}

// mayAllocateLocked reports whether files may be created or extended now.
func (p *payloads) mayAllocateLocked() bool { return !p.tight() && !time.Now().Before(p.retry) }

// create creates a file of size bytes, and makes its name durable.
func (p *payloads) create(number uint32, size int64) bool {
	f, err := p.plain.Create(p.path(number), vfs.WriteCategoryUnspecified)
	if err == nil {
		err = errors.Join(p.allocate(f, 0, size), f.Sync(), f.Close())
	}
	if err == nil {
		err = syncDir(p.plain, p.dir)
	}
	if err != nil {
		_ = p.plain.Remove(p.path(number)) // if this fails, the next Open tries again
		p.backOff(err)
	}
	return err == nil
}

// grow extends a file to size bytes. The sync of the next payload makes the new size durable.
func (f *payloadFile) grow(size int64) bool {
	p, old := f.all, f.size.Load()
	p.mu.Lock()
	may := p.mayAllocateLocked()
	p.mu.Unlock()
	if !may {
		return false
	}
	file, err := p.plain.OpenReadWrite(p.path(f.number), vfs.WriteCategoryUnspecified)
	if err == nil {
		if err = p.allocate(file, old, size); err != nil {
			_ = truncate(file, old) // a failed fallocate may leave some blocks allocated
		}
		err = errors.Join(err, file.Close())
	}
	if err != nil {
		p.backOff(err)
		return false
	}
	f.size.Store(size)
	return true
}

// allocate extends a payload file from one size to another. On btrfs it only leaves a hole, because btrfs frees an
// extent only as a whole: a reused file would pin all of the allocated range beside the blocks that replace it.
func (p *payloads) allocate(f vfs.File, from, to int64) error {
	defer p.spent(to - from)
	var on unix.Statfs_t
	if f.Fd() != vfs.InvalidFd && withFd(f, func(fd int) error { return unix.Fstatfs(fd, &on) }) == nil && uint32(on.Type) == unix.BTRFS_SUPER_MAGIC {
		return truncate(f, to)
	}
	if err := allocate(f, from, to); !errors.Is(err, unix.EOPNOTSUPP) {
		return err
	}
	return nil // the file system cannot preallocate, so the file grows as it is written
}

// backOff suspends allocations after one has failed.
func (p *payloads) backOff(err error) {
	p.log.Warn("no space for payload files can be allocated; large writes cost more until it can", "dir", p.dir, "err", err)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.retry = time.Now().Add(payloadRetry)
}

// truncate sets a file's size. It does nothing to a file in memory, for which vfs has no such call.
func truncate(f vfs.File, size int64) error {
	if f.Fd() != vfs.InvalidFd {
		return withFd(f, func(fd int) error { return unix.Ftruncate(fd, size) })
	}
	return nil
}

// used returns the end of the file's last record, in bytes.
func (f *payloadFile) used() int64 { return int64(f.blocks) * payloadBlock }

// cutTail frees the space after the file's last record. A failure costs only that space.
func (f *payloadFile) cutTail() {
	if f.size.Load() <= f.used() {
		return
	}
	file, err := f.all.plain.OpenReadWrite(f.all.path(f.number), vfs.WriteCategoryUnspecified)
	if err != nil {
		return
	}
	if truncate(file, f.used()) == nil {
		f.size.Store(f.used())
	}
	_ = file.Close() // nothing was written
}

// shrinkPayloads frees the space that the payload files do not need. If short is set, because the disk is nearly full,
// it shrinks the files of busy logs too.
func (j *Journal) shrinkPayloads(short bool) {
	if j.Err() != nil {
		return
	}
	busy := false
	for _, l := range j.openLogs() {
		busy = l.shrinkFiles(short) || busy
	}
	j.recycle()
	if busy {
		j.payloads.busyAt = time.Now()
	} else if short || time.Since(j.payloads.busyAt) >= spareLife {
		j.payloads.drop()
	}
}

// shrinkFiles frees unused space in the log's payload files. If the log is busy, it leaves that space alone and returns
// true.
func (l *Log) shrinkFiles(short bool) (busy bool) {
	if !l.write.TryLock() {
		return true // the writer may be waiting for disk space, so the janitor must not wait for the writer
	}
	defer l.write.Unlock()
	// Catch up if a full disk or a crash kept Trim from freeing packed records.
	if l.hasTrimmedPacks() && !l.removed.Load() && l.j.space.canFree() {
		_ = l.deleteTrimmed() // an error fails the journal
	}
	g := &l.large
	least := l.j.payloads.busyBytes()
	recent := g.recent
	g.recent = 0
	if recent >= least && !short {
		return true
	}
	g.streak = 0
	if len(g.files) == 0 {
		return false
	}
	kept := l.state.ranges(l.state.begin.Seq+1, l.last.Seq)
	if f := g.filling; f != nil {
		// Stop filling the current file only if that pays. Only a finished file can be freed, but a new file costs two
		// fsyncs, and a file per write would clutter the directory of a log that keeps its records.
		unneeded := recent == 0 && !f.within(kept)
		mostlyTrimmed := f.used() >= least && (!f.within(kept) || f.used() > 2*int64(l.offset-l.state.beginOffset))
		if short || unneeded || mostlyTrimmed {
			g.filling = nil
		}
	}
	// Write the deletions that Trim has deferred if that frees a file, because a file stays until its records are
	// deleted from pebble.
	trimmed := func(f *payloadFile) bool { return f != g.filling && !f.aside && !f.within(kept) }
	if l.bad == nil && l.deleted < l.state.begin.Seq && slices.ContainsFunc(g.files, trimmed) && l.j.space.canFree() {
		_ = l.deleteTrimmed() // an error fails the journal
	}
	l.leaveFiles()
	for _, f := range g.files { // only now, because a file that was left can be reused only at its full size
		f.cutTail()
	}
	return false
}
