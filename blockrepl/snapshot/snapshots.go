package snapshot

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Snapshot gives a name to the volume's state after the record with sequence number Seq.
type Snapshot struct {
	Name string     `json:"name"`
	Seq  record.Seq `json:"seq"`  // the image held all records through Seq, and no later one
	Time int64      `json:"time"` // when it was taken, in ns since 1970; informational
	Size int64      `json:"size"` // the volume's size at the snapshot, in bytes
	// Left is the time until the snapshot expires. It counts the server's uptime, so that a wrong clock cannot expire
	// the snapshot. 0 keeps the snapshot until it is removed. For a held snapshot, Left stops at 1
	// until the hold is released.
	Left time.Duration `json:"left,omitempty"`
	// After is the number of the last record in the log of old contents when the snapshot was taken. The snapshot's old
	// contents follow that record.
	After record.Seq `json:"after"`
	// Layer is the id of the layer that holds the snapshot's contents if they came from another server or were
	// compacted, or 0. The layer takes precedence over the old contents that follow record After.
	Layer record.Seq `json:"layer,omitempty"`
	// Partial marks the hidden entry of a missing snapshot while it is being fetched.
	Partial bool `json:"partial,omitempty"`
	// Damaged is set if some of its old contents may be unreadable here.
	Damaged bool `json:"damaged,omitempty"`
	// Lost is set on a missing snapshot once this server has reported that no other server has it either.
	Lost bool `json:"lost,omitempty"`
	// Back is the sequence number that a running rollback returns to, if the rollback started at this snapshot, and
	// otherwise 0. During the rollback the volume holds a mix of both states, and data that the rollback needs is not
	// evicted.
	Back record.Seq `json:"back,omitempty"`
	// Hold is set by a command, and keeps the snapshot from expiring; see Held. HoldSeq is the record
	// that last changed Hold, or 0.
	Hold    bool       `json:"hold,omitempty"`
	HoldSeq record.Seq `json:"hold_seq,omitempty"`
	// AdminHold is set if Hold is an admin's, which no operator may end.
	AdminHold bool `json:"admin_hold,omitempty"`
	// Source is set if a standby volume has copied this snapshot from the volume that it follows. It is the sequence
	// number of the original snapshot, and Time is then the original's too.
	Source record.Seq `json:"source,omitempty"`
}

// storedAs reports whether b and o are the same snapshot, with its old contents in the same place. A compaction or a
// new fetch moves them.
func (b Snapshot) storedAs(o Snapshot) bool {
	return b.Seq == o.Seq && b.After == o.After && b.Layer == o.Layer
}

// snapshotsMax bounds a volume's snapshots. At the limit, commands refuse to take another named snapshot. Commands
// that race may exceed it, because only an automatic snapshot is ever evicted.
const snapshotsMax = 1024

// These are the format versions of the stored list of snapshots, the meta value "past". plainVersion is written while
// there are no layers and no incoming snapshot.
const (
	plainVersion = 1
	stateVersion = 2
)

// snapshots is the store's persistent state, apart from the old contents themselves. It is stored as JSON in the meta
// value "past".
type snapshots struct {
	Version int        `json:"version"`
	List    []Snapshot `json:"bookmarks"` // ascending by Seq; no two of one name
	// Passed is the highest sequence number of any snapshot taken. It keeps the redo after a crash from recreating
	// snapshots that have since been dropped.
	Passed record.Seq `json:"passed"`
	Lists  record.Seq `json:"lists"` // the record number of the newest list of old contents; 0: none
	// History is the retention of automatic snapshots, as set by the newest. It is 0 if there never was one,
	// and negative if the operator disabled them.
	History time.Duration `json:"history,omitempty"`
	// Missing lists the named snapshots whose content this server lacks, ascending by Seq. For Ended, see Inventory.
	Missing  []Snapshot   `json:"missing,omitempty"`
	Ended    []record.Seq `json:"ended,omitempty"`
	Layers   []layer      `json:"layers,omitempty"` // ascending by First; a layer builds only on earlier ones
	Incoming *Incoming    `json:"arrival,omitempty"`
	// Overlaps has an entry for each snapshot whose old contents may hold a block more than once, by the snapshot's
	// sequence number.
	Overlaps map[record.Seq]overlap `json:"overlaps,omitempty"`
	// Removed lists the latest removed snapshots of the plugins, in the order of their removal; see removed.go.
	Removed []RemovedSnapshot `json:"removed,omitempty"`
	// ListUnknown is set if Missing may be incomplete, because a resync has begun without the master's list.
	ListUnknown bool `json:"list_unknown,omitempty"`
}

// take adds snapshot b, and replaces any snapshot of the same name. If that one is held, it stays and b is not added,
// unless b starts a rollback. take returns the snapshot that it evicted if the list grew beyond snapshotsMax. taken is
// false if b comes from a replayed record.
func (s *snapshots) take(b Snapshot) (gone []Snapshot, taken bool) {
	if b.Seq <= s.Passed {
		return nil, false
	}
	s.Passed = b.Seq
	if s.holds(b.Name) && b.Back == 0 { // Two commands have raced for the name, and the held snapshot keeps it.
		return nil, true
	}
	s.List = slices.DeleteFunc(slices.Clone(s.List), func(o Snapshot) bool { return o.Name == b.Name })
	s.Missing = slices.DeleteFunc(s.Missing, func(o Snapshot) bool { return o.Name == b.Name })
	if b.Back != 0 { // A new rollback supersedes any earlier one.
		for i := range s.List {
			s.List[i].Back = 0
		}
	}
	s.List = append(s.List, b)
	if i := s.nextToEvict(); len(s.List) > snapshotsMax && i >= 0 {
		gone = []Snapshot{s.List[i]}
		s.List = slices.Delete(s.List, i, i+1)
	}
	return gone, true
}

// nextToEvict returns the index of the snapshot to evict when there are too many: the oldest automatic one that no rollback
// needs, or -1.
func (s *snapshots) nextToEvict() int {
	back, goes := s.back()
	to, _ := s.newest(back.Back)
	free := func(b Snapshot) bool { return !goes || b.Seq != back.Seq && b.Seq != to.Seq }
	return slices.IndexFunc(s.List, func(b Snapshot) bool { return b.Automatic() && free(b) })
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

// endRollback ends the rollback that started at the named snapshot, as record seq commands. It reports whether such a
// rollback was running.
func (s *snapshots) endRollback(name string, seq record.Seq) bool {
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

// deductRetention deducts the elapsed time d from each snapshot's remaining retention, and removes and returns the expired
// snapshots. Held snapshots stay. So does the newest expired automatic one, so that history covers its full length.
// Nothing expires during a rollback.
func (s *snapshots) deductRetention(d time.Duration) (over []Snapshot) {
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

// needs returns the record number through which the log of old contents can be trimmed, because no snapshot needs those
// records. last is the end of that log.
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
