package journal

import (
	"context"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/blockrepl/blockrepl/journal/record"
)

// DropVolume durably removes all data of a volume. Its Log must not be used afterwards.
func (j *Journal) DropVolume(v record.VolumeID) error {
	if err := j.users.enter(); err != nil {
		return fmt.Errorf("drop volume %s: %w", v, err)
	}
	defer j.users.leave()
	defer j.janitor.noteUse()
	if err := j.writable(); err != nil {
		return fmt.Errorf("drop volume %s: %w", v, err)
	}
	j.mu.Lock()
	l := j.logs[v]
	delete(j.logs, v)
	j.mu.Unlock()
	if l != nil { // the janitor may still hold the log, and must neither free its files nor write its state again
		l.write.Lock()
		l.large = largeRecords{}
		l.removed.Store(true)
		l.write.Unlock()
		j.janitor.awaitExcise()
	}
	// Freeing records makes pebble replace its memtable, and all volumes of the journal wait for that. So do it only if
	// there is something to free. The deletion of one volume drops four logs, of which three often have no record.
	// Deleted records count too, because they stay in the memtable or in a table until they are freed.
	records := span{volumeKey(keyRecord, v), after(volumeKey(keyRecord, v))}
	hasRecordKeys := l != nil && l.garbage.everDeleted() || j.inTables(records) || !j.vacant(records)
	prefixes := []byte{keyPack, keyState, keyMeta, keyQuarantine}
	if hasRecordKeys {
		prefixes = append(prefixes, keyRecord)
	}
	b := dbOf(j).NewBatch()
	for _, prefix := range prefixes {
		lo := volumeKey(prefix, v)
		if err := b.DeleteRange(lo, after(lo), nil); err != nil {
			return fmt.Errorf("drop volume %s: %w", v, err)
		}
	}
	files := j.payloads.of(v)
	for _, f := range files {
		if err := b.Delete(fileKey(f.number), nil); err != nil {
			return fmt.Errorf("drop volume %s: %w", v, err)
		}
	}
	if err := await(commitBatch(j, b, true)); err != nil {
		return fmt.Errorf("drop volume %s: %w", v, err)
	}
	j.packs.releaseVolume(v)
	j.payloads.leave(files)
	j.recycle()
	if !hasRecordKeys {
		return nil
	}
	// Free the records now, and not later in the janitor, because the volume may be recreated under the same keys.
	if err := j.free(context.Background(), records); err != nil {
		j.o.Logger.Warn("records of a dropped volume could not be freed, and keep taking disk space", "volume", v, "err", err)
	}
	return nil
}

func (g *garbage) everDeleted() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.ever
}

// inTables reports whether a table overlaps s, even if all its keys are deleted. It also returns true if pebble cannot tell.
func (j *Journal) inTables(s span) bool {
	levels, err := dbOf(j).SSTables(pebble.WithKeyRangeFilter(s.lo, s.hi))
	return err != nil || slices.ContainsFunc(levels, func(tables []pebble.SSTableInfo) bool { return len(tables) > 0 })
}
