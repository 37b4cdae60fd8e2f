package journal

import (
	"errors"
	"fmt"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Trim drops the records through upto, which become unreadable at once. It is durable with the next Write or
// Close; an earlier crash may bring them back, but never in part. Trimming twice does nothing. It returns
// ErrNotYet beyond the log's end.
func (l *Log) Trim(upto record.Seq) error {
	if err := l.beginChange(); err != nil {
		return err
	}
	defer l.endChange()
	if err := l.trimLocked(upto); err != nil {
		return fmt.Errorf("trim journal of volume %s up to %d: %w", l.v, upto, err)
	}
	return nil
}

func (l *Log) trimLocked(upto record.Seq) error {
	if err := l.j.writable(); err != nil {
		return err
	}
	if l.bad != nil {
		return l.bad
	}
	if upto <= l.state.begin.Seq {
		return nil
	}
	if upto > l.last.Seq {
		return fmt.Errorf("the log ends at %d: %w", l.last.Seq, ErrNotYet)
	}
	begin, offset, err := l.trimTarget(upto)
	if err != nil {
		return err
	}
	l.mu.Lock()
	l.state.begin = begin
	l.state.beginOffset = offset
	l.mu.Unlock()
	l.dirty = true
	l.j.janitor.noteTables()
	due := offset-l.deletedOffset >= trimBytes || l.j.janitor.flushes.Load() >= l.deletedAt+leftoversMax || l.hasTrimmedPacks()
	if due && l.j.space.canFree() {
		return l.deleteTrimmed()
	}
	return nil
}

// trimTarget returns the position and log offset through which Trim(upto) trims: normally those of record upto. If upto
// is in a packed file with a damaged index, it returns those of the record before that file, so that at least the
// earlier files are freed.
func (l *Log) trimTarget(upto record.Seq) (record.Pos, uint64, error) {
	pos, offset, err := l.positionOrNext(upto)
	if !errors.Is(err, errPayload) {
		return pos, offset, err
	}
	if f := l.packOf(l.state.segmentOf(upto), upto); f != nil && f.before.Seq > l.state.begin.Seq {
		return f.before, f.beforeOffset, nil
	}
	return pos, offset, err
}

// deleteTrimmed writes the log's new begin position, and the deletion of the trimmed records, in one unsynced batch.
// The sooner the deletion joins the records in the memtable, the fewer of them reach a table. Records that are already
// in tables are left to the janitor, because a tombstone would only delay its Excise.
func (l *Log) deleteTrimmed() error {
	drop := spans(l.v, l.state.ranges(l.deleted+1, min(l.state.begin.Seq, l.lastUnpacked())))
	size := l.state.beginOffset - l.deletedOffset
	s := step{l: l, state: l.state, drop: drop, dropBytes: size, dirty: true}
	inTables := l.j.onDisk(drop)
	flushed := inTables >= size/10*9
	if flushed {
		s.drop = nil
	}
	s.state.dropBelow(s.state.begin.Seq)
	gone := l.packs[:l.packsThrough(l.state.begin.Seq)]
	s.state.packed = len(gone) < len(l.packs)
	pb := dbOf(l.j).NewBatch()
	if err := errors.Join(s.putHead(pb), deletePackEntries(pb, l.v, gone)); err != nil {
		return err
	}
	if _, err := commitBatch(l.j, pb, false); err != nil {
		return err
	}
	l.mu.Lock()
	l.state = s.state
	l.releaseTrimmedLocked()
	l.mu.Unlock()
	l.dropped(drop, size, !flushed)
	// The size of large records says nothing about the memtable, because their payloads are in payload files.
	if !flushed && len(l.large.files) == 0 && flushPays(l.j.files.logged.Load(), int64(size-inTables), int64(l.j.o.MemTableBytes)) {
		l.j.janitor.askForFlush()
	}
	l.deletedAt = l.j.janitor.flushes.Load()
	l.deleted = l.state.begin.Seq
	l.deletedOffset = l.state.beginOffset
	l.dirty = false
	l.exists = true
	l.leaveFiles()
	return nil
}

// flushPays reports whether the memtable should be flushed now, because a trim has just deleted records from it and it
// would fill up before the next trim. A flush now drops the deleted records and finds few others. A flush of the full
// memtable would copy all records that came after this trim to a table, only for the next trim to delete them there.
//
// logged is the size of the WAL files, and deleted that of the deleted records. All sizes are in bytes.
func flushPays(logged, deleted, memTable int64) bool {
	atNextTrim := logged + deleted + deleted/8 // with a margin, because the next trim may come a little later
	return deleted >= memTable/flushDivisor && mayFlushEarly(logged, memTable) && atNextTrim > memTable
}

// mayFlushEarly reports whether the memtable is at least half full, and the only one: WAL files beyond its size mean
// that a flush is under way.
func mayFlushEarly(logged, memTable int64) bool { return logged >= memTable/2 && logged < memTable }

// persistState writes the log's state to pebble if it has unwritten changes, as after a small Trim, and deletes the
// trimmed records.
func (l *Log) persistState() error {
	l.write.Lock()
	defer l.write.Unlock()
	if !l.dirty && !l.hasTrimmedPacks() || l.bad != nil {
		return nil
	}
	return l.deleteTrimmed()
}

// BytesThrough returns the bytes that Trim(seq) would free.
func (l *Log) BytesThrough(seq record.Seq) (int64, error) {
	_, offset, err := l.positionOrNext(seq)
	l.mu.RLock()
	defer l.mu.RUnlock()
	return max(0, int64(offset)-int64(l.state.beginOffset)), err
}

// TrimPoint returns the highest number that can be trimmed while at least keep bytes remain, or First()-1 if
// there is none.
func (l *Log) TrimPoint(keep int64) (record.Seq, error) {
	l.mu.RLock()
	lo := l.state.begin.Seq
	hi := l.last.Seq
	end := l.offset
	all := int64(l.offset - l.state.beginOffset)
	l.mu.RUnlock()
	if all <= keep {
		return lo, nil
	}
	// Offsets grow with numbers, so bisect for the highest number with end-offset >= keep.
	for lo < hi {
		mid := lo + (hi-lo+1)/2
		_, offset, err := l.positionOrNext(mid)
		if err != nil && mid < l.First() {
			lo = mid // record mid was trimmed meanwhile
			continue
		}
		if err != nil {
			return 0, fmt.Errorf("find what may be trimmed of journal of volume %s: %w", l.v, err)
		}
		if int64(end-offset) >= keep {
			lo = mid
		} else {
			hi = mid - 1
		}
	}
	return lo, nil
}
