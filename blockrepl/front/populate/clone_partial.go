package populate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/terms"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: clone.go, on this server or a peer. Does: creates NAME.partial with the options of the source, and makes
// a job, one run of the command, its owner. Goes to: package lifecycle, and reserve.go, which stores the job.

// placingWait bounds the wait until other clones have chosen their servers. A clone that stops waiting may choose the
// same master as those.
const placingWait = 3 * time.Second

// CreatePartial creates the partial volume for a clone of v, or finds the one from an earlier run.
func (s *Service) CreatePartial(ctx context.Context, v *volume.Volume, q client.CloneRequest) (r client.CloneReport, err error) {
	r = client.CloneReport{Volume: q.To, Source: v.Name(), SourceUUID: v.UUID().String(), Partial: q.To + client.PartialSuffix}
	given, err := cloneOptions(&q)
	if err != nil {
		return r, err
	}
	if !client.ValidName(q.To) || !client.ValidName(r.Partial) {
		return r, fmt.Errorf("%w: name %q: %w; while the clone is copied, it is called %q", server.ErrBadRequest, q.To, volume.ErrName, r.Partial)
	}
	if q.DryRun {
		defer func() {
			r.Partial = ""
			r.UUID = ""
		}() // a client that saw these would begin to copy into the partial volume
	}
	back, err := v.PointInTime().LookBack(ctx, q.At)
	if err != nil {
		return r, fmt.Errorf("%w: %w", server.ErrNotFound, err)
	}
	r.Snapshot = back.Snapshot
	back.Close()
	if !s.mayClone(ctx, v, r.Snapshot.Seq) {
		return client.CloneReport{}, fmt.Errorf("%w: the snapshot %.80q is neither in your projects nor published to them", server.ErrNotFound, q.At)
	}
	if err := r.Snapshot.CheckShown(q.At, q.AtSeq); err != nil {
		return r, err
	}
	if err := checkCloneSize(q.SizeBytes, &r.Snapshot); err != nil {
		return r, err
	}
	if err := s.server.Lifecycle().CheckGroup(ctx, record.VolumeID{}, given.Stored().Settings.Group()); err != nil {
		return r, err
	}
	r.HistorySeconds = historyOf(ctx, v, q.HistorySeconds)
	if err := s.server.Lifecycle().Available(ctx, q.To); err != nil {
		return r, err
	}
	if at, there := s.server.Lifecycle().Holder(ctx, q.To, false); there {
		return r, fmt.Errorf("%w: server %v has %s", server.ErrExists, at, q.To)
	}
	if at, err := s.locate(ctx, r.Partial, ""); err == nil {
		job := s.describeJob(writers.JobClone, v.UUID(), r.Snapshot.Seq, q.At)
		return r, s.findPartial(ctx, &at, &job, &r)
	}
	return r, s.newPartial(ctx, v, &q, given, &r)
}

// checkCloneSize validates the size that a clone of b is to have. 0 is the size of b.
func checkCloneSize(sizeBytes int64, b *client.Snapshot) error {
	if sizeBytes == 0 {
		return nil
	}
	if err := volume.CheckSize(sizeBytes); err != nil {
		return fmt.Errorf("%w: %w", server.ErrBadRequest, err)
	}
	if sizeBytes < b.SizeBytes {
		return fault.Because(client.CauseCannotShrink, fmt.Errorf("%w: the snapshot has %s; a smaller clone would cut off data", replica.ErrRefused, units.Bytes(b.SizeBytes)))
	}
	return nil
}

// mayClone reports whether the sender may read the state of v with that record number. The access check has seen only
// the name of a template, which may have passed to another snapshot.
func (s *Service) mayClone(ctx context.Context, v *volume.Volume, seq uint64) bool {
	dir := s.server.Directory()
	may := func() bool {
		scope := s.server.Scope(ctx)
		return scope.HasVolume(v.Name(), v.UUID()) || dir.Metadata().IsPublished(scope, v.UUID(), seq)
	}
	return may() || dir.Refresh(ctx, []directory.Key{directory.TemplatesKey, directory.ProjectsKey, directory.VolumeKey(v.UUID())}) == nil && may()
}

