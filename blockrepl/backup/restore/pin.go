package restore

import (
	"context"
	"errors"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

// ErrPruned means that a backup was deleted after a reader had chosen it, and before the reader had pinned it.
var ErrPruned error = objstore.Absent("the backup has just expired or been removed; try again, or see `" + finding.Run("backup list").Text + "` for what can be restored")

// Pin keeps the objects that the plan reads. It returns ErrPruned if it comes too late.
func (p *Plan) Pin(ctx context.Context, by archive.Pinner) (*archive.Pin, error) {
	by.Base = p.BaseObject()
	pin := p.Archive.Pin(ctx, p.Base.At.Seq, by)
	if by.Base == "" { // the volume was never written
		return pin, nil
	}
	_, err := p.Archive.Store.GetRange(ctx, objstore.Join(p.Archive.Dir(objstore.BasesDir), by.Base), 0, 1)
	if errors.Is(err, objstore.ErrMissing) {
		pin.Release()
		return nil, ErrPruned
	}
	return pin, nil // after any other error, the reading itself waits for the store or fails
}

// Segments returns the log segments that the plan replays, in ascending order. The caller must not change them.
func (p *Plan) Segments() []archive.LogSegment { return p.segments }

// BaseObject returns the name under which the plan's base is stored, or "" if the volume was never written.
func (p *Plan) BaseObject() string {
	switch b := p.Base; {
	case b.Version == 0:
		return ""
	case p.until == nil: // PlanBaseOnly has renamed the base of a snapshot
		return archive.Snapshot{Number: b.At.Seq, Time: time.Unix(0, b.Time)}.BaseName().ObjectName()
	}
	return p.Base.ObjectName()
}
