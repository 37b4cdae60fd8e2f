package writers

import (
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Command is the stored form of what a mark orders, other than an attach or a detach. Each kind has its own constructor:
//
//	take or remove a snapshot   Snapshot.Mark
//	hold or release one         ChangeHold
//	roll back                   Rollback.Begin, Rollback.End
//	write the initial content   BeginLoad, EndLoad
//	record a share's state      ShareState.Mark
//	record a break              Break
//	bar or admit clients        Bars.Mark
//
// The kinds share one flat object because released servers read it. A kind that takes no snapshot sets Done or Remove,
// so that a server which does not know the kind takes none either.
type Command struct {
	// Name, Keep, Remove, UnlessHeld, Hold, AdminHold, Source and Taken are the fields of Snapshot.
	Name       string        `json:"name"`
	Keep       time.Duration `json:"keep,omitempty"`
	Remove     bool          `json:"remove,omitempty"`
	UnlessHeld bool          `json:"unless_held,omitempty"`
	// RollbackTo starts a rollback to that number. The volume is inconsistent until a record with the same name
	// sets Done or Remove.
	RollbackTo record.Seq `json:"back,omitempty"`
	Done       bool       `json:"done,omitempty"`
	// AcceptLoss lets the rollback write zeroes in place of old content that no server can read.
	AcceptLoss bool `json:"accept_loss,omitempty"`
	Hold       bool `json:"hold,omitempty"`
	AdminHold  bool `json:"admin_hold,omitempty"`
	// Existing names an existing snapshot whose hold is set to the value of Hold; see ChangeHold.
	Existing string     `json:"existing,omitempty"`
	Source   record.Seq `json:"source,omitempty"`
	Taken    int64      `json:"taken,omitempty"`
	// Load makes the record the first or the last of the two marks that enclose the writes of `volume init`, which
	// writes a volume's initial content.
	Load *Load `json:"load,omitempty"`
	// ShareState records a version of the state of the volume's share; see ShareState.Mark.
	ShareState *ShareState `json:"share_state,omitempty"`
	// Break is the reason of a break; see the function Break.
	Break string `json:"break,omitempty"`
	// Bars bars the clients that the command disconnects, or admits a client again.
	Bars *Bars `json:"bars,omitempty"`
}

// NoCommand changes nothing, on a server of any version.
var NoCommand = Command{Done: true}

// CommandOf returns the command in a record, or nil.
func CommandOf(r *record.Record) *Command {
	if r.Kind != record.KindMark || r.Attachment != 0 {
		return nil
	}
	m, err := ReadMark(r)
	if err != nil || !m.Detach {
		return nil
	}
	return m.Command
}
