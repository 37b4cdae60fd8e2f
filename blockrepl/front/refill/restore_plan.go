package refill

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/stamps"
	"github.com/blockrepl/blockrepl/blockrepl/core/terms"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/store/archive"
	"github.com/blockrepl/blockrepl/blockrepl/volume/timeline"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the restore command. Does: finds the archived volume and the moment that a request means. A snapshot
// or a time from before the volume was itself restored lies with the volume that it continues, and so does all that
// is left of a volume without a base. Goes to: restore.go.

// ancestorsMax bounds the search along a line of descent, which may be a circle.
const ancestorsMax = 64

// baselessMax is the longest life of a volume for which its origin stands in. An older one may have lost its bases.
const baselessMax = 24 * time.Hour

// planned is a plan, and the archived volume that it reads.
type planned struct {
	*archive.Plan
	from *archive.Entry
	size int64 // that a restored volume gets
}

// PlanRestore is a dry run of FromArchive for a volume that does not exist yet.
func (s *Service) PlanRestore(ctx context.Context, volume string, q *client.FromArchiveRequest) (client.FromArchiveReport, error) {
	_, r, err := s.planRestore(ctx, volume, record.VolumeID{}, q)
	r.Direct = s.allDraft()
	return r, err
}

// planRestore plans the restore of the requested moment into the volume with that name and uuid. The report's
// VolumeBytes is the size that it needs.
func (s *Service) planRestore(ctx context.Context, name string, own record.VolumeID, q *client.FromArchiveRequest) (_ *planned, r client.FromArchiveReport, err error) {
	store, key, err := s.server.OpenArchive(q.ArchivePlace)
	if err != nil {
		return nil, r, err
	}
	w, err := parseWanted(q.To, s.server.Wall().Local())
	if err != nil {
		return nil, r, fmt.Errorf("%w: %w", server.ErrBadRequest, err)
	}
	e, err := findArchived(ctx, store, key, cmp.Or(q.Volume, name), own)
	if err != nil {
		return nil, r, notFound(err)
	}
	r = client.FromArchiveReport{Volume: name, From: store.String(), Source: e.Name, Options: e.Options, Claim: e.Claim}
	if err := checkDescription(e); err != nil && !q.AcceptLoss {
		return nil, r, fmt.Errorf("%w: the description of volume %s cannot be used: %w; add --accept-loss to restore its content without its options", replica.ErrRefused, e.Name, err)
	} else if err != nil {
		r.Options = nil
	}
	a := &archive.Archive{Store: store, Key: key, Volume: e.Volume}
	plan, err := w.planInLine(ctx, a, e)
	if w.fallsBack(e, err) {
		if plan, err = planOrigin(ctx, a, e, err); err == nil {
			r.Baseless, e = e.Volume.String(), plan.from
		}
	}
	if err != nil {
		return nil, r, notFound(err)
	}
	r.SourceUUID, r.Number, r.Time = plan.Head.Volume.String(), uint64(plan.End.Seq), time.Unix(0, plan.End.Time).UTC()
	r.SizeBytes, r.VolumeBytes, r.ReadBytes = plan.Base.Size, max(plan.size, plan.Base.Size), int64(plan.Steps())*archive.ChunkBytes
	r.Unfinished = plan.Shortfall()
	for _, snapshot := range e.Snapshots {
		r.Snapshots = append(r.Snapshots, snapshot.Name)
	}
	if q.To == "" && r.Baseless == "" {
		r.Lost = plan.Line < len(plan.Head.Lines)-1
		if e.Number > plan.End.Seq {
			r.Reached = uint64(e.Number)
		}
	}
	return plan, r, nil
}

// findArchived is archive.Find. It spares a restore of many volumes the reading of the whole catalog for each.
func findArchived(ctx context.Context, store archive.Store, key archive.Key, name string, own record.VolumeID) (*archive.Entry, error) {
	a := &archive.Archive{Store: store, Key: key}
	if a.Volume.UnmarshalText([]byte(name)) == nil && a.Volume != own {
		if e, err := a.Entry(ctx); !errors.Is(err, archive.ErrMissing) {
			return e, err
		}
	}
	return archive.Find(ctx, store, key, name, own)
}

func checkDescription(e *archive.Entry) error {
	if !e.Described {
		return e.Damage
	}
	return option.Values(e.Options).Only(option.Any).Check()
}

// wanted is the moment that a request names. It is the newest state if all fields but now are zero.
type wanted struct {
	client.Moment
	snapshot string
	now      time.Time
}

func parseWanted(to string, now time.Time) (w wanted, err error) {
	if to == "" {
		return w, nil
	}
	w.now = now
	switch w.Moment, err = client.ParseMoment(to, now); {
	case err == nil:
		return w, timeline.CheckPast(w.Moment, now)
	case errors.Is(err, client.ErrUnclearTime):
		return w, err
	case client.ValidBookmark(to):
		return wanted{snapshot: to}, nil
	}
	return w, fmt.Errorf("an archive has no %q: want a snapshot's name, a number, a time such as 2026-01-31T15:04, or how long ago, such as -15m", to)
}

