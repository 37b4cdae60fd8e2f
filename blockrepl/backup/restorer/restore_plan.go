package restorer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/stamps"
	"github.com/blockrepl/blockrepl/blockrepl/core/terms"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharespec"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/pointintime"
	"github.com/blockrepl/blockrepl/blockrepl/team/tenancy"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the restore command. Does: asks package terms which archived volume a request means, and plans the
// restore of that moment. While the volume has no base (full backup), it plans the state from which the volume began.
// Goes to: restore.go.

// planned is the plan of a restore, and the archived volume that the plan reads.
type planned struct {
	*restore.Plan
	from     *inventory.Entry
	called   string // the archived volume's name at the requested time, if the request has a time
	size     int64  // the size that the restored volume gets, in bytes
	snapshot string // the snapshot that the plan reads, if any
	// ofClone is set if from is a clone, and Plan reads its origin's backups. It is the clone's moment, while the numbers
	// in Plan are the origin's. outdated is set if the clone may have later writes, which the archive cannot restore yet.
	ofClone  *archive.TimedPos
	outdated bool
	// loss is the refusal that only AcceptLoss overrides, because the state may be wrong, or older than the requested one.
	loss error

	// series has the snapshots that come back too, and then Plan. It is nil unless the request asks for snapshots. cost
	// is zero if there are none.
	series restore.Series
	cost   restore.SeriesCost
}

// describe stores in r the state that the plan reaches with the record end.
func (p *planned) describe(r *client.FromArchiveReport, end archive.TimedPos, sizeBytes int64) {
	end = p.moment(end)
	r.Number = uint64(end.Seq)
	r.Time = time.Unix(0, end.Time).UTC()
	r.SizeBytes = sizeBytes
}

// PlanRestore is a dry run of FromArchive for a volume that does not exist yet.
func (s *Service) PlanRestore(ctx context.Context, volume string, q *client.FromArchiveRequest) (client.FromArchiveReport, error) {
	plan, r, err := s.planRestore(ctx, volume, record.VolumeID{}, q)
	r.Direct = s.allStage()
	if err == nil {
		r.DataBytes, err = plan.DataBytes(ctx)
		r.DataBytes = min(cmp.Or(plan.cost.Data, r.DataBytes), r.VolumeBytes)
	}
	return r, err
}

// planRestore plans the restore of the requested moment into the volume with that name and uuid. The report's
// VolumeBytes is the size that it needs.
func (s *Service) planRestore(ctx context.Context, name string, own record.VolumeID, q *client.FromArchiveRequest) (*planned, client.FromArchiveReport, error) {
	plan, r, err := planRequest(ctx, s.server, name, own, q, false)
	if err == nil && q.WithSnapshots {
		err = s.planSnapshots(ctx, q, plan, &r)
	}
	return plan, r, err
}

