package terms

import (
	"cmp"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/order"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the directory, which records names, and the volume, which knows its origin. Does: keeps one log of both.
// Goes to: the volume's description in the archive, and from there to history.go.

// Cause says how a term (a period in which a volume had one name) began, or that it ended.
type Cause string

// The causes that change a volume's name or existence.
const (
	Created   Cause = "created"
	Renamed   Cause = "renamed"
	Removed   Cause = "removed"
	Undeleted Cause = "undeleted"
)

// The causes that give a volume its content.
const (
	Imported  Cause = "imported"
	Cloned    Cause = "cloned"
	Restored  Cause = "restored"
	Activated Cause = "activated"
	Recovered Cause = "recovered"
)

func (c Cause) changesName() bool {
	return c == Created || c == Renamed || c == Removed || c == Undeleted
}

// continues reports whether users see a volume with this cause as the same disk as its origin. A clone is a different
// disk.
func (c Cause) continues() bool { return c == Restored || c == Activated || c == Recovered }

// Origin is the state from which a volume's content came.
type Origin struct {
	Volume record.VolumeID `json:"volume"`
	// Number is a record number of the origin volume. It is 0 if the content is not an archived state of that volume.
	Number record.Seq `json:"number,omitempty"`
}

// Event is one entry of a volume's log. A reader ignores an event whose cause it does not know.
type Event struct {
	Cause Cause     `json:"cause"`
	Time  time.Time `json:"time,omitzero"` // zero if a creation's time is unknown

	// Name and Change are set if the cause changes the name. Change is the version of the volume's entry in the
	// directory. It orders these events, because the servers' clocks may differ.
	Name   string `json:"name,omitempty"`
	Change uint64 `json:"change,omitempty"`
	// Derived is set if the event was not recorded, but inferred by Complete. If NamedBy is set too, the volume had
	// Name by that time, and may have had other names between Time and NamedBy.
	Derived bool      `json:"derived,omitempty"`
	NamedBy time.Time `json:"named_by,omitzero"`

	Origin Origin `json:"origin,omitzero"`
	// SameName is set if the volume was made to take its origin's name.
	SameName bool `json:"same_name,omitempty"`
	// The remaining fields describe the activation of a standby. Generation counts the activations in the volume's
	// family, and Since is the volume's own record number at this activation. Yielded is when the volume became a
	// standby, if it was active before.
	Generation int        `json:"generation,omitempty"`
	Since      record.Seq `json:"since,omitempty"`
	Yielded    time.Time  `json:"yielded,omitzero"`
}

// Naming is a volume's name and existence at one version of its entry in the directory.
type Naming struct {
	Change  uint64
	Name    string
	Removed bool
}

func (n Naming) agreesWith(e Event) bool {
	return n.Name == e.Name && n.Removed == (e.Cause == Removed)
}

// Record returns the log with an added event that gives the volume the name and existence in n. It returns the log
// unchanged if its last naming event already agrees with n.
func Record(log []Event, n Naming, now time.Time) []Event {
	last, known := lastNaming(log)
	if known && n.agreesWith(last) {
		return log
	}
	return Merge(log, []Event{{Cause: causeOf(last, n), Time: now, Name: n.Name, Change: n.Change}})
}

func causeOf(last Event, n Naming) Cause {
	switch {
	case n.Removed:
		return Removed
	case n.Change == 0:
		return Created
	case last.Cause == Removed:
		return Undeleted
	}
	return Renamed
}

func lastNaming(log []Event) (Event, bool) {
	for _, e := range slices.Backward(log) {
		if e.Cause.changesName() {
			return e, true
		}
	}
	return Event{}, false
}

// Merge returns the union of logs, in an order that does not depend on theirs. A recorded event replaces a derived
// event of the same Change.
func Merge(logs ...[]Event) []Event {
	all := slices.Concat(logs...)
	recorded := map[uint64]bool{}
	for i := range all {
		e := &all[i]
		// Convert the times to UTC, so that == can compare events.
		e.Time = e.Time.UTC()
		e.NamedBy = e.NamedBy.UTC()
		e.Yielded = e.Yielded.UTC()
		if e.Cause.changesName() && !e.Derived {
			recorded[e.Change] = true
		}
	}
	slices.SortFunc(all, compareEvents)
	seen := map[Event]bool{}
	return slices.DeleteFunc(all, func(e Event) bool {
		repeated := seen[e.identity()]
		seen[e.identity()] = true
		return repeated || e.Derived && recorded[e.Change]
	})
}

// identity returns e reduced to the fields that identify the event, so that Merge recognizes the same event in
// different logs.
func (e Event) identity() Event {
	switch {
	case e.Cause == Removed:
		return Event{Cause: Removed, Name: e.Name, Change: e.Change, Derived: e.Derived}
	case e.Cause.changesName():
		return Event{Name: e.Name, Change: e.Change, Derived: e.Derived}
	case e.Cause == Activated:
		return Event{Cause: Activated, Generation: e.Generation}
	}
	return Event{Cause: e.Cause, Time: e.Time, Origin: e.Origin}
}

// compareEvents orders the events that change the name before all others. Of two entries for the same event, the more
// precise one comes first.
func compareEvents(a, b Event) int {
	return cmp.Or(order.Flags(b.Cause.changesName(), a.Cause.changesName()), cmp.Compare(a.Change, b.Change), cmp.Compare(a.Generation, b.Generation),
		a.Time.Compare(b.Time), b.Yielded.Compare(a.Yielded), cmp.Compare(b.Since, a.Since), a.NamedBy.Compare(b.NamedBy),
		cmp.Compare(a.Cause, b.Cause), cmp.Compare(a.Name, b.Name), order.Flags(a.Derived, b.Derived), order.Flags(a.SameName, b.SameName),
		slices.Compare(a.Origin.Volume[:], b.Origin.Volume[:]), cmp.Compare(a.Origin.Number, b.Origin.Number))
}

// Newest returns a merged log without its oldest events. It keeps at most limit events that change the name, and at
// most limit other events.
func Newest(log []Event, limit int) []Event {
	names := slices.IndexFunc(log, func(e Event) bool { return !e.Cause.changesName() })
	if names < 0 {
		names = len(log)
	}
	return slices.Concat(log[max(0, names-limit):names], log[max(names, len(log)-limit):])
}

// Facts is what a volume's description in the archive says, apart from its log of events.
type Facts struct {
	Naming
	Created   time.Time // zero if unknown
	RemovedAt time.Time
	// Written is when the volume was seen with this Naming. Earlier is the previous time that the volume was seen, or
	// zero.
	Written, Earlier time.Time
	// Uncounted is set if Change is unknown, so that it does not show whether the volume was ever renamed.
	Uncounted bool
	Origin    []Event // the events that gave the volume its content, as far as they are known
}

// Complete returns the log with the events that f implies and the log lacks.
func Complete(log []Event, f Facts) []Event {
	log = Merge(log, f.Origin)
	if _, known := lastNaming(log); !known {
		first := Event{Cause: Created, Time: f.Created, Name: f.Name, Derived: true}
		if onlyRemoved := f.Removed && f.Change == 1; f.Uncounted || f.Change > 0 && !onlyRemoved {
			first.NamedBy = f.Written
		}
		log = Merge(log, []Event{first})
	}
	last, _ := lastNaming(log)
	if f.agreesWith(last) || f.Change < last.Change {
		return log
	}
	n := f.Naming
	n.Change = max(n.Change, last.Change+1)
	next := Event{Cause: causeOf(last, n), Time: f.RemovedAt, Name: n.Name, Change: n.Change, Derived: true}
	if !f.Removed {
		next.Time = cmp.Or(f.Earlier, f.Written)
		next.NamedBy = f.Written
	}
	return Merge(log, []Event{next})
}
