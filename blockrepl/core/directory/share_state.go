package directory

import (
	"cmp"
	"errors"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// ShareState is the entry with the bytes that a share's gateway leaves to the next one, such as iSCSI's persistent
// reservations. Only the volume's master writes it; see package arbiter. A snapshot or a clone does not contain it, and
// a rollback does not change it. Servers of 0.4.0 cannot read this entry, so package dirsync does not send it to them.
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
	Define(Kind[ShareState]{
		Name:      "share_state",
		Since:     Since050,
		Key:       func(s *ShareState) Key { return ShareStateKey(s.Volume) },
		Check:     (*ShareState).check,
		Large:     true,
		Merge:     func(a, b *ShareState) ShareState { return *Later(a.compare(b), a, b) },
		Overtakes: func(stored, sent *ShareState) bool { return stored.compare(sent) > 0 },
		Owner:     func(s *ShareState) Key { return VolumeKey(s.Volume) },
		Obsolete:  func(_ *ShareState, owner Entry) bool { return owner.Volume.State == Gone },
	})
}

// ShareStateKey returns the key of the state of a volume's share.
func ShareStateKey(id record.VolumeID) Key { return Key("share state " + id.String()) }

// Entry returns s as an entry of the directory.
func (s ShareState) Entry() Entry { return EntryOf(s) }

func (s *ShareState) compare(o *ShareState) int {
	return cmp.Or(s.Epoch.Compare(o.Epoch), cmp.Compare(s.Number, o.Number))
}

func (s *ShareState) check() error {
	if s.Volume.IsZero() || s.Number == 0 {
		return errors.New("the state of a share lacks its volume or its version")
	}
	return nil
}

// ShareState returns the state of a volume's share, or the zero value.
func (t *Metadata) ShareState(id record.VolumeID) ShareState {
	state, _ := Lookup[ShareState](t, ShareStateKey(id))
	return state
}
