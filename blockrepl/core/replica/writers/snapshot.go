package writers

import (
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Snapshot takes or removes a snapshot. A new snapshot is the volume's state at the mark's record number.
type Snapshot struct {
	Name   string
	Keep   time.Duration // how long the snapshot is kept; 0: until it is removed
	Remove bool
	// UnlessHeld makes Remove spare a held snapshot.
	UnlessHeld bool
	// Hold protects the snapshot from everything but a removal by its name.
	Hold bool
	// AdminHold marks the hold as an admin's, which no operator may end.
	AdminHold bool
	// Source and Taken are set if a standby copies a snapshot of its source volume. They are the original snapshot's
	// record number, and its time in ns since 1970.
	Source record.Seq
	Taken  int64
}

// Mark returns the mark payload that takes or removes s.
func (s Snapshot) Mark() Command {
	return Command{Name: s.Name, Keep: s.Keep, Remove: s.Remove, UnlessHeld: s.UnlessHeld, Hold: s.Hold, AdminHold: s.Hold && s.AdminHold, Source: s.Source, Taken: s.Taken}
}

// EndingLoad is like Mark, but the same record also does what EndLoad does.
func (s Snapshot) EndingLoad(writer record.Seq) Command {
	c := s.Mark()
	c.Load = &Load{Writer: writer}
	return c
}

// ChangeHold returns the mark payload that holds or releases an existing snapshot. The payload has no Name and has Done
// set, so that a server of a release without holds does nothing.
func ChangeHold(name string, hold, byAdmin bool) Command {
	return Command{Existing: name, Hold: hold, AdminHold: hold && byAdmin, Done: true}
}
