package archive

import (
	"cmp"
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/order"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the description of a clone that nobody has written to. Does: names the state of its origin that the
// clone shares. Goes to: restore/clones.go and retention/clones.go.
//
// Such a clone has no manifest, records or base (full backup). So a program that does not know of SameAs finds a volume
// without a base, and never takes the clone for empty.

// SharedState identifies the archived state of a clone's origin.
type SharedState struct {
	Volume record.VolumeID `json:"volume"`
	Number record.Seq      `json:"number"`
	Sum    uint64          `json:"sum,omitempty"` // of that record; zero if only a snapshot's base had the state
	Taken  int64           `json:"taken"`         // the time of the snapshot, in Unix nanoseconds
}

// Snapshot returns the snapshot that s names.
func (s SharedState) Snapshot() Snapshot {
	return Snapshot{Name: fmt.Sprintf("%.8s@%d", s.Volume, s.Number), Number: s.Number, Time: time.Unix(0, s.Taken)}
}

// SameAs says that some states of a clone equal an archived state of its origin, followed by zeroes. It is immutable.
type SameAs struct {
	Origin SharedState `json:"origin"`
	// The clone was found unchanged from its own record First to its record Last, and from Since to Until.
	First record.Seq `json:"first"`
	Last  record.Seq `json:"last"`
	Since time.Time  `json:"since"`
	Until time.Time  `json:"until"`
	// EpochSum is the checksum of the first record of the epoch of Last, because a cluster may go back and reuse numbers.
	EpochSum uint64 `json:"epoch_sum"`
	// Ended is when the clone began to get backups of its own. While it is zero, no later change is known.
	Ended time.Time `json:"ended,omitzero"`
	// Wrong is set if a comparison has found that the origin's backup differs from the clone, or the clone has abandoned
	// some of these records.
	Wrong bool `json:"wrong,omitempty"`
}

// Lasts reports whether the clone still has no backups but its origin's. s may be nil.
func (s *SameAs) Lasts() bool { return s != nil && s.Ended.IsZero() }

// Covers reports whether the origin's backup restores the clone's state after that record. s may be nil.
func (s *SameAs) Covers(number record.Seq) bool {
	return s != nil && !s.Wrong && s.First <= number && number <= s.Last
}

// With returns the stored s with a server's own knowledge added, or s itself if that is not worth storing. Either may
// be nil. An end is final, so the servers of a clone never undo each other's changes.
func (s *SameAs) With(own *SameAs) *SameAs {
	if s == nil || own == nil {
		return cmp.Or(s, own)
	}
	next := *s
	next.Ended = cmp.Or(s.Ended, own.Ended)
	next.Wrong = s.Wrong || own.Wrong
	if own.First <= s.Last && (own.Last > s.Last || !own.Lasts()) {
		next.Until = order.Later(own.Until, s.Until)
		if own.Last > s.Last {
			next.Last = own.Last
			next.EpochSum = own.EpochSum
		}
	}
	if next == *s {
		return s
	}
	return &next
}

// Sibling returns the archive of another volume in the same store.
func (a *Archive) Sibling(id record.VolumeID) *Archive {
	return &Archive{Store: a.Store, Key: a.Key, Volume: id, Gate: a.Gate}
}