// planInLine plans from e or from the nearest of its ancestors that has the moment. It returns e's error if none has.
func (w *wanted) planInLine(ctx context.Context, a *archive.Archive, e *archive.Entry) (plan *planned, err error) {
	var first error
	for range ancestorsMax {
		plan, err = w.plan(ctx, a, e)
		if err == nil || !w.mayPrecede(e, err) {
			break
		}
		first = cmp.Or(first, err)
		a = &archive.Archive{Store: a.Store, Key: a.Key, Volume: e.Continues.Volume}
		if e, err = a.Entry(ctx); errors.Is(err, archive.ErrMissing) { // it lies in another archive, or was deleted
			return nil, first
		} else if err != nil {
			return nil, err
		}
		err = first
	}
	if first != nil && err != nil && w.snapshot != "" && !hasSnapshot(e, w.snapshot) {
		err = first
	}
	return plan, err
}

// fallsBack reports whether the restore should read e's origin instead, after e's own plan has failed with err. A
// request for a number or a snapshot never falls back.
func (w *wanted) fallsBack(e *archive.Entry, err error) bool {
	return errors.Is(err, archive.ErrNoBase) && e.Continues != nil && !e.Unlisted && w.Seq == 0 && w.snapshot == "" && !w.mayPrecede(e, err)
}

// planOrigin plans the state from which e, the volume of a, began. noBase is the error of e's own plan.
func planOrigin(ctx context.Context, a *archive.Archive, e *archive.Entry, noBase error) (*planned, error) {
	o := e.Continues
	seen, err := a.Seen(ctx)
	if err != nil {
		return nil, err
	}
	a = &archive.Archive{Store: a.Store, Key: a.Key, Volume: o.Volume}
	origin, err := a.Entry(ctx)
	if errors.Is(err, archive.ErrMissing) { // it lies in another archive, or was deleted
		return nil, noBase
	} else if err != nil {
		return nil, err
	}
	w, at := wanted{Moment: client.Moment{Seq: uint64(o.Number)}}, fmt.Sprint(o.Number)
	for _, s := range origin.Snapshots {
		if s.Number == o.Number { // its records may be gone
			w, at = wanted{snapshot: s.Name}, s.Name
		}
	}
	if max(seen.Sub(o.Time), e.Written.Sub(o.Time)) > baselessMax {
		return nil, fmt.Errorf("%w; for the state from which it began at %s: blockrepl backup restore NEW --source %.8s --at %s", noBase, client.FormatTime(o.Time), o.Volume, at)
	}
	plan, err := w.plan(ctx, a, origin)
	if err != nil {
		return nil, fmt.Errorf("%w, and the state of %.8s from which it began cannot be restored: %w", noBase, o.Volume, err)
	}
	plan.size = max(plan.size, e.Size)
	return plan, nil
}

func hasSnapshot(e *archive.Entry, name string) bool {
	_, err := e.Snapshot(name)
	return err == nil
}

// mayPrecede reports whether the moment may lie before the beginning of e, whose plan has failed with err.
func (w *wanted) mayPrecede(e *archive.Entry, err error) bool {
	switch {
	case e.Continues == nil:
		return false
	case w.snapshot != "":
		return !hasSnapshot(e, w.snapshot)
	}
	return errors.Is(err, archive.ErrNoPoint) && !w.Time.IsZero() && w.Time.Before(e.Continues.Time)
}

// plan returns the plan for the volume of a, which e describes.
func (w *wanted) plan(ctx context.Context, a *archive.Archive, e *archive.Entry) (_ *planned, err error) {
	var plan *archive.Plan
	number := record.Seq(w.Seq)
	switch {
	case w.snapshot != "":
		snapshot, err := e.Snapshot(w.snapshot)
		if err == nil {
			plan, err = a.PlanSnapshot(ctx, snapshot)
		}
		if err == nil { // the names of the objects may show only an earlier number
			plan.End.Seq, plan.End.Time = snapshot.Number, snapshot.Time.UnixNano()
		}
		return &planned{plan, e, snapshot.Size}, err
	case number == 0 && !w.Time.IsZero():
		plan, err = a.PlanAt(ctx, w.Time, w.now)
	default:
		plan, err = a.Plan(ctx, func(seq record.Seq, _ int64) bool { return number == 0 || seq <= number })
	}
	if err != nil {
		return nil, err
	}
	if err := plan.CheckNumber(number); err != nil {
		return nil, err
	}
	if !plan.Reaches(number) {
		return nil, fmt.Errorf("%w: the archive does not have number %d of volume %s; the last one before it is %d", server.ErrNotFound, number, e.Name, plan.End.Seq)
	}
	return &planned{plan, e, max(e.Size, plan.Head.Size)}, nil
}

func notFound(err error) error {
	switch {
	case errors.Is(err, archive.ErrMissing), errors.Is(err, archive.ErrNoPoint), errors.Is(err, archive.ErrGap):
		return fmt.Errorf("%w: %w", server.ErrNotFound, err)
	case errors.Is(err, terms.ErrSeveral), errors.Is(err, archive.ErrKey), errors.Is(err, stamps.ErrOutOfOrder):
		return fmt.Errorf("%w: %w", server.ErrBadRequest, err)
	}
	return err
}
