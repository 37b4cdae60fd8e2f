package datadir

import (
	"cmp"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: package stores, for a copy whose logs lie on a disk. Does: encodes the metadata values that tie such a
// copy to its data directory, in the format of persist.go. Goes to: the journals of the data directory and of the disk.

const (
	keyHome  = "home"  // in the data directory's journal: a Home
	keyOwner = "owner" // in a disk's journal: the incarnation of the data directory that has written the log last

	// KeyTransit is the key of a Transit, in both logs of a move.
	KeyTransit = "transit"
)

// Home names the store that has a copy's logs. Vote and Last were durable in that store when the Home was written.
type Home struct {
	Store string // the id of the store's disk
	Vote  Vote
	Last  record.Pos // the end of the copy's log
}

// Vote identifies the part of a saved state that other servers rely on even if this server has no data.
type Vote struct {
	Promised, Following, Vow record.Epoch
	// Epoch and Roster are the version of the accepted roster.
	Epoch  record.Epoch
	Roster uint64
	Life   uint64
	Lease  int64 // nanoseconds

	Distrusted, Resyncing, AwaitsResync bool
}

// VoteOf returns the Vote of a saved state.
func VoteOf(h *saved.Hard) Vote {
	return Vote{
		Promised: h.Promised, Following: h.Following, Vow: h.Vow, Epoch: h.State.Epoch, Roster: h.State.Number, Life: h.Life, Lease: int64(h.Lease),
		Distrusted: h.DistrustReason != "", Resyncing: h.Resync != nil, AwaitsResync: h.Resync != nil && h.Resync.Base == 0,
	}
}

// LoadHome reads the Home from a log of the data directory's journal. It returns false if the copy lies in the data
// directory.
func LoadHome(l *journal.Log) (h Home, ok bool, err error) {
	ok, err = loadMeta(l, keyHome, &h)
	return h, ok, err
}

// HomeOp returns the journal operation that stores h, or deletes the Home if h is nil.
func HomeOp(h *Home) journal.MetaOp {
	if h == nil {
		return journal.MetaOp{Key: keyHome}
	}
	return journal.MetaOp{Key: keyHome, Value: encodeMeta(keyHome, h)}
}

// LoadOwner returns the data directory that a log on a disk belongs to, or zero if the log is incomplete.
func LoadOwner(l *journal.Log) (owner record.Incarnation, err error) {
	_, err = loadMeta(l, keyOwner, &owner)
	return owner, err
}

// OwnerOp returns the journal operation that gives a log to a data directory.
func OwnerOp(owner record.Incarnation) journal.MetaOp {
	return journal.MetaOp{Key: keyOwner, Value: encodeMeta(keyOwner, owner)}
}

// Transit names the stores between which a log is being moved, by their ids. Such a log may have been abandoned.
type Transit struct{ From, To string }

// LoadTransit reads a log's Transit. It returns false if there is none.
func LoadTransit(l *journal.Log) (t Transit, ok bool, err error) {
	ok, err = loadMeta(l, KeyTransit, &t)
	return t, ok, err
}

// TransitOp returns the journal operation that stores t, or deletes the Transit if t is nil.
func TransitOp(t *Transit) journal.MetaOp {
	if t == nil {
		return journal.MetaOp{Key: KeyTransit}
	}
	return journal.MetaOp{Key: KeyTransit, Value: encodeMeta(KeyTransit, t)}
}

// LoadState reads the fields Hard, ClientMap and Memory of a volume's startup state. It reads no record.
func LoadState(l *journal.Log) (s saved.Start, err error) {
	_, hardErr := loadMeta(l, keyHard, &s.Hard)
	_, mapErr := loadMeta(l, keyClientMap, &s.ClientMap)
	_, memoryErr := loadMeta(l, keyMemory, &s.Memory)
	return s, cmp.Or(hardErr, mapErr, memoryErr)
}

// StateOps returns the journal operations that store what LoadState reads.
func StateOps(s *saved.Start) []journal.MetaOp {
	return MetaOps(&saved.Store{Hard: &s.Hard, ClientMap: &s.ClientMap, Memory: s.Memory})
}
