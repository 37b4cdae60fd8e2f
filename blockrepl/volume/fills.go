package volume

import (
	"context"
	"fmt"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the fills in the table of writers (rule H2). Does: says whether the content is a mixture now, or was at a
// snapshot. Goes to: the timeline and the archiver, which then take no snapshot and no base.

// Fills returns the newest fills as of the journal's end, without blocking. It may return nil.
func (v *Volume) Fills() *writers.Fills { return v.published.fills.Load() }

// Filling returns the kind of the rollback or load that is unfinished, or "".
func (v *Volume) Filling() writers.FillKind {
	if v.PendingRollback() != nil {
		return writers.FillRollback
	}
	// An import ends with a detach, which may be lost, and then with a rename.
	if f := v.Fills().Now(); f.Marked || f.Writer != 0 && strings.HasSuffix(v.Name(), client.PartialSuffix) {
		return writers.FillLoad
	}
	return ""
}

// CheckConsistent returns a refusal for a command that would take a snapshot of a mixture.
func (v *Volume) CheckConsistent() error {
	if v.Filling() == writers.FillLoad {
		return fmt.Errorf("%w: volume %s holds only a part of its content; wait for the init, restore, clone or import that fills it; or, if that was interrupted, repeat it",
			replica.ErrRefused, v.Name())
	}
	return v.CheckNoRollback()
}

// Spoiled returns the kind of the fill in the middle of which a snapshot was taken, or "".
func (v *Volume) Spoiled(name string, seq record.Seq) writers.FillKind {
	if b := v.PendingRollback(); b != nil && b.Mixed && b.Name == name {
		return writers.FillRollback
	}
	by, _ := v.Fills().Spoil(seq)
	return by.Kind
}

// Generation returns the generation of the connection's attachment, or 0 if it has none.
func (c *Conn) Generation(ctx context.Context) (record.Seq, error) {
	return askLoop(ctx, c.v, func() record.Seq { return c.v.rep.Generation(c.id) })
}
