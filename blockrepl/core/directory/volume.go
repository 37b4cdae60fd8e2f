package directory

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Volume is a volume's entry. Naming, Size and Seats merge separately, so that a master which has missed a
// rename or a removal cannot undo it by reporting its members.
type Volume struct {
	ID record.VolumeID `json:"id"`
	Naming
	Size int64 `json:"size,omitempty"` // bytes; the larger wins, since no volume shrinks
	Seats
}

// Naming is the part of a volume's entry that create, rename, remove and restore change.
type Naming struct {
	Change uint64      `json:"change,omitempty"` // its version
	Name   string      `json:"name"`
	Also   []string    `json:"also,omitempty"` // former names that clients still use
	State  VolumeState `json:"state"`
	// Pending is set until a majority is known to have stored the change. It holds the names, but opens nothing.
	Pending bool `json:"pending,omitempty"`
}

// VolumeState says whether a volume exists.
type VolumeState string

// The states of a volume.
const (
	New     VolumeState = "new"     // a command is creating it; only the command's claim holds its name
	Living  VolumeState = "living"  // it holds its names
	Removed VolumeState = "removed" // its servers may still be able to restore it
	Gone    VolumeState = "gone"    // it is deleted, or its creation failed
)

var volumeStates = []VolumeState{New, Living, Removed, Gone}

// Seats is the part of a volume's entry that its master keeps current: the members of a roster that was in force.
type Seats struct {
	Epoch   record.Epoch `json:"epoch,omitzero"` // with Number, the roster's version
	Number  uint64       `json:"number,omitempty"`
	Members []Member     `json:"members,omitempty"`
	// Evicted lists the servers that a move has replaced.
	Evicted []record.ServerID `json:"evicted,omitempty"`
}

// Member is a server of a volume.
type Member struct {
	ID          record.ServerID    `json:"id"`
	Incarnation record.Incarnation `json:"incarnation,omitzero"` // of the data directory that has the volume
	Role        roster.Role        `json:"role"`
}

// SeatsOf returns the seats in a roster.
func SeatsOf(r *roster.Roster) Seats {
	s := Seats{Epoch: r.Epoch, Number: r.Number, Evicted: r.Evicted}
	for _, m := range r.Members {
		s.Members = append(s.Members, Member{m.ID, m.Incarnation, m.Role})
	}
	return s
}

// Master returns the server that led the volume last, or zero.
func (s Seats) Master() record.ServerID { return s.Epoch.Server }

// MemberIDs returns the ids of the members.
func (s Seats) MemberIDs() (ids []record.ServerID) {
	for _, m := range s.Members {
		ids = append(ids, m.ID)
	}
	return ids
}

// Has reports whether a server is a member.
func (s Seats) Has(id record.ServerID) bool {
	return slices.ContainsFunc(s.Members, func(m Member) bool { return m.ID == id })
}

// CompareRoster orders s and the roster of that epoch and number.
func (s Seats) CompareRoster(epoch record.Epoch, number uint64) int {
	return cmp.Or(s.Epoch.Compare(epoch), cmp.Compare(s.Number, number))
}

// Compare orders two namings of a volume. Of concurrent changes, a removal wins.
func (n Naming) Compare(o Naming) int {
	order := cmp.Or(cmp.Compare(n.Change, o.Change), compareFlags(o.State == New, n.State == New), compareFlags(o.Pending, n.Pending),
		cmp.Compare(slices.Index(volumeStates, n.State), slices.Index(volumeStates, o.State)))
	if order != 0 {
		return order
	}
	return compareEncoded(n, o)
}

// Names returns the names that no other volume may take.
func (n Naming) Names() []string {
	if n.State != Living {
		return nil
	}
	return append([]string{n.Name}, n.Also...)
}

// VolumeKey returns the key of a volume's entry.
func VolumeKey(id record.VolumeID) Key { return Key("volume " + id.String()) }

// Entry wraps v.
func (v Volume) Entry() Entry { return Entry{Volume: &v} }

func (v *Volume) merge(o *Volume) Volume {
	return Volume{ID: v.ID, Naming: later(v.Naming.Compare(o.Naming), v.Naming, o.Naming), Size: max(v.Size, o.Size),
		Seats: later(v.CompareRoster(o.Epoch, o.Number), v.Seats, o.Seats)}
}

func (v *Volume) check() error {
	switch {
	case v.ID.IsZero() || v.Name == "" || v.Size < 0:
		return errors.New("it lacks its id, name or size")
	case !slices.Contains(volumeStates, v.State):
		return fmt.Errorf("unknown state %.20q", v.State)
	case v.Has(record.ServerID{}):
		return errors.New("a member lacks its id")
	}
	return nil
}
