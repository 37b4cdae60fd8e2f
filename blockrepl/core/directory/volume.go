package directory

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/order"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/terms"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Volume is a volume's entry. Naming, Size and Seats merge separately, so that a master which has missed a
// rename or a removal cannot undo it by reporting its members.
type Volume struct {
	ID record.VolumeID `json:"id"`
	Naming
	Size int64 `json:"size,omitempty"` // bytes; the larger wins, since no volume shrinks
	Seats
	// SectionName is the volume's first name, if a [[volume]] section of the configuration created it or if it was
	// renamed. No section creates another volume of that name (rule N8). The JSON tag calls a section "table".
	SectionName string `json:"table,omitempty"`
	// Removal orders the removals of volumes that had the same name: it exceeds the Removal of each such volume that
	// was removed earlier. The larger value wins a merge. It is 0 if the volume was never removed, or was removed by a
	// server of 0.3.0.
	Removal uint64 `json:"removal,omitempty"`
	// Overruled is the epoch through which the operator has abandoned all of the volume's rosters; see
	// roster.Roster.Overruled. The larger value wins a merge. It is zero in an entry of 0.3.0.
	Overruled record.Epoch `json:"overruled,omitzero"`
	// Terms holds the latest changes of Naming with their times, and the origin of a clone or a recovered volume. The
	// archive keeps the older ones. Merging takes the union, because an entry that 0.4.0 has stored lacks the field.
	Terms []terms.Event `json:"terms,omitempty"`
	// Charge is zero in a cluster that has never had a project.
	Charge Charge `json:"charge,omitzero"`
	// Replaces is the partial volume whose place a finished clone or restore takes in its project, or zero.
	Replaces record.VolumeID `json:"replaces,omitzero"`
	// Bars holds what the volume has left on the names that it gave up. It is written only once the upgrade's gate is open.
	Bars []NameBars `json:"bars,omitempty"`
}

// termsMax bounds the changes of Naming that Volume.Terms keeps.
const termsMax = 16

// Record adds the volume's present name, or its removal, to the history in Terms (rule H1). Every command that changes
// the name or removes the volume calls it.
func (v *Volume) Record(now time.Time) {
	v.Terms = terms.Newest(terms.Record(v.Terms, v.Naming.ForTerms(), now), termsMax)
}

// ForTerms returns the fields of n that the volume's history of names (package terms) records.
func (n Naming) ForTerms() terms.Naming {
	return terms.Naming{Change: n.Change, Name: n.Name, Removed: n.IsRemoved()}
}

// Naming is the part of a volume's entry that create, rename, remove and restore change.
type Naming struct {
	Change uint64      `json:"change,omitempty"` // the version of this part
	Name   string      `json:"name"`
	Also   []string    `json:"also,omitempty"` // former names that clients still use
	State  VolumeState `json:"state"`
	// Pending is set until a majority is known to have stored a new Name, or until enough members have carried out a
	// removal. While it is set, no other volume can take this volume's names.
	Pending bool `json:"pending,omitempty"`
	// Project is the id of the project that had the volume when it was removed, or "". It means nothing while the volume
	// lives. An entry that 0.4.0 has stored lacks it, and loses in a merge.
	Project string `json:"project,omitempty"`
}

// IsRemoved reports whether the volume is removed, or deleted for good.
func (n Naming) IsRemoved() bool { return n.State == Removed || n.State == Gone }

// VolumeState says whether a volume exists.
type VolumeState string

// The states of a volume.
const (
	New     VolumeState = "new"     // a command is creating it; only the command's claim holds its name
	Living  VolumeState = "living"  // the volume exists, and holds its names
	Removed VolumeState = "removed" // its servers may still be able to restore it
	Gone    VolumeState = "gone"    // it is deleted, or its creation failed
)

var volumeStates = []VolumeState{New, Living, Removed, Gone}

// Seats is the part of a volume's entry that its master keeps current: the members, as of a roster (membership list)
// that was in force.
type Seats struct {
	Epoch   record.Epoch `json:"epoch,omitzero"` // with Number, the roster's version
	Number  uint64       `json:"number,omitempty"`
	Members []Seat       `json:"members,omitempty"`
	// Evicted lists the servers that a move has replaced.
	Evicted []record.ServerID `json:"evicted,omitempty"`
	Forks   []uint64          `json:"forks,omitempty"` // the ids of the forks: the promotions that were forced without a majority
	// Group is the volume's option "group". Schedule is its option "snapshots", and is set only with Group. No volume has
	// a group before the upgrade's gate is open.
	Group    string `json:"group,omitempty"`
	Schedule string `json:"schedule,omitempty"`
}