// planRequest does the work of planRestore, without a Service. If near is set, it first tries to plan with short
// listings; see archive.Archive.Near.
func planRequest(ctx context.Context, s *server.Server, name string, own record.VolumeID, q *client.FromArchiveRequest, near bool) (_ *planned, r client.FromArchiveReport, err error) {
	store, key, err := s.OpenArchive(q.ArchivePlace)
	if err != nil {
		return nil, r, err
	}
	w, err := parseWanted(q.To, s.Wall().Local())
	if err != nil {
		return nil, r, fmt.Errorf("%w: %w", server.ErrBadRequest, err)
	}
	if w.sum != 0 && q.WithSnapshots {
		return nil, r, fmt.Errorf("%w: --with-snapshots does not go with --at %s, because the archive lists the snapshots of only one branch", server.ErrBadRequest, q.To)
	}
	w.near = near
	var suspects []record.VolumeID
	defer func() { err = withTamperingHint(ctx, s, q.ArchivePlace, err, suspects...) }()
	query := terms.Query{Name: cmp.Or(q.Volume, name), Time: w.Time, Snapshot: w.snapshot}
	c, err := readCatalog(ctx, s, store, key, query.Name, own)
	if err != nil {
		return nil, r, notFound(err)
	}
	suspects = c.Suspects()
	answer, err := c.Resolve(query)
	if err != nil {
		return nil, r, notFound(err)
	}
	e := entryWithOptions(c, query, &answer)
	read := c.Entry(answer.Volume) // supplies what the servers set, because a command plans by name and then restores by id
	r = client.FromArchiveReport{Volume: name, From: store.String(), Source: e.Name, Options: e.Options, Claim: read.Claim, Remarks: answer.Notes}
	if share := sharespec.FromArchive(read.Share); share != nil {
		r.Share = new(*share)
		r.Share.Volume = strings.TrimSuffix(name, client.PartialSuffix)
		r.Share.VolumeID = ""
	}
	if isNamedAfter(name, answer.Name) {
		r.Source = answer.Name
	}
	if err := checkDescription(e); err != nil && !q.AcceptLoss {
		return nil, r, fault.Because(client.CauseDamaged, fmt.Errorf("%w: the description of volume %s cannot be used: %w; add --accept-loss to restore its content without its options", replica.ErrRefused, e.Name, err))
	} else if err != nil {
		r.Options = nil
	}
	project, _ := s.Directory().Metadata().ProjectOfName(name)
	r.Options = tenancy.WithinCeilings(project, r.Options)
	a := &archive.Archive{Store: store, Key: key, Volume: answer.Volume}
	plan, err := w.planInTerm(ctx, a, c.Entry(answer.Volume), &answer)
	if err == nil {
		err = c.History.Confirm(query, &answer, plan.Base.Name)
	} else if origin, ok := c.History.Fallback(&answer); ok && w.fallsBack(c.Entry(answer.Volume), err) {
		if plan, err = planOrigin(ctx, a, c, &answer, &origin, err); err == nil {
			plan.loss = w.checkUnwritten(ctx, a, c.Entry(answer.Volume), &answer, &origin, q)
			r.Baseless = answer.Volume.String()
			e = plan.from
		}
	} else if ok && w.snapshot != "" && errors.Is(err, objstore.ErrMissing) {
		err = fmt.Errorf("%w; the volume was restored, or activated as a standby, and its source has a snapshot of that name: --source %.8s@%s", err, origin.Volume, origin.Snapshot)
	} else if from := answer.Content.Origin.Volume; answer.Content.Cause == terms.Recovered && c.Entry(from) != nil && errors.Is(err, restore.ErrNoBase) {
		err = fmt.Errorf("%w; the volume was recovered from an image of %.8s, whose backups may be older than that image: --source %.8[2]s", err, from)
	}
	if err != nil {
		suspects = append(suspects, answer.Volume)
		return nil, r, notFound(err)
	}
	r.SourceUUID = plan.from.Volume.String()
	plan.describe(&r, plan.End, plan.Base.Size)
	r.VolumeBytes = max(plan.size, plan.Base.Size)
	r.ReadBytes = plan.ReadBytes()
	r.Unfinished = plan.Shortfall()
	if doubt := plan.Doubt(plan.from.Manifest); doubt != "" && plan.ofClone == nil {
		if plan.MayBeWrong(plan.from.Manifest) {
			plan.loss = errDiffers(doubt, answer.Volume, q)
		}
		r.Remarks = append(r.Remarks, doubt)
	}
	remarks, err := w.checkBranch(ctx, s, plan, query.Name, r.Baseless != "" || !q.AsOf.IsZero())
	if err != nil {
		return nil, r, err
	}
	r.Remarks = append(r.Remarks, remarks...)
	for _, snapshot := range e.Snapshots {
		r.Snapshots = append(r.Snapshots, snapshot.Name)
	}
	if q.To == "" && r.Baseless == "" {
		r.Lost = plan.outdated || plan.ofClone == nil && plan.Timeline < len(plan.Manifest.Timelines)-1
		if uint64(e.Number) > r.Number {
			r.Reached = uint64(e.Number)
		}
	}
	plan.loss = cmp.Or(plan.loss, w.checkEnd(ctx, s, plan, q, &r))
	if plan.loss != nil && !q.AcceptLoss {
		suspects = append(suspects, answer.Volume)
		return nil, r, plan.loss
	}
	return plan, r, nil
}

// errDiffers refuses a backup of volume id that may be wrong. It advises a whole command, because a drill
// and the page cannot accept the loss.
func errDiffers(doubt string, id record.VolumeID, q *client.FromArchiveRequest) error {
	return fault.Because(client.CauseDamaged, finding.Errorf("%w: %s; restore another moment, or this backup as it is: %v",
		replica.ErrRefused, doubt, finding.Run("backup restore", append(restoreWords(id.String(), q.To, q), "--accept-loss")...)))
}

