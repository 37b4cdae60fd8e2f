package changes

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"iter"
	"path/filepath"
	"sort"

	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/blockrepl/store/logfile"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a full log, a merge, or another copy. Does: writes a run (a sorted file of entries), and reads a run from
// any offset of the volume on.

const (
	runBytes = 32 // size of a run's description in the log
	pageHead = 6
)

// run describes a file of entries that ascend and do not overlap. The file never changes.
type run struct {
	number uint64
	salt   uint64 // distinguishes it from an earlier run with the same file number
	pages  int64
	newest record.Seq
}

func (x run) name() string { return fmt.Sprintf("%d.run", x.number) }

func packRuns(runs []run) (b []byte) {
	for _, x := range runs {
		for _, n := range []uint64{x.number, x.salt, uint64(x.pages), uint64(x.newest)} {
			b = le.AppendUint64(b, n)
		}
	}
	return b
}

func unpackRuns(b []byte) (runs []run, err error) {
	for ; len(b) >= runBytes; b = b[runBytes:] {
		runs = append(runs, run{le.Uint64(b), le.Uint64(b[8:]), int64(le.Uint64(b[16:])), record.Seq(le.Uint64(b[24:]))})
	}
	if len(b) > 0 {
		return nil, errors.New("the list of runs (sorted files) in the record of changed blocks is malformed")
	}
	return runs, nil
}

// pageSum returns the checksum of the run's page with that index.
func (x run) pageSum(id record.VolumeID, index int64, page []byte) uint32 {
	place := le.AppendUint64(le.AppendUint64(le.AppendUint64(id[:], x.number), x.salt), uint64(index))
	return crc32.Update(crc32.Checksum(place, castagnoli), castagnoli, page[4:])
}

// nextRunLocked returns a new, empty run with the next file number.
func (r *Record) nextRunLocked() run {
	r.lastRun++
	r.mu.Lock()
	defer r.mu.Unlock()
	return run{number: r.lastRun, salt: uint64(r.through)}
}

// runWriter fills the pages of a run.
type runWriter struct {
	run
	id     record.VolumeID
	file   logfile.File
	full   []byte // finished pages that are not written yet
	page   []byte // the encoded entries of the unfinished page
	before Entry  // the last entry in page, from which the next is delta-encoded
}

// writeRun durably writes entries to the file of run x. It returns x with pages and newest filled in. gate paces the
// writes, and may be nil.
func (r *Record) writeRun(ctx context.Context, x run, entries iter.Seq2[Entry, error], gate *pacer.Gate) (_ run, err error) {
	files, path := r.store().files, filepath.Join(r.dir(), x.name())
	w := &runWriter{run: x, id: r.o.ID()}
	if w.file, err = files.Create(path); err != nil {
		return x, err
	}
	defer func() {
		if err = errors.Join(err, w.file.Close()); err != nil {
			_ = files.Remove(path) // if this fails, the next rewrite of the log removes the file
		}
	}()
	for e, err := range entries {
		if err == nil && len(w.full) >= writePages*pageBytes {
			err = errors.Join(ctx.Err(), r.store().checkFree(freeSpaceMargin(w.pages*pageBytes)))
			if err == nil {
				err = gate.Do(ctx, int64(len(w.full)), w.flush)
			}
		}
		if err != nil {
			return x, err
		}
		w.add(e)
	}
	w.endPage()
	if err := w.flush(); err != nil {
		return x, err
	}
	if err := w.file.Sync(); err != nil {
		return x, err
	}
	return w.run, files.SyncDir(r.dir())
}

func (w *runWriter) add(e Entry) {
	if len(w.page) > pageBytes-pageHead-entryBytesMax {
		w.endPage()
	}
	w.page = appendEntry(w.page, w.before, e)
	w.before = e
	w.newest = max(w.newest, e.Seq)
}

func (w *runWriter) endPage() {
	if len(w.page) == 0 {
		return
	}
	w.full = append(w.full, make([]byte, pageBytes)...)
	page := w.full[len(w.full)-pageBytes:]
	le.PutUint16(page[4:], uint16(len(w.page)))
	copy(page[pageHead:], w.page)
	le.PutUint32(page, w.pageSum(w.id, w.pages, page))
	w.pages++
	w.page = w.page[:0]
	w.before = Entry{}
}

func (w *runWriter) flush() error {
	_, err := w.file.WriteAt(w.full, w.pages*pageBytes-int64(len(w.full)))
	w.full = w.full[:0]
	if err == nil && w.pages%syncPages == 0 {
		err = w.file.Sync()
	}
	return err
}

// openRun is a run whose file is open, so that it can be read even after a merge has removed the file.
type openRun struct {
	run
	id   record.VolumeID
	file logfile.File
}

// read decodes n pages of the run, starting at page first, and appends their entries to list.
func (x *openRun) read(list []Entry, first, n int64) ([]Entry, error) {
	b := make([]byte, n*pageBytes)
	if got, err := x.file.ReadAt(b, first*pageBytes); got < len(b) {
		return nil, fmt.Errorf("%s is %w: read page %d: %w", x.name(), errDamaged, first, err)
	}
	for i := range n {
		page := b[i*pageBytes:][:pageBytes]
		err := errors.New("its checksum does not match")
		if length := int(le.Uint16(page[4:])); le.Uint32(page) == x.pageSum(x.id, first+i, page) && length > 0 && length <= pageBytes-pageHead {
			list, err = Unpack(list, page[pageHead:][:length])
		}
		if err != nil {
			return nil, fmt.Errorf("%s is %w in page %d: %w", x.name(), errDamaged, first+i, err)
		}
	}
	return list, nil
}

// pageOf returns the index of the first page with an entry that ends after volume offset off. If a page cannot be read,
// it sets *failed.
func (x *openRun) pageOf(off int64, failed *error) int64 {
	if off == 0 {
		return 0
	}
	return int64(sort.Search(int(x.pages), func(i int) bool {
		list, err := x.read(nil, int64(i), 1)
		if err != nil {
			*failed = err
			return true
		}
		return list[len(list)-1].Hi > off
	}))
}

// stream returns the run's entries that are newer than record since and overlap the extent within. If a page cannot be
// read, the stream sets *failed and ends.
func (x *openRun) stream(since record.Seq, within record.Extent, failed *error) stream {
	page := x.pageOf(within.Lo, failed)
	var list, rest []Entry
	return func() Entry {
		for *failed == nil {
			if len(rest) == 0 && page < x.pages {
				n := min(readPages, x.pages-page)
				list, *failed = x.read(list[:0], page, n)
				rest = list
				page += n
			}
			if len(rest) == 0 || rest[0].Lo >= within.Hi {
				break
			}
			e := rest[0]
			rest = rest[1:]
			if e.Seq > since && e.Hi > within.Lo {
				return e
			}
		}
		return Entry{}
	}
}

// entriesOf turns a stream into a Go iterator. Once *failed is set, the iterator yields that error and ends, because
// the stream then lacks entries.
func entriesOf(next stream, failed *error) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		for {
			e := next()
			if *failed != nil {
				yield(Entry{}, *failed)
				return
			}
			if e.Len() == 0 || !yield(e, nil) {
				return
			}
		}
	}
}