// findPartial adds the existing partial volume to the report r. If this server has a copy of that volume, findPartial
// also returns the error with which Reserve would refuse job, so that a dry run shows it.
func (s *Service) findPartial(ctx context.Context, at *lifecycle.Location, job *Job, r *client.CloneReport) error {
	r.UUID, r.Servers = at.ID.String(), []string{cmp.Or(at.Master, at.Source).String()}
	p := s.server.VolumeByID(at.ID)
	if p == nil {
		return nil
	}
	status, err := p.StatusSoon(ctx)
	if err != nil {
		return err
	}
	if copies := CopiesOf(&status); len(copies) > 0 {
		r.Servers = copies
	}
	if err := checkPartial(p, r.Partial, r.Snapshot.SizeBytes); err != nil {
		return err
	}
	table, err := p.Writers(ctx)
	if err != nil {
		return err
	}
	return s.Admit(ctx, p, table, job)
}

// CopiesOf returns the servers that have a copy of a volume, master first.
func CopiesOf(status *replica.Status) (names []string) {
	for _, m := range status.Config.Members {
		switch {
		case m.ID == status.Config.Master():
			names = slices.Insert(names, 0, m.ID.String())
		case m.Role != roster.Witness:
			names = append(names, m.ID.String())
		}
	}
	return names
}

// cloneOptions returns the options in which a clone is to differ from its source.
func cloneOptions(q *client.CloneRequest) (option.Values, error) {
	given := option.Values(q.Options).With(option.Of(q))
	err := cmp.Or(given.Check(), given.CheckMembers())
	if given[option.Image] != "" {
		err = errors.New("a clone cannot be given an image")
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", server.ErrBadRequest, err)
	}
	return given, nil
}

// historyOf returns the length of the clone's history, which defaults to the source's.
func historyOf(ctx context.Context, v *volume.Volume, wanted *int64) (seconds int64) {
	if wanted != nil {
		return *wanted
	}
	list := v.PointInTime().AllSnapshots(ctx)
	for _, h := range list.History {
		seconds = max(seconds, h.WantedSeconds)
	}
	return seconds
}

// newPartial creates the partial volume with the options of v and the given ones, and adds it to r.
func (s *Service) newPartial(ctx context.Context, v *volume.Volume, q *client.CloneRequest, given option.Values, r *client.CloneReport) error {
	status, err := v.StatusSoon(ctx)
	if err != nil {
		return err
	}
	o := inherited(&status.Config, placesAnew(q))
	// History and snapshots are set later, or they would retain the copy's writes. So is the group, which gets no snapshot
	// while one of its volumes is being filled.
	if err := o.Use(given.Only(option.Except(option.History, option.Snapshots, option.Group))); err != nil {
		return err
	}
	if err := s.server.CheckNamed(ctx, o.All()); err != nil {
		return err
	}
	o.Name = r.Partial
	o.Size = max(r.Snapshot.SizeBytes, q.SizeBytes)
	o.NoMajority = q.NoMajority
	o.Template.Began = clonedFrom(v.UUID(), r.Snapshot.Seq)
	if q.Local {
		o.Template.Source = v.UUID()
	}
	select { // place one clone at a time, or clones that start together would all choose the same master
	case s.placing <- struct{}{}:
		defer func() { <-s.placing }()
	case <-time.After(placingWait):
	}
	if o, err = s.place(ctx, o, &status.Config.Roster, q); err != nil {
		return err
	}
	if o.Size > r.Snapshot.SizeBytes { // the clone grows after the copy, so find out now whether it will fit
		if _, err := s.server.PlanVolume(ctx, o, q.IgnoreSpace); err != nil {
			return err
		}
		o.Size = r.Snapshot.SizeBytes
	}
	if !q.Local {
		// The partial volume itself becomes the clone. Its image file gets the clone's name now, because the rename
		// does not move the file.
		o.Image = filepath.Base(datadir.ImageFile("", q.To))
		o.Template.Source = record.VolumeID{}
	}
	create := s.server.CreateVolume
	if q.DryRun {
		create = s.server.PlanVolume
	}
	o, err = create(ctx, o, q.IgnoreSpace)
	r.Warning = o.Warning
	r.UUID, r.Servers, r.Degraded = o.UUID.String(), roster.Strings(slices.Concat(o.Servers, o.Async)), client.DegradedBy(roster.Strings(roster.IDs(o.Absent)))
	return err
}

func clonedFrom(source record.VolumeID, number uint64) terms.Event {
	return terms.Event{Cause: terms.Cloned, Origin: terms.Origin{Volume: source, Number: record.Seq(number)}}
}

