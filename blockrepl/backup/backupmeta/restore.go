package backupmeta

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/order"
)

// RestoreSlots bounds the restore jobs that the directory holds. A new job takes the slot of a job that has ended,
// whose rows are then deleted. Each PersistentVolumeClaim that Kubernetes restores by itself is a job.
const RestoreSlots = 256

// Restore is one row of a restore job. Row 0 is the job's spec, and each further row is a volume.
type Restore struct {
	Slot int `json:"slot"`
	Row  int `json:"row"`
	// Run counts the jobs that the slot has had, and Job is the id of the present one.
	Run uint64 `json:"run"`
	Job string `json:"job"`
	// Ended says that the job has ended. It is set only in row 0, and no later change of the same job can undo it.
	Ended bool `json:"ended,omitempty"`
	// Takeovers counts the servers that have taken the job over. Version counts the changes that the last of those
	// servers has made.
	Takeovers uint64 `json:"turn,omitempty"`
	Version   uint64 `json:"version,omitempty"`
	// Body is the row's content, which only package restorejob interprets.
	Body json.RawMessage `json:"body"`
}

func init() {
	directory.Define(directory.Kind[Restore]{
		Name:      "restore",
		Key:       func(r *Restore) directory.Key { return RestoreKey(r.Slot, r.Row) },
		Check:     (*Restore).check,
		Merge:     func(a, b *Restore) Restore { return *directory.Later(a.compare(b), a, b) },
		Overtakes: func(stored, sent *Restore) bool { return stored.compare(sent) > 0 },
		Owner:     func(r *Restore) directory.Key { return RestoreKey(r.Slot, 0) },
		Obsolete:  func(r *Restore, spec directory.Entry) bool { return r.Run < directory.As[Restore](spec).Run },
	})
}

// RestoreKey returns the key of a row.
func RestoreKey(slot, row int) directory.Key {
	return directory.Key(fmt.Sprintf("restore %d %d", slot, row))
}

// Entry returns r as an entry of the directory.
func (r Restore) Entry() directory.Entry { return directory.EntryOf(r) }

func (r *Restore) compare(o *Restore) int {
	return cmp.Or(cmp.Compare(r.Run, o.Run), cmp.Compare(r.Job, o.Job), order.Flags(r.Ended, o.Ended),
		cmp.Compare(r.Takeovers, o.Takeovers), cmp.Compare(r.Version, o.Version), directory.CompareEncoded(r, o))
}

func (r *Restore) check() error {
	switch {
	case r.Slot < 0 || r.Slot >= RestoreSlots || r.Row < 0:
		return errors.New("the slot or row of a restore job's entry is out of range")
	case r.Job == "" || !json.Valid(r.Body):
		return errors.New("a restore job's entry lacks its job or its body")
	}
	return nil
}

// RestoreIn returns a row of the restore job in a slot.
func RestoreIn(t *directory.Metadata, slot, row int) (Restore, bool) {
	return directory.Lookup[Restore](t, RestoreKey(slot, row))
}
