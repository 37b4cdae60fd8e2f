package snapshot

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Snapshot names the volume's state at a record number.
type Snapshot struct {
	Name string     `json:"name"`
	Seq  record.Seq `json:"seq"`  // the image held everything through it, and nothing else
	Time int64      `json:"time"` // when it was taken, in ns since 1970; informational
	Size int64      `json:"size"` // of the volume then, in bytes
	// Left is the remaining retention. It counts uptime, so that a wrong clock cannot expire it. 0 keeps the
	// snapshot until it is removed or space runs out. That of a held one stops at 1 until its release.
	Left time.Duration `json:"left,omitempty"`
	// After is the end of the past's log when the snapshot was taken. Its old contents follow that number.
	After record.Seq `json:"after"`
	// Layer names the contents that came from another server, or is 0. They take precedence over those after After.
	Layer record.Seq `json:"layer,omitempty"`
	// Partial marks the hidden entry of a missing snapshot while it is being fetched.
	Partial bool `json:"partial,omitempty"`
	// Damaged is set if some of its old contents may be unreadable here.
	Damaged bool `json:"damaged,omitempty"`
	// Lost is set on a missing snapshot once this server has reported that no other has it.
	Lost bool `json:"lost,omitempty"`
	// Back is the target number while a rollback from this snapshot runs, and the volume holds a mix of both
	// states. Data that the rollback needs is not evicted meanwhile.
	Back record.Seq `json:"back,omitempty"`
	// Hold is set by a command; see Held. HoldSeq is the record that last changed it, or 0.
	Hold    bool       `json:"hold,omitempty"`
	HoldSeq record.Seq `json:"hold_seq,omitempty"`
	// Source is the number of the snapshot that a standby has copied, or 0. Time is then that snapshot's too.
	Source record.Seq `json:"source,omitempty"`
}

// storedAs reports whether b and o are one snapshot with the same contents.
func (b Snapshot) storedAs(o Snapshot) bool {
	return b.Seq == o.Seq && b.After == o.After && b.Layer == o.Layer
}

// snapshotsMax bounds a volume's snapshots. Commands refuse a further named one; for records, see least.
const snapshotsMax = 1024

// The format versions of the meta value "past". The first is written while no content came from another server,
// so that 0.2.0 keeps the snapshots that it can read.
const (
	plainVersion = 1
	stateVersion = 2
)

// snapshots is the persistent state other than the old contents.
type snapshots struct {
	Version int        `json:"version"`
	List    []Snapshot `json:"bookmarks"` // ascending by Seq; no two of one name
	// Passed is the highest number of any snapshot taken. It keeps the redo after a crash from recreating
	// snapshots that have since been dropped.
	Passed record.Seq `json:"passed"`
	Lists  record.Seq `json:"lists"` // the newest list of contents in the log; 0: none
	// History is the retention of automatic snapshots, as set by the newest. It is 0 if there never was one,
	// and negative if the operator disabled them.
	History time.Duration `json:"history,omitempty"`
	// Missing lists the named snapshots whose content is not here, ascending by Seq. For Ended, see Inventory.
	Missing  []Snapshot   `json:"missing,omitempty"`
	Ended    []record.Seq `json:"ended,omitempty"`
	Layers   []layer      `json:"layers,omitempty"` // ascending by First; each rests on an earlier one
	Incoming *Incoming    `json:"arrival,omitempty"`
	// Overlaps has the snapshots whose contents may hold a block more than once, by their numbers.
	Overlaps map[record.Seq]overlap `json:"overlaps,omitempty"`
}

// take adds a snapshot, replacing any of the same name, and returns those evicted to free space. taken is
// false if the snapshot is a replay.
func (s *snapshots) take(b Snapshot) (gone []Snapshot, taken bool) {
	if b.Seq <= s.Passed {
		return nil, false
	}
	s.Passed = b.Seq
	if s.holds(b.Name) && b.Back == 0 { // two commands have raced for the name
		return nil, true
	}
	s.List = slices.DeleteFunc(slices.Clone(s.List), func(o Snapshot) bool { return o.Name == b.Name })
	s.Missing = slices.DeleteFunc(s.Missing, func(o Snapshot) bool { return o.Name == b.Name })
	if b.Back != 0 { // supersedes an earlier rollback
		for i := range s.List {
			s.List[i].Back = 0
		}
	}
	s.List = append(s.List, b)
	if i := s.least(); len(s.List) > snapshotsMax && s.List[i].Back == 0 { // a rollback needs its snapshot
		gone = []Snapshot{s.List[i]}
		s.List = slices.Delete(s.List, i, i+1)
	}
	return gone, true
}

