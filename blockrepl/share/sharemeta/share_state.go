package sharemeta

import (
	"cmp"
	"errors"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/journal/record"
)

// ShareState is the entry with the bytes that a share's gateway leaves to the next one, such as iSCSI's persistent
// reservations. Only the volume's master writes it; see package arbiter. A snapshot or a clone does not contain it, and
// a rollback does not change it.
type ShareState struct {
	Volume record.VolumeID `json:"volume"`
	// Epoch is that of the master that has written the entry. Together with Number it is the entry's version.
	Epoch  record.Epoch `json:"epoch"`
	Number uint64       `json:"number"`
	// Created is the ShareDefinition.Created of the share that the bytes belong to. A later share of the volume begins
	// without them.
	Created time.Time `json:"created,omitzero"`
	// Token identifies the gateway's tenure, and Call counts its requests.
	Token uint64 `json:"token"`
	Call  uint64 `json:"call"`
	Data  []byte `json:"data,omitempty"`
}

func init() {
	directory.Define(directory.Kind[ShareState]{
		Name:      "share_state",
		Key:       func(s *ShareState) directory.Key { return ShareStateKey(s.Volume) },
		Check:     (*ShareState).check,
		Large:     true,
		Merge:     func(a, b *ShareState) ShareState { return *directory.Later(a.compare(b), a, b) },
		Overtakes: func(stored, sent *ShareState) bool { return stored.compare(sent) > 0 },
		Owner:     func(s *ShareState) directory.Key { return directory.VolumeKey(s.Volume) },
		Obsolete:  func(_ *ShareState, owner directory.Entry) bool { return owner.Volume.State == directory.Gone },
	})
}

// ShareStateKey returns the key of the state of a volume's share.
func ShareStateKey(id record.VolumeID) directory.Key {
	return directory.Key("share state " + id.String())
}

// Entry returns s as an entry of the directory.
func (s ShareState) Entry() directory.Entry { return directory.EntryOf(s) }

func (s *ShareState) compare(o *ShareState) int {
	return cmp.Or(s.Epoch.Compare(o.Epoch), cmp.Compare(s.Number, o.Number))
}

func (s *ShareState) check() error {
	if s.Volume.IsZero() || s.Number == 0 {
		return errors.New("the state of a share lacks its volume or its version")
	}
	return nil
}

// StateIn returns the state of a volume's share, or the zero value.
func StateIn(t *directory.Metadata, id record.VolumeID) ShareState {
	state, _ := directory.Lookup[ShareState](t, ShareStateKey(id))
	return state
}
