package volume

import (
	"context"
	"fmt"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the fills in the client map (rule H2). A fill is the records that a rollback, init, restore, clone or
// import writes. Does: says whether the content is inconsistent because a fill is unfinished, now or at a snapshot.
// Goes to: the point-in-time service and the archiver, which then take no snapshot and no full backup.

// Fills returns the volume's newest fills (rollbacks and loads of content) as of the journal's end, without blocking.
// It may return nil.
func (v *Volume) Fills() *writers.Fills { return v.published.fills.Load() }

// Filling returns the kind of the unfinished bulk write, such as a rollback or a restore, that leaves the volume's
// content inconsistent. It returns "" if there is none.
func (v *Volume) Filling() writers.FillKind {
	if v.PendingRollback() != nil {
		return writers.FillRollback
	}
	if f := v.Fills().Now(); f.Marked || v.isUnfinishedImport(f) {
		return writers.FillLoad
	}
	return ""
}

// isUnfinishedImport reports whether an import is running or was interrupted. The open fill f alone cannot tell, because
// an interrupted import detaches too, and the detach of a complete import may be lost. But only a complete import
// removes its label and renames the volume.
func (v *Volume) isUnfinishedImport(f writers.Fill) bool {
	r := v.published.roster.Load()
	return strings.HasSuffix(v.Name(), client.PartialSuffix) && (f.Writer != 0 || r != nil && r.Settings.Text(roster.KeyLabel) == client.ImportLabel)
}

// StagesWord follows the job's id and a comma in roster.KeyRestoring until a restore with snapshots is complete.
const StagesWord = "snapshot"

// checkNotInStages keeps clients out of a volume that a restore with snapshots has yet to complete. Such a volume would
// mount, because it holds an old snapshot, or a mixture of two.
func (v *Volume) checkNotInStages() error {
	if r := v.published.roster.Load(); r != nil && strings.Contains(r.Settings.Get(roster.KeyRestoring), ","+StagesWord) {
		return fmt.Errorf("%w: volume %q holds an unfinished restore with snapshots; wait for the restore, or repeat it", ErrAborted, v.Name())
	}
	return nil
}

// CheckConsistent returns a refusal while a rollback or a load is unfinished, because a snapshot would mix old and new
// content.
func (v *Volume) CheckConsistent() error {
	if v.Filling() == writers.FillLoad {
		return fmt.Errorf("%w: volume %s holds only a part of its content; wait for the init, restore, clone or import that fills it; or, if that was interrupted, repeat it",
			replica.ErrRefused, v.Name())
	}
	return v.CheckNoRollback()
}

// Spoiled returns the kind of the rollback or load that was unfinished when a snapshot was taken, which makes the
// snapshot inconsistent. It returns "" if there was none.
func (v *Volume) Spoiled(name string, seq record.Seq) writers.FillKind {
	if b := v.PendingRollback(); b != nil && b.Mixed && b.Name == name {
		return writers.FillRollback
	}
	by, _ := v.Fills().Spoil(seq)
	return by.Kind
}

// Generation returns the number of the record that attached the connection's client as a writer, or 0 if it has not
// attached.
func (c *Conn) Generation(ctx context.Context) (record.Seq, error) {
	return askLoop(ctx, c.v, func() record.Seq { return c.v.rep.Generation(c.id) })
}
