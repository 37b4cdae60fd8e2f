package writers

import (
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// RollbackIdentity is the identity under which a master writes the old content of a rollback.
const RollbackIdentity = "rollback"

// recentMax bounds the entries of Recent. A Precondition from before the oldest entry counts as outdated.
const recentMax = 1024

// Precondition is the state on which a command made its checks. The command's record carries it, and the master refuses
// the record if that state has changed. The start or the end of a rollback outdates every Precondition.
type Precondition struct {
	Epoch record.Epoch `json:"epoch"`
	AsOf  record.Seq   `json:"as_of"` // the checks saw every record through this number
	// Snapshot, if set, is a snapshot name that must be unchanged since AsOf: it must still name the same snapshot, or
	// still be free.
	Snapshot string `json:"bookmark,omitempty"`
	// Unused demands that no client has attached after record AsOf.
	Unused bool `json:"unused,omitempty"`
}

// For returns a copy of b that also requires the named snapshot to be unchanged.
func (b Precondition) For(snapshot string) *Precondition {
	b.Snapshot = snapshot
	return &b
}

// Recent lists the records that have changed snapshots under the current master, so that the master can check a
// Precondition. Its zero value is empty.
type Recent struct {
	list  []recentSnapshot // ascending
	floor record.Seq       // every Precondition whose AsOf is below this record number is outdated
}

type recentSnapshot struct {
	seq  record.Seq
	name string
}

// Add notes that record seq makes the snapshot change b. running is the rollback in progress before that record, or
// nil.
func (r *Recent) Add(seq record.Seq, b *Command, running *Rollback) {
	if b.Break != "" || b.ShareState != nil || b.Bars != nil && b.Name == "" { // it changes no snapshot
		return
	}
	if b.RollbackTo != 0 || running != nil && running.Name == b.Name {
		r.list = nil
		r.floor = seq
		return
	}
	if len(r.list) == recentMax {
		r.floor = r.list[0].seq
		r.list = r.list[1:]
	}
	r.list = append(r.list, recentSnapshot{seq, b.Name + b.Existing}) // only one of Name and Existing is set
}

// Outdates reports whether a snapshot record has changed what b relies on.
func (r *Recent) Outdates(b *Precondition) bool {
	return b.AsOf < r.floor || slices.ContainsFunc(r.list, func(c recentSnapshot) bool { return c.seq > b.AsOf && c.name == b.Snapshot })
}

// AttachedAfter returns a client that has attached after number seq, even if it has left again, or "".
func (t *ClientMap) AttachedAfter(seq record.Seq) string {
	for _, e := range t.Entries {
		if e.Gen > seq && (e.Identity != RollbackIdentity || t.Rollback == nil) {
			return e.Identity
		}
	}
	return ""
}
