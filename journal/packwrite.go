package journal

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: Write, with Batch.Pack or for a log that has packed files. Does: appends the records to the log's last
// packed file, and syncs that file. Goes to: step.commit, which writes the file's entry.
//
// The file is synced before pebble gets the entry, so an entry never names bytes that a crash can lose. Opening a log
// therefore reads no record, and a file that is shorter than its entry is known to be damaged, not torn.
//
// A file is open only during one append or read, because a server may have thousands of such logs.

// packChange describes how one Batch changes the list of a log's packed files.
type packChange struct {
	kept  int         // how many of the log's first files stay unchanged
	files []*packFile // the files that follow the kept ones; the first may be a new version of an existing file
}

// changePacks returns the step's change to the list of packed files. The first call creates a change that keeps all
// files.
func (s *step) changePacks() *packChange {
	if s.packs == nil {
		s.packs = &packChange{kept: len(s.l.packs)}
	}
	return s.packs
}

// hasPacks reports whether the log has packed files, counting the changes that the step has made so far.
func (s *step) hasPacks() bool {
	if s.packs == nil {
		return len(s.l.packs) > 0
	}
	return s.packs.kept+len(s.packs.files) > 0
}

// cutPacks removes the packed records above seq.
func (s *step) cutPacks(seq record.Seq) error {
	l := s.l
	if len(l.packs) == 0 {
		return nil
	}
	c := s.changePacks()
	if seq == l.state.begin.Seq { // no record is left
		c.kept = 0
		return nil
	}
	c.kept = l.packsThrough(seq)
	f := l.packs[c.kept]
	if seq <= f.before.Seq {
		return nil
	}
	kept, err := l.packedIndex(f, f.firstOf(f.groupOf(seq)), seq)
	if err != nil {
		return err
	}
	c.files = []*packFile{f.endingWith(kept)}
	return nil
}

// pack stores the records in packed files, durably. After an error the files are as before.
func (s *step) pack(recs []*record.Record, reflinkFrom io.ReaderAt) error {
	c := s.changePacks()
	p := &s.l.j.packs
	var undo []release
	for len(recs) > 0 {
		f := s.fileToFill()
		undo = append(undo, release{f.number, record.Extent{Hi: f.size()}})
		n, err := p.appendTo(f, recs, reflinkFrom)
		if err != nil {
			return s.l.j.packFailed(err, undo)
		}
		c.files = append(c.files, f)
		s.last = f.last
		s.offset = f.lastOffset
		recs = recs[n:]
	}
	s.format = max(s.format, packFormat)
	return nil
}

// fileToFill returns the packed file for the next records: a copy of the description of the log's last file if that
// file may still grow, or else the description of a new file.
func (s *step) fileToFill() *packFile {
	c := s.packs
	p := &s.l.j.packs
	if len(c.files) == 0 && c.kept > 0 && p.mayGrow(s.l.packs[c.kept-1], s.state.beginOffset) {
		c.kept--
		return s.l.packs[c.kept].clone()
	}
	return &packFile{number: p.nextNumber(), before: s.last, beforeOffset: s.offset, last: s.last, lastOffset: s.offset}
}

// mayGrow reports whether records may be appended to f, in a log that is trimmed through beginOffset.
func (p *packs) mayGrow(f *packFile, beginOffset uint64) bool {
	if f.full(p.limit) {
		return false
	}
	// Stop appending to a file that is mostly trimmed, so that it can be removed soon, because not every file system
	// can punch holes.
	trimmed := int64(beginOffset - f.beforeOffset)
	if trimmed >= p.limit/busyDivisor && trimmed > int64(f.lastOffset-beginOffset) {
		return false
	}
	info, err := p.fs.Stat(p.path(f.number))
	return err == nil && info.Size() >= f.size() // a missing or shorter file was damaged by another program
}

// appendTo appends records from recs to f until f is full, syncs the file, and returns how many records it has written.
func (p *packs) appendTo(f *packFile, recs []*record.Record, reflinkFrom io.ReaderAt) (n int, err error) {
	off := f.size()
	file, err := p.open(f.number, off == 0)
	if err != nil {
		return 0, err
	}
	w := packWriter{file: file, off: off, buf: record.Alloc(packWriteBytes)[:0]}
	defer record.Free(w.buf)
	for ; n < len(recs) && !f.full(p.limit); n++ {
		if !p.reflinkable(recs[n]) || !w.reflink(recs[n], reflinkFrom) {
			w.write(recs[n].Raw)
		}
		w.write(f.add(recs[n], p.limit))
	}
	w.flush()
	w.fillGaps()
	if w.err != nil {
		_ = file.Close() // the caller removes what was written
		return 0, w.err
	}
	err = errors.Join(file.SyncData(), file.Close())
	if err == nil && off == 0 {
		err = syncDir(p.fs, p.dir)
	}
	if err != nil {
		return 0, fmt.Errorf("%w: %w", errPackSync, err)
	}
	return n, nil
}