// restoreWords returns the arguments of a restore like q, but of that source and moment.
func restoreWords(source, at string, q *client.FromArchiveRequest) []string {
	words := []string{"NEW", "--source", source}
	if at != "" {
		words = append(words, "--at", at)
	}
	if !q.AsOf.IsZero() {
		words = append(words, "--as-of", q.AsOf.UTC().Format(time.RFC3339Nano))
	}
	if q.WithSnapshots {
		words = append(words, "--with-snapshots")
	}
	return words
}

// readCatalog reads as much of the archive's catalog as is needed to resolve name. It leaves out the destination volume
// own. If name is a full id, it reads only that volume's lineage, so that a restore of many volumes does not read the
// whole catalog for each. The catalog has only the backups that the identity in ctx may see.
func readCatalog(ctx context.Context, s *server.Server, store objstore.Store, key archive.Key, name string, own record.VolumeID) (*inventory.Catalog, error) {
	var id record.VolumeID
	if id.UnmarshalText([]byte(name)) == nil && id != own {
		c, err := inventory.ReadLineage(ctx, store, key, id)
		scope := s.Scope(ctx)
		if !scope.Limited() && !errors.Is(err, objstore.ErrMissing) {
			return c, err
		}
		if err == nil && scope.HasBackup(id, c.Entry(id).ProjectID) {
			return c.Where(scope.HasBackup), nil
		}
	}
	c, err := s.ReadCatalog(ctx, store, key)
	if err != nil {
		return nil, err
	}
	return c.Without(own), nil
}

// entryWithOptions returns the catalog entry whose options the restored volume gets. If answer is an earlier state of
// the disk that has the requested name now, it returns the entry of the present volume, because that description is
// newer.
func entryWithOptions(c *inventory.Catalog, q terms.Query, answer *terms.Answer) *inventory.Entry {
	if now, err := c.Resolve(terms.Query{Name: q.Name}); err == nil && (q.Snapshot != "" || now.Latest == answer.Latest) {
		return c.Entry(now.Volume)
	}
	return c.Entry(answer.Volume)
}

func checkDescription(e *inventory.Entry) error {
	if !e.Described {
		return e.Damage
	}
	return option.Values(e.Options).Only(option.Any).Check()
}

// wanted is the point in time or snapshot that a restore requests. If Moment and snapshot are zero, it is the newest
// state.
type wanted struct {
	client.Moment
	sum      uint64 // the checksum that ends a branch, if the request chooses one
	snapshot string
	now      time.Time
	near     bool // first try to plan with the short listings of archive.Archive.Near
}

func parseWanted(to string, now time.Time) (w wanted, err error) {
	if to == "" {
		return w, nil
	}
	if at, ok := archive.ParsePosition(to); ok {
		return wanted{Moment: client.Moment{Seq: uint64(at.Seq)}, sum: at.Sum}, nil
	}
	w.now = now
	switch w.Moment, err = client.ParseMoment(to, now); {
	case err == nil:
		return w, pointintime.CheckNotFuture(w.Moment, now)
	case errors.Is(err, client.ErrUnclearTime):
		return w, err
	case client.ValidSnapshot(to):
		return wanted{snapshot: to}, nil
	}
	return w, fmt.Errorf("an archive has no %q: want a snapshot's name, a number, a time such as 2026-01-31T15:04, or how long ago, such as -15m", to)
}

// planInTerm plans the wanted moment of the volume of archive a, which e describes. It does not accept a state from
// before the volume was activated as a standby, because another volume was in use then.
func (w *wanted) planInTerm(ctx context.Context, a *archive.Archive, e *inventory.Entry, answer *terms.Answer) (*planned, error) {
	plan, err := w.plan(ctx, a, e)
	if err != nil || w.Seq != 0 || w.snapshot != "" {
		return plan, err
	}
	if !plan.Reaches(answer.Least) && !w.Time.IsZero() { // the activation may have ended just after that time
		activated := wanted{Moment: client.Moment{Seq: uint64(answer.Least)}}
		plan, err = activated.plan(ctx, a, e)
		if err != nil && !errors.Is(notFound(err), server.ErrNotFound) {
			return nil, err
		}
	}
	if err != nil || !plan.Reaches(answer.Least) {
		return nil, fmt.Errorf("%w: volume %s has no base since its activation (no full backup in the archive)", restore.ErrNoBase, e.Name)
	}
	if !w.Time.IsZero() {
		plan.called = answer.Name
	}
	return plan, nil
}

