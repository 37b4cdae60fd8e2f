package journal

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Log holds the records of one volume: the consecutive numbers First..Last, chained by header sums. Write, Trim,
// Replace and DropQuarantine exclude each other; everything else may run at any time from any goroutine.
type Log struct {
	j *Journal
	v record.VolumeID
	// removed is set by DropVolume. The janitor must then leave the keys alone, because a new log may use them.
	removed atomic.Bool

	// write is held during every change of the log, including the commit to pebble. It guards the fields below.
	// Changing a field that mu guards requires both locks.
	write sync.Mutex
	// deleted is the highest record number whose deletion was written to pebble. It lags behind Trim, which defers
	// small deletions. Invariant: state.segments still names every record above deleted, trimmed or not.
	deleted       record.Seq
	deletedOffset uint64
	deletedAt     uint64     // pebble's flush count at the last deletion by a trim
	exists        bool       // pebble holds a stored state for this log; false for a new log until its first Write
	dirty         bool       // the field state has changes that were not yet handed to pebble
	known         bool       // the log's stored state was intact when the log was opened
	hidden        bool       // the log's last keys are in a damaged block, so more records may follow
	unowned       []span     // set if the log's end is unknown: the keys that no quarantine holds, which a Reset deletes
	released      record.Seq // the packed records through this number were handed to the janitor to be freed
	garbage       garbage
	large         largeRecords

	mu     sync.RWMutex // guards the fields below; no I/O under it
	state  state
	last   record.Pos
	offset uint64      // the total of record bytes written to the log, through the record last
	packs  []*packFile // ascending and without gaps; the last one ends at last
	bad    *CorruptError
	damage []*CorruptError
	// cutDone is closed once these fields show the latest Cut or Reset, or once that has failed. It is nil before the first.
	cutDone chan struct{}
}

// beginChange takes l.write, and keeps the database open until endChange.
func (l *Log) beginChange() error {
	if err := l.j.users.enter(); err != nil {
		return fmt.Errorf("change journal of volume %s: %w", l.v, l.j.usable())
	}
	l.write.Lock()
	return nil
}

func (l *Log) endChange() {
	l.write.Unlock()
	l.j.janitor.noteUse()
	l.j.users.leave()
}

// Volume returns the id of the log's volume.
func (l *Log) Volume() record.VolumeID { return l.v }

// First returns the number of the oldest record in the log, or Last().Seq+1 if the log is empty.
func (l *Log) First() record.Seq {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.state.begin.Seq + 1
}

// Begin returns the position just before the log's first record. That is the position of the last trimmed record or of
// a Reset, or zero.
func (l *Log) Begin() record.Pos {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.state.begin
}

// Last returns the position of the last record written, durable or not. It returns Begin if the log is empty.
func (l *Log) Last() record.Pos {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.last
}

// Bytes is the size of the kept records, headers included, in bytes.
func (l *Log) Bytes() int64 {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return int64(l.offset - l.state.beginOffset)
}

// Damage lists records that were found damaged when the log was opened, at most
// 100. Each can be fetched from a peer and given to Replace.
func (l *Log) Damage() []*CorruptError {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return append([]*CorruptError(nil), l.damage...)
}

// broken returns a *CorruptError if the log's end is unknown, and otherwise nil.
func (l *Log) broken() error {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if l.bad != nil {
		return l.bad
	}
	return nil
}

// Meta returns the value of a key written by a MetaOp, in a new slice.
func (l *Log) Meta(key string) (value []byte, ok bool, err error) {
	value, err = l.j.value(nameKey(keyMeta, l.v, key))
	if errors.Is(err, pebble.ErrNotFound) {
		return nil, false, nil
	}
	if err != nil {
		return nil, false, fmt.Errorf("read meta %q of volume %s: %w", key, l.v, err)
	}
	return value, true, nil
}

// MetaAll returns all meta values of the volume.
func (l *Log) MetaAll() (map[string][]byte, error) {
	out := map[string][]byte{}
	err := l.j.scan(volumeKey(keyMeta, l.v), func(k, v []byte) error {
		out[string(k[volumeKeyLen:])] = append([]byte{}, v...)
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("read meta of volume %s: %w", l.v, err)
	}
	return out, nil
}
