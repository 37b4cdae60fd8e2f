package restorer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/terms"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the plan of a restore, or of a backup that is opened. Does: finds out whether the plan lacks writes that the
// requested state has. Goes to: a refusal that names the state which the archive can supply.

// baselessMax is the greatest age at which a volume without a base (full backup) counts as unwritten if the archive has
// none of its writes. An older volume may have had backups and lost them.
const baselessMax = 24 * time.Hour

// checkUnwritten refuses origin, the state from which the volume of archive a began, if that volume may have been written
// to by the wanted moment. e and answer describe the volume, which has no base.
func (w *wanted) checkUnwritten(ctx context.Context, a *archive.Archive, e *inventory.Entry, answer, origin *terms.Answer, q *client.FromArchiveRequest) error {
	began := answer.Content.Time
	seen, err := inventory.Seen(ctx, a)
	if err != nil {
		return err
	}
	if max(seen.Sub(began), e.Written.Sub(began)) <= baselessMax {
		first, err := firstWrite(ctx, a, answer.Content.Since)
		if err != nil || first == nil || !w.Time.IsZero() && first.Time > w.Time.UnixNano() {
			return err
		}
	}
	why := fmt.Errorf("%w: volume %s has no base (full backup), so it can only get the state with which it was restored or activated at %s, without any later write",
		restore.ErrNoBase, e.Name, client.FormatTime(began))
	return errOlder(why, origin.Volume, cmp.Or(origin.Snapshot, fmt.Sprint(origin.Number)), q)
}

// firstWrite returns the first archived record after that number that changes the image, or nil.
func firstWrite(ctx context.Context, a *archive.Archive, after record.Seq) (*record.Record, error) {
	inv, err := a.Inventory(ctx)
	if errors.Is(err, objstore.ErrMissing) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	for _, segment := range inv.Segments {
		if segment.To.Seq <= after {
			continue
		}
		records, err := a.Records(ctx, segment)
		if err != nil {
			return nil, err
		}
		if i := slices.IndexFunc(records, func(r *record.Record) bool { return r.Seq > after && r.Kind.ChangesImage() }); i >= 0 {
			return records[i], nil
		}
	}
	return nil, nil
}

// checkEnd refuses a plan for the newest state if the archive has later writes, and a plan for a time after the archive's
// last record if the volume may have unsent writes up to that time. In that case it adds a remark to r.
func (w *wanted) checkEnd(ctx context.Context, s *server.Server, plan *planned, q *client.FromArchiveRequest, r *client.FromArchiveReport) error {
	id, end := plan.from.Volume, plan.moment(plan.End)
	number := strconv.FormatUint(r.Number, 10)
	lacks := fmt.Sprintf("the backup of %s ends at %s", plan.from.Name, client.FormatTime(r.Time))
	switch {
	case r.Lost:
		return errOlder(fmt.Errorf("%w: %s, because the later writes cannot be restored before the next base (full backup)", restore.ErrGap, lacks), id, number, q)
	case w.Time.IsZero(), r.Baseless != "", plan.Unfinished != nil:
		return nil
	case plan.ofClone == nil && len(plan.Manifest.Timelines) > 0 && end.Seq < plan.Manifest.End().Seq: // the archive has later records
		return nil
	case plan.from.LeftOut():
		lacks += ", because the volume has backup=no"
	case q.AsOf.IsZero() && findObjection(ctx, s, archivedState{Volume: id, Number: end.Seq, Sum: end.Sum, Until: w.Time.UnixNano()}).Server != "":
		lacks += ", and lacks later writes from before the requested time, which have yet to be sent"
	default:
		return nil
	}
	r.Remarks = append(r.Remarks, lacks)
	return errOlder(errors.New(lacks), id, number, q)
}

// errOlder refuses a state that is older than the one that q requests. The archived volume id has that state at the moment at.
func errOlder(why error, id record.VolumeID, at string, q *client.FromArchiveRequest) error {
	return finding.Errorf("%w: %w; a restore with --accept-loss gives that state, and so does: %v",
		server.ErrNotFound, why, finding.Run("backup restore", restoreWords(id.String()[:shortIDDigits], at, q)...))
}

// mayHaveWritten reports whether v may have a write after the record of q, up to the time q.Until.
func mayHaveWritten(v *volume.Volume, q archivedState) (written bool) {
	log, state := v.Journal(), v.State()
	if log == nil || state.Witness || state.Committed <= q.Number {
		return false
	}
	next := q.Number + 1
	if q.Sum == 0 { // the archive has no records of the volume, so the journal need not keep those that are no writes
		next = max(next, log.First())
	}
	decided := errors.New("decided")
	err := log.Headers(next, state.Committed, func(h *record.Header) error {
		if !h.Kind.ChangesImage() {
			return nil
		}
		written = h.Time <= q.Until
		return decided
	})
	return written || err != nil && !errors.Is(err, decided) && q.Sum != 0 // the journal has dropped unsent records
}