// inherited returns the options that a clone takes from its source: all but the source's names, its group and its
// schedule of snapshots.
func inherited(source *wire.State, placedAnew bool) volume.Options {
	o := volume.Options{OnDegraded: source.ChosenPolicy(), Keep: source.Keep, Shared: source.Shared, Placement: source.Placement}
	o.Placement.HealAfter = cmp.Or(o.Placement.HealAfter, volume.NoHealing)
	o.Template.Settings = source.Settings.Chosen().Apply(roster.KeySnapshots + "= " + roster.KeyGroup + "=")
	if o.OnDegraded == roster.Majority {
		o.OnDegraded = 0 // the default, which is majority if there are enough servers
	}
	if placedAnew {
		lasting := source.Appoint(source.Move.To, 0)
		o.Copies = lasting.Count(roster.Copy)
	}
	return o
}

func placesAnew(q *client.CloneRequest) bool {
	return q.Copies != 0 || len(q.Tags) > 0 || q.Apart != ""
}

// place chooses the clone's servers, and returns o with them. Unless q says otherwise, they are the source's servers. A
// source server is replaced, where possible, if it is draining, cordoned, full or down, or if placement finds it fuller
// than others.
func (s *Service) place(ctx context.Context, o volume.Options, source *roster.Roster, q *client.CloneRequest) (volume.Options, error) {
	draining := func(id record.ServerID) bool { return s.server.Healer().Profile(id).Draining }
	cordoned := func(id record.ServerID) bool { return s.server.Healer().Profile(id).Cordoned }
	var err error
	if len(o.Servers) == 0 {
		o.Near = !placesAnew(q)
		if o.Near {
			o.TakeMembers(source)
			o.Async = slices.DeleteFunc(slices.DeleteFunc(o.Async, draining), cordoned)
		}
		var plan volume.Options
		if plan, err = s.server.PlanVolume(ctx, o, q.IgnoreSpace); err == nil {
			o.Servers = plan.Servers
			o.Witnesses = plan.Witnesses
		} else if !o.Near || slices.ContainsFunc(slices.Concat(o.Servers, o.Witnesses), cordoned) {
			return o, err
		}
		o.Near = false // after an error the source's own servers may still do, as if the operator had named them
	}
	all := o.All()
	if i := slices.IndexFunc(all, draining); i >= 0 {
		return o, cmp.Or(err, finding.Errorf("%w: server %s is being drained; first type `%v`", replica.ErrRefused, all[i], finding.Run("server undrain", all[i].String())))
	}
	return o, nil
}

// ReserveRequest is the request of reserveStep.
type ReserveRequest struct {
	Job       Job    `json:"job"`
	Name      string `json:"name"`       // the partial volume's name
	SizeBytes int64  `json:"size_bytes"` // the size of the snapshot
}

// ReserveReport is the answer to a ReserveRequest.
type ReserveReport struct {
	Servers []string `json:"servers"` // the servers with a copy, master first
	Copied  bool     `json:"copied"`  // an earlier run has copied everything
	// Members lists the partial volume's members, and Absent those that are out of sync. A server that cannot make
	// staging images omits both.
	Members []roster.Member `json:"members,omitempty"`
	Absent  []string        `json:"absent,omitempty"`
}

// Reserve makes a job the owner of the partial volume v.
func (s *Service) Reserve(ctx context.Context, v *volume.Volume, q ReserveRequest) (r ReserveReport, err error) {
	if stored, ok := writers.ParseJob(q.Job.identity()); !ok || Job(stored) != q.Job || q.Job.Kind != writers.JobClone || len(q.Job.identity()) > jobBytesMax {
		return r, fmt.Errorf("%w: job %q", server.ErrBadRequest, q.Job.identity())
	}
	if _, err := v.ImageSize(); err != nil {
		return r, fmt.Errorf("%w: %w", server.ErrNotFound, err)
	}
	if err := checkPartial(v, q.Name, q.SizeBytes); err != nil {
		return r, err
	}
	if r.Copied, err = s.reserve(ctx, v, q.Job); err != nil {
		return r, err
	}
	status, err := v.StatusSoon(ctx)
	r.Servers, r.Members, r.Absent = CopiesOf(&status), status.Config.Members, roster.Strings(status.Config.OutOfSync())
	return r, err
}

// checkPartial returns an error unless v is still called name, and has the size of the snapshot.
func checkPartial(v *volume.Volume, name string, sizeBytes int64) error {
	switch {
	case v.Name() != name:
		return finding.Errorf("%w: %s has just been renamed to %s; see `%v`, then try again", replica.ErrRefused, name, v.Name(), finding.Run("volume list"))
	case v.State().Size != sizeBytes:
		return finding.Errorf("%w: %s has %s, and this clone needs %s; choose another name; or, if nobody will finish it: %v",
			server.ErrExists, name, units.Bytes(v.State().Size), units.Bytes(sizeBytes), finding.Run("volume remove", name))
	}
	return nil
}