// least returns the index of the snapshot to evict: the oldest automatic one that no rollback needs, or else the
// newest. So a further snapshot never costs a named one.
func (s *snapshots) least() int {
	back, goes := s.back()
	to, _ := s.newest(back.Back)
	free := func(b Snapshot) bool { return !goes || b.Seq != back.Seq && b.Seq != to.Seq }
	if i := slices.IndexFunc(s.List, func(b Snapshot) bool { return b.Automatic() && free(b) }); i >= 0 {
		return i
	}
	return len(s.List) - 1
}

// remove removes the named snapshot if it was taken before seq.
func (s *snapshots) remove(name string, seq record.Seq) bool {
	is := func(b Snapshot) bool { return b.Name == name && b.Seq < seq }
	before := len(s.List) + len(s.Missing)
	s.List, s.Missing = slices.DeleteFunc(slices.Clone(s.List), is), slices.DeleteFunc(s.Missing, is)
	return len(s.List)+len(s.Missing) < before
}

// back returns the snapshot at which a running rollback started.
func (s *snapshots) back() (Snapshot, bool) {
	for _, b := range s.List {
		if b.Back != 0 {
			return b, true
		}
	}
	return Snapshot{}, false
}

// arrived marks the rollback as finished by record seq.
func (s *snapshots) arrived(name string, seq record.Seq) bool {
	list := slices.Clone(s.List)
	for i := range list {
		if b := &list[i]; b.Name == name && b.Seq < seq && b.Back != 0 {
			b.Back = 0
			s.List = list
			return true
		}
	}
	return false
}

// newest returns the newest snapshot at or below seq.
func (s *snapshots) newest(seq record.Seq) (Snapshot, bool) {
	for _, b := range slices.Backward(s.List) {
		if b.Seq <= seq && !b.Partial {
			return b, true
		}
	}
	return Snapshot{}, false
}

// spend deducts d from each retention, and removes and returns the expired snapshots. Held ones stay, and so does the
// newest expired automatic one, so that history covers its full length.
func (s *snapshots) spend(d time.Duration) (over []Snapshot) {
	if _, goes := s.back(); goes {
		return nil
	}
	list := s.List[:0:0]
	stays := -1 // the newest expired automatic snapshot
	for i, b := range s.List {
		if b.Automatic() && b.Left <= d {
			stays = i
		}
	}
	for i, b := range s.List {
		switch {
		case i == stays, b.Left > 0 && b.Left <= d && s.holds(b.Name):
			b.Left = 1
		case b.Left > 0 && b.Left <= d:
			over = append(over, b)
			continue
		case b.Left > 0:
			b.Left -= d
		}
		list = append(list, b)
	}
	s.List = list
	for i := range s.Missing {
		if b := &s.Missing[i]; b.Left > d {
			b.Left -= d
		} else if b.Left > 0 && b.Held() {
			b.Left = 1
		} else if b.Left > 0 {
			over = append(over, *b)
		}
	}
	return over
}

// below reports whether a snapshot precedes record seq, and so needs the data that it overwrites.
func (s *snapshots) below(seq record.Seq) bool { return len(s.List) > 0 && s.List[0].Seq < seq }

// needs returns the number through which the past's log can be trimmed.
func (s *snapshots) needs(last record.Seq) record.Seq {
	for _, b := range s.List {
		last = min(last, b.After)
	}
	if s.Incoming != nil {
		last = min(last, s.Incoming.After)
	}
	return last
}

func (s *snapshots) encode() []byte {
	s.Version = plainVersion
	if len(s.Layers) > 0 || s.Incoming != nil {
		s.Version = stateVersion
	}
	b, err := json.Marshal(s)
	if err != nil {
		panic(fmt.Sprintf("past: bug: encode snapshots: %v", err))
	}
	return b
}

func (s *snapshots) decode(b []byte) error {
	if err := json.Unmarshal(b, s); err != nil {
		return fmt.Errorf("snapshots: %w", err)
	}
	if s.Version != plainVersion && s.Version != stateVersion {
		return fmt.Errorf("snapshots have version %d, this program knows %d", s.Version, stateVersion)
	}
	return nil
}