// Seat is the directory's entry for one member of a volume.
type Seat struct {
	ID          record.ServerID    `json:"id"`
	Incarnation record.Incarnation `json:"incarnation,omitzero"` // identifies the member's data directory that has the volume
	Role        roster.Role        `json:"role"`
	Voteless    bool               `json:"voteless,omitempty"`
}

// SeatsOf returns the directory's summary of a roster: its version, members, forks and group.
func SeatsOf(r *roster.Roster) Seats {
	s := Seats{Epoch: r.Epoch, Number: r.Number, Evicted: r.Evicted, Group: r.Settings.Group()}
	if s.Group != "" {
		s.Schedule = r.Settings.Get(roster.KeySnapshots)
	}
	for _, m := range r.Members {
		s.Members = append(s.Members, Seat{m.ID, m.Incarnation, m.Role, m.Role == roster.Async || !m.Votes && !r.IsZero()})
	}
	for _, f := range r.Forks {
		s.Forks = append(s.Forks, f.ID)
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
	return slices.ContainsFunc(s.Members, func(m Seat) bool { return m.ID == id })
}

// SameAs reports whether s and o have the same master, members, evicted servers, forks and group. Their versions may differ.
func (s Seats) SameAs(o Seats) bool {
	return s.Master() == o.Master() && slices.Equal(s.Members, o.Members) && slices.Equal(s.Evicted, o.Evicted) && slices.Equal(s.Forks, o.Forks) &&
		s.Group == o.Group && s.Schedule == o.Schedule
}

// Blocks reports whether the chosen members are half of the voters or more, so that the others cannot elect a master.
func (s Seats) Blocks(chosen func(record.ServerID) bool) bool {
	lead := 0
	for _, m := range s.Members {
		if !m.Voteless && chosen(m.ID) {
			lead++
		} else if !m.Voteless {
			lead--
		}
	}
	return lead >= 0
}

// ForkedFrom reports whether server id, whose roster is own, may be on the other side of a split brain from the members
// in s. That is so if id's side was forced to lead without those members, or their side without id. It includes a
// witness or a lagging copy that id's side has added since. A promotion that was forced without id has parted nothing
// once a copy that is in sync on id's side votes on theirs, because that copy had all that id's side has committed.
func (s Seats) ForkedFrom(own *roster.Roster, id record.ServerID) bool {
	if n := len(own.Forks); n > 0 && !slices.Contains(s.Forks, own.Forks[n-1].ID) {
		return true
	}
	if slices.ContainsFunc(s.Members, func(m Seat) bool {
		return m.Role == roster.Copy && !m.Voteless && slices.Contains(own.InSync, roster.Server{ID: m.ID, Incarnation: m.Incarnation})
	}) {
		return false
	}
	n := len(s.Forks)
	_, member := own.Member(id)
	return n > 0 && (own.HasInSync(id) || member && !slices.Contains(s.Evicted, id)) &&
		!slices.ContainsFunc(own.Forks, func(f roster.Fork) bool { return f.ID == s.Forks[n-1] })
}

// ForkedFrom is like Seats.ForkedFrom, but returns false once the operator has abandoned that server's side of the
// split brain.
func (v Volume) ForkedFrom(own *roster.Roster, id record.ServerID) bool {
	return v.Overruled.Less(own.Epoch) && v.Seats.ForkedFrom(own, id)
}

// CompareRoster compares the version of s with a roster's epoch and number. The result is positive if s is newer.
func (s Seats) CompareRoster(epoch record.Epoch, number uint64) int {
	return cmp.Or(s.Epoch.Compare(epoch), cmp.Compare(s.Number, number))
}

// Compare orders two namings of a volume. Of concurrent changes, a removal wins.
func (n Naming) Compare(o Naming) int {
	c := cmp.Or(cmp.Compare(n.Change, o.Change), order.Flags(o.State == New, n.State == New), order.Flags(o.Pending, n.Pending),
		cmp.Compare(slices.Index(volumeStates, n.State), slices.Index(volumeStates, o.State)))
	if c != 0 {
		return c
	}
	return CompareEncoded(n, o)
}

// Names returns the names that no other volume may take.
func (n Naming) Names() []string {
	if n.State != Living && !n.Pending {
		return nil
	}
	return append([]string{n.Name}, n.Also...)
}

// Opens reports whether a client that asks for the name may get this volume.
func (n Naming) Opens(name string) bool {
	return n.State == Living && (n.Name == name && !n.Pending || slices.Contains(n.Also, name))
}

// GiveUpStep is added to Naming.Change when the operator gives up a volume whose servers are all away. The large step
// outranks the changes that those servers may have made meanwhile (rule N5).
const GiveUpStep = 1 << 20

// Settings returns the change to a roster that records a living volume's names.
func (n Naming) Settings() roster.Settings {
	return roster.Settings("").With(roster.KeyNames, fmt.Sprintf("%d:%s", n.Change, strings.Join(n.Names(), ",")))
}

// NamingIn returns the naming that a roster records, if any.
func NamingIn(r *roster.Roster) (n Naming, ok bool) {
	change, list, _ := strings.Cut(r.Settings.Get(roster.KeyNames), ":")
	if list == "" {
		return n, false
	}
	names := strings.Split(list, ",")
	number, err := strconv.ParseUint(change, 10, 64)
	return Naming{Change: number, Name: names[0], Also: names[1:], State: Living}, err == nil
}

func init() {
	Define(Kind[Volume]{
		Name:      "volume",
		Key:       func(v *Volume) Key { return VolumeKey(v.ID) },
		Check:     (*Volume).check,
		Merge:     (*Volume).merge,
		Overtakes: (*Volume).overtakes,
		Index:     (*Volume).indexWords,
	})
}

// VolumeKey returns the key of a volume's entry.
func VolumeKey(id record.VolumeID) Key { return Key("volume " + id.String()) }

// Entry returns v as an entry of the directory.
func (v Volume) Entry() Entry { return Entry{Volume: &v} }

func (v *Volume) merge(o *Volume) Volume {
	return Volume{ID: v.ID, Naming: Later(v.Naming.Compare(o.Naming), v.Naming, o.Naming), Size: max(v.Size, o.Size), SectionName: max(v.SectionName, o.SectionName),
		Removal: max(v.Removal, o.Removal), Overruled: slices.MaxFunc([]record.Epoch{v.Overruled, o.Overruled}, record.Epoch.Compare),
		Seats: Later(v.CompareRoster(o.Epoch, o.Number), v.Seats, o.Seats), Terms: terms.Newest(terms.Merge(v.Terms, o.Terms), termsMax),
		Charge: mergeCharges(v.Charge, o.Charge), Replaces: laterID(v.Replaces, o.Replaces), Bars: mergeBars(v.Bars, o.Bars)}
}

func (v *Volume) overtakes(o *Volume) bool {
	a := v.Naming
	b := o.Naming
	a.Pending = false
	b.Pending = false
	return a.Compare(b) > 0
}

// The words by which Find finds a volume are these prefixes, followed by a name.
const (
	holdsName   = "holds "   // one of Naming.Names
	recordsName = "records " // Name or SectionName, in any state
	everNamed   = "ever "    // one of AllNames
	barsName    = "bars "    // a name in Bars
	inGroup     = "group "   // the Group of a living volume
)

// AllNames returns the volume's present name and the former ones that its entry still has, sorted.
func (v *Volume) AllNames() []string {
	names := []string{v.Name, v.SectionName}
	for _, e := range v.Terms {
		names = append(names, e.Name)
	}
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return name == "" })
}

func (v *Volume) indexWords() []string {
	words := []string{recordsName + v.Name}
	if v.SectionName != "" {
		words = append(words, recordsName+v.SectionName)
	}
	for _, name := range v.Names() {
		words = append(words, holdsName+name)
	}
	for _, name := range v.AllNames() {
		words = append(words, everNamed+name)
	}
	for _, b := range v.Bars {
		words = append(words, barsName+b.Name)
	}
	if v.State == Living && v.Group != "" {
		words = append(words, inGroup+v.Group)
	}
	return words
}

func (v *Volume) check() error {
	switch {
	case v.ID.IsZero() || v.Name == "" || v.Size < 0:
		return errors.New("a volume's entry lacks its id, name or size")
	case !slices.Contains(volumeStates, v.State):
		return fmt.Errorf("unknown state %.20q", v.State)
	case v.Has(record.ServerID{}):
		return errors.New("a member lacks its id")
	}
	return nil
}

// ParseUUID returns the zero id, which no volume has, for a text that is no uuid.
func ParseUUID(text string) (id record.VolumeID) {
	if id.UnmarshalText([]byte(text)) != nil {
		return record.VolumeID{}
	}
	return id
}