// fallsBack reports whether the restore should read e's origin instead, after e's own plan has failed with err. A
// request for a number or a snapshot never falls back.
func (w *wanted) fallsBack(e *inventory.Entry, err error) bool {
	return errors.Is(err, restore.ErrNoBase) && !e.Unlisted && w.Seq == 0 && w.snapshot == ""
}

// planOrigin plans the restore of origin, the state from which the volume of archive a began. answer describes that
// volume, and noBase is the error of its own plan.
func planOrigin(ctx context.Context, a *archive.Archive, c *inventory.Catalog, answer, origin *terms.Answer, noBase error) (*planned, error) {
	w := wanted{Moment: client.Moment{Seq: uint64(origin.Number)}, snapshot: origin.Snapshot}
	plan, err := w.plan(ctx, &archive.Archive{Store: a.Store, Key: a.Key, Volume: origin.Volume}, c.Entry(origin.Volume))
	if err != nil {
		return nil, fmt.Errorf("%w, and the state of its source %.8s from which the volume began cannot be restored: %w", noBase, origin.Volume, err)
	}
	plan.size = max(plan.size, c.Entry(answer.Volume).Size)
	return plan, nil
}

// planOwn plans the restore of the wanted moment from the objects of a's own volume, which e describes.
func (w *wanted) planOwn(ctx context.Context, a *archive.Archive, e *inventory.Entry) (*planned, error) {
	if w.near {
		number := record.Seq(w.Seq)
		if snapshot, err := e.Snapshot(w.snapshot); err == nil {
			number = snapshot.Number
		}
		plan, err := w.planIn(ctx, a.Near(number, w.Time), e)
		if err == nil && plan.IsSure() || err != nil && !archive.IsDamage(err) && !isRefusal(notFound(err)) {
			return plan, err
		}
	}
	return w.planIn(ctx, a, e)
}

// isRefusal reports whether an error concerns the request, and not the store.
func isRefusal(err error) bool {
	return errors.Is(err, server.ErrNotFound) || errors.Is(err, server.ErrBadRequest)
}

func (w *wanted) planIn(ctx context.Context, a *archive.Archive, e *inventory.Entry) (_ *planned, err error) {
	var plan *restore.Plan
	number := record.Seq(w.Seq)
	switch {
	case w.snapshot != "":
		snapshot, err := e.Snapshot(w.snapshot)
		if err == nil {
			plan, err = restore.PlanSnapshot(ctx, a, snapshot)
		}
		if err == nil { // use the snapshot's own number and time, because the names of the archive's objects may show only an earlier number
			plan.End.Seq = snapshot.Number
			plan.End.Time = snapshot.Time.UnixNano()
		}
		return &planned{Plan: plan, from: e, size: snapshot.Size, snapshot: w.snapshot}, err
	case w.sum != 0:
		plan, err = restore.PlanPosition(ctx, a, record.Pos{Seq: number, Sum: w.sum})
		number = 0 // like the newest state, the end of a branch gives the state before an unfinished fill
	case number == 0 && !w.Time.IsZero():
		plan, err = restore.PlanAt(ctx, a, w.Time, w.now)
	default:
		plan, err = restore.NewPlan(ctx, a, func(seq record.Seq, _ int64) bool { return number == 0 || seq <= number })
	}
	if err != nil {
		return nil, err
	}
	if err := plan.CheckNumber(number); err != nil {
		return nil, err
	}
	if !plan.Reaches(number) {
		return nil, fmt.Errorf("%w: the archive does not have record number %d of volume %s; the last one before it is %d", server.ErrNotFound, number, e.Name, plan.End.Seq)
	}
	return &planned{Plan: plan, from: e, size: max(e.Size, plan.Manifest.Size)}, nil
}

func notFound(err error) error {
	switch {
	case errors.Is(err, objstore.ErrMissing), errors.Is(err, restore.ErrNoPoint), errors.Is(err, restore.ErrGap):
		return fmt.Errorf("%w: %w", server.ErrNotFound, err)
	case errors.Is(err, terms.ErrSeveral), errors.Is(err, archive.ErrKey), errors.Is(err, stamps.ErrOutOfOrder):
		return fmt.Errorf("%w: %w", server.ErrBadRequest, err)
	}
	return err
}
