package writers

import "github.com/blockrepl/blockrepl/journal/record"

// Rollback describes a rollback in progress, during which the volume is inconsistent and unavailable to clients.
// It is immutable.
type Rollback struct {
	Name string     // the snapshot taken at the start of the rollback
	To   record.Seq // the number whose state is being restored
	// Mixed is set if the snapshot Name is inconsistent too, because the rollback began during an unfinished rollback,
	// load (see FillLoad) or DirtyInterval.
	Mixed      bool `json:",omitempty"`
	AcceptLoss bool `json:",omitempty"` // write zeroes in place of old content that no server can read
}

// Undo returns the name of the snapshot that undoes the rollback, or "" if that snapshot is inconsistent.
func (b Rollback) Undo() string {
	if b.Mixed {
		return ""
	}
	return b.Name
}

// Begin returns the payload of the mark that starts the rollback and takes the snapshot Name. It ignores Mixed, which
// the client map derives.
func (b Rollback) Begin() Command {
	return Command{Name: b.Name, RollbackTo: b.To, AcceptLoss: b.AcceptLoss}
}

// End returns the payload of the mark that ends the rollback. The mark also removes the snapshot taken at the
// rollback's start if that is inconsistent.
func (b Rollback) End() Command { return Command{Name: b.Name, Done: !b.Mixed, Remove: b.Mixed} }
