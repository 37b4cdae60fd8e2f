package directory

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
)

// RestoreSlots bounds the restore jobs that the table holds. Entries are never deleted, so a new job takes the slot of
// one that has ended, and overwrites its rows. Each claim that Kubernetes restores by itself is a job.
const RestoreSlots = 256

// Restore is one row of a restore job. Row 0 is the order, and each further row is a volume. Servers of 0.4.0 cannot
// read these entries, and package dirsync keeps them from those servers.
type Restore struct {
	Slot int `json:"slot"`
	Row  int `json:"row"`
	// Run counts the jobs that the slot has had, and Job is the id of the present one.
	Run uint64 `json:"run"`
	Job string `json:"job"`
	// Ended is set in the order only. No later change of the same job can undo it.
	Ended bool `json:"ended,omitempty"`
	// Takeovers counts the servers that have taken the job over, and Version the changes that the last one has made.
	Takeovers uint64 `json:"turn,omitempty"`
	Version   uint64 `json:"version,omitempty"`
	// Body belongs to package restorejob.
	Body json.RawMessage `json:"body"`
}

// RestoreKey returns the key of a row.
func RestoreKey(slot, row int) Key { return Key(fmt.Sprintf("restore %d %d", slot, row)) }

// Entry wraps r.
func (r Restore) Entry() Entry { return Entry{Restore: &r} }

func (r *Restore) compare(o *Restore) int {
	return cmp.Or(cmp.Compare(r.Run, o.Run), cmp.Compare(r.Job, o.Job), compareFlags(r.Ended, o.Ended),
		cmp.Compare(r.Takeovers, o.Takeovers), cmp.Compare(r.Version, o.Version), compareEncoded(r, o))
}

func (r *Restore) check() error {
	switch {
	case r.Slot < 0 || r.Slot >= RestoreSlots || r.Row < 0:
		return errors.New("its slot or row is out of range")
	case r.Job == "" || !json.Valid(r.Body):
		return errors.New("it lacks its job or its body")
	}
	return nil
}

// Restore returns a row of the restore job in a slot.
func (t *Metadata) Restore(slot, row int) (Restore, bool) {
	if e, ok := t.Get(RestoreKey(slot, row)); ok {
		return *e.Restore, true
	}
	return Restore{}, false
}