// open opens a packed file for writing, or creates it.
func (p *packs) open(number uint32, create bool) (file vfs.File, err error) {
	for range openTries {
		if create {
			file, err = p.fs.Create(p.path(number), vfs.WriteCategoryUnspecified)
		} else {
			file, err = p.fs.OpenReadWrite(p.path(number), vfs.WriteCategoryUnspecified)
		}
		if !lacksDescriptors(err) {
			break
		}
		time.Sleep(fullRetry)
	}
	return file, err
}

// errPackSync marks an error of a sync. That error fails the journal even if its cause is a full disk.
var errPackSync = errors.New("sync")

// packFailed handles an error from appending to a packed file. If the disk is full, it undoes the appends and returns
// ErrNoSpace. Any other error fails the journal.
func (j *Journal) packFailed(err error, undo []release) error {
	full := errors.Is(err, syscall.ENOSPC)
	if !full || errors.Is(err, errPackSync) {
		j.stop.fail(fmt.Errorf("append to a packed file: %w", err))
		return j.Err()
	}
	for _, r := range undo {
		j.packs.apply(r)
	}
	j.space.full()
	return fmt.Errorf("%w: %w", ErrNoSpace, err)
}

// packWriter buffers the writes to a packed file, because a system call for each small record would cost more CPU than
// the copy.
type packWriter struct {
	file vfs.File
	off  int64 // the position in the file at which buf will be written
	buf  []byte
	gaps []gap // left for fillGaps
	err  error // the first write error; nothing is written after it
}

func (w *packWriter) write(b []byte) {
	if len(w.buf)+len(b) > packWriteBytes {
		w.flush()
	}
	if len(b) > packWriteBytes/2 {
		w.flush()
		w.writeNow(b)
		return
	}
	w.buf = append(w.buf, b...)
}

func (w *packWriter) flush() {
	w.writeNow(w.buf)
	w.buf = w.buf[:0]
}

func (w *packWriter) writeNow(b []byte) {
	if w.err == nil && len(b) > 0 {
		_, w.err = w.file.WriteAt(b, w.off)
		w.off += int64(len(b))
	}
}

// dropped returns the log's packed files that the change c removes.
func (c *packChange) dropped(l *Log) []*packFile {
	rest := l.packs[c.kept:]
	if len(rest) > 0 && len(c.files) > 0 && rest[0].number == c.files[0].number {
		return rest[1:]
	}
	return rest
}

// put adds to the pebble batch pb the entries of the packed files that c adds or changes, and deletes those of the
// files that c removes.
func (c *packChange) put(pb *pebble.Batch, l *Log) error {
	// These are the log's first packed files, so delete any entries that the Reset or Salvage of a damaged log has
	// left.
	if len(l.packs) == 0 && len(c.files) > 0 {
		lo := volumeKey(keyPack, l.v)
		if err := pb.DeleteRange(lo, after(lo), nil); err != nil {
			return err
		}
	}
	if err := deletePackEntries(pb, l.v, c.dropped(l)); err != nil {
		return err
	}
	for _, f := range c.files {
		if err := pb.Set(packKey(l.v, f.number), f.encode(), nil); err != nil {
			return err
		}
	}
	return nil
}

func deletePackEntries(pb *pebble.Batch, v record.VolumeID, files []*packFile) error {
	for _, f := range files {
		if err := pb.Delete(packKey(v, f.number), nil); err != nil {
			return err
		}
	}
	return nil
}

// publishLocked makes a committed change visible to readers, and asks the janitor to free the files and bytes that the
// change removes. The caller holds l.write and l.mu.
func (c *packChange) publishLocked(l *Log) {
	p := &l.j.packs
	for _, f := range c.dropped(l) {
		p.release(release{number: f.number})
	}
	for _, f := range c.files {
		if f.cut {
			p.release(release{f.number, record.Extent{Hi: f.size()}})
		} else {
			p.grown(l.v, f)
		}
	}
	l.packs = append(slices.Delete(l.packs, c.kept, len(l.packs)), c.files...)
}
