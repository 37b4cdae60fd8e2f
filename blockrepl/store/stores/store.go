package stores

import (
	"errors"
	"slices"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/store/apply"
	"github.com/blockrepl/blockrepl/blockrepl/store/changes"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/reclaim"
	"github.com/blockrepl/blockrepl/blockrepl/store/space"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Store is an open store. Its fields do not change. Once a disk's store is closed, all calls to its parts return an
// error, also those that wait for the disk.
type Store struct {
	ID   string // the id of its disk; "" for the data directory
	Disk string // the name of its disk
	Layout

	Journal   *journal.Journal // the copies' records and saved states
	Snapshots *journal.Journal // their old contents; the same as Journal, unless a faster disk has that
	Sums      *sums.Store
	Changes   *changes.Store
	Files     datadir.Files
	Space     *space.Store
	Reclaim   *reclaim.Reclaimer
	Stalls    *apply.StallWatch

	gate  disks.Gate
	holds holds
	// scratchGate is shut only when the disk is given up, because an open view may fail to move its files in a drain.
	scratchGate disks.Gate

	missing  atomic.Pointer[Missing]
	suspects []string // the files that the last CheckFiles has missed; owned by it
	// logFileSystem identifies the file system of LogHome, as of the last probe that has succeeded there.
	logFileSystem atomic.Uint64
}

// IsData reports whether this is the store of the data directory, which is open as long as the server runs.
func (st *Store) IsData() bool { return st.ID == "" }

// Err returns why the store was closed, or nil.
func (st *Store) Err() error { return st.gate.Err() }

// Done returns a channel that is closed with the store.
func (st *Store) Done() <-chan struct{} { return st.gate.Done() }

// Run calls f, which may hang on the store's disk. If the store is closed first, Run returns Err while f may still run.
func (st *Store) Run(f func()) error {
	if st.IsData() {
		f()
		return nil
	}
	return st.gate.Run(f)
}

// Try is like Run, but waits only for a moment.
func (st *Store) Try(f func()) error {
	if st.IsData() {
		f()
		return nil
	}
	return st.gate.Try(f)
}

// Journals returns the store's one or two journals.
func (st *Store) Journals() []*journal.Journal {
	return slices.Compact([]*journal.Journal{st.Journal, st.Snapshots})
}

// Drop durably deletes a copy's logs, checksums and record of changes, none of which may be in use. An anchor stays.
func (st *Store) Drop(id record.VolumeID) error {
	if err := st.dropLogs(id); err != nil {
		return err
	}
	return errors.Join(st.Sums.Remove(id), st.Changes.Remove(id), st.RemoveStamp(id))
}

// dropLogs deletes the volume's own log last, because the others are found through it.
func (st *Store) dropLogs(id record.VolumeID) error {
	for _, old := range snapshotLogs(id) {
		if err := dropLog(st.Snapshots, old); err != nil {
			return err
		}
	}
	if !st.IsData() {
		return dropLog(st.Journal, id)
	}
	anchor, _, err := homeIn(st.Journal, id)
	switch {
	case err != nil:
		return err
	case anchor == nil:
		return dropLog(st.Journal, id)
	case anchor.Last().Seq == 0:
		return nil
	}
	return anchor.Clear()
}

func snapshotLogs(id record.VolumeID) []record.VolumeID {
	return []record.VolumeID{datadir.SnapshotLogID(id), datadir.FetchedID(id)}
}

// dropLog spares the fsync if there is no such log.
func dropLog(j *journal.Journal, id record.VolumeID) error {
	if has, err := j.Has(id); err == nil && !has {
		return nil
	}
	return j.DropVolume(id)
}

// write stores a change of state durably.
func write(log *journal.Log, b journal.Batch) error {
	b.Urgent = true
	p, err := log.Write(b)
	if err != nil {
		return err
	}
	return p.Wait()
}

// abandon closes a disk's store without waiting for the disk.
func (st *Store) abandon(why error) {
	st.gate.Shut(why)
	for _, j := range st.Journals() {
		j.Abandon(why)
	}
}

// awaitRelease waits until the journals have closed all their files, and returns false if cancel is closed first.
func (st *Store) awaitRelease(cancel <-chan struct{}) bool {
	for _, j := range st.Journals() {
		select {
		case <-j.Released():
		case <-cancel:
			return false
		}
	}
	return true
}
