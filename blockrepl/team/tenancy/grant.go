package tenancy

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/dirsync"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/team/quota"
	"github.com/blockrepl/blockrepl/blockrepl/team/settings"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a resize, a snapshot, a rollback or a snapshot schedule. Does: has a majority store the volume's larger
// charge before the command's record exists. Goes to: charge.go, which lowers the charge to the truth afterwards.
//
// Only the master grants, and the record is valid only in that master's epoch. So a grant needs no timeout: the same
// master or a later one always knows whether the record can still commit.

// attemptKept is how long the grant of a group snapshot lasts if its coordinator does not end it. The coordinator sends
// its last step within seconds.
const attemptKept = time.Minute

// Grant is the permission for a volume.QuotaChange. Its methods may be called on nil, which stands for a change that no project
// cares about.
type Grant struct {
	volume.QuotaChange
	s     *Service
	v     *volume.Volume
	epoch record.Epoch
	began replica.Time
	ended bool // the command will offer no further record
}

// Epoch returns the only epoch in which the command's record may be numbered, or zero for any.
func (g *Grant) Epoch() record.Epoch {
	if g == nil {
		return record.Epoch{}
	}
	return g.epoch
}

// End must be called when the command has returned, whatever its outcome. It gives back what the command has not used,
// at once if the outcome is known, and otherwise as soon as it is.
func (g *Grant) End(ctx context.Context) {
	if g != nil {
		g.s.end(ctx, g.v, func(other *Grant) bool { return other == g })
	}
}

// EndAttempt is Grant.End for the grant of an attempt at a group snapshot. It also counts the snapshot of an attempt
// that has needed no grant.
func (s *Service) EndAttempt(ctx context.Context, v *volume.Volume, attempt int64) {
	if len(s.dir.Metadata().Projects()) > 0 {
		s.end(ctx, v, func(g *Grant) bool { return g.Attempt == attempt })
	}
}

func (s *Service) end(ctx context.Context, v *volume.Volume, chosen func(*Grant) bool) {
	s.mu.Lock()
	for _, g := range s.grants[v.ID()] {
		g.ended = g.ended || chosen(g)
	}
	s.mu.Unlock()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), s.host.PeerTimeout)
	defer cancel()
	if master := v.State().Epoch.Server; master != s.host.ID {
		_, _ = settleRoute.Call(ctx, s.host.Relay, master, settleRequest{v.ID()}) // after an error the master's job catches up
	}
	s.settle(ctx, v)
}

// settleRoute has a volume's master call settle, after a slave has carried out a command that needed no grant.
var settleRoute = relay.Route[settleRequest, relay.None]{Path: "/peer/projects/settle"}

type settleRequest struct {
	Volume record.VolumeID `json:"volume"`
}

func (s *Service) serveSettle(ctx context.Context, q settleRequest) (relay.None, error) {
	ctx, cancel := context.WithTimeout(ctx, s.host.PeerTimeout)
	defer cancel()
	if v := s.host.ByID(q.Volume); v != nil && !q.Volume.IsZero() {
		s.settle(ctx, v)
	}
	return relay.None{}, nil
}

// settle has a majority store the charge of v after a command, so that the next command sees its effect. If it cannot,
// the job publishes the charge later.
func (s *Service) settle(ctx context.Context, v *volume.Volume) {
	awaitApplied(ctx, v)
	d, err := s.publish(ctx, v)
	if err != nil {
		s.chargeJob.WakeIn(chargeEvery)
		return
	}
	_ = s.dir.Commit(ctx, true, d.Entry()) // after an error the entry spreads by itself
}

// LimitsSnapshots reports whether a snapshot of v needs a grant.
func (s *Service) LimitsSnapshots(v *volume.Volume) bool {
	return s.Of(v).Quota.Snapshots > 0 || s.mayMeetQuota(v, client.ProjectUse{Snapshots: 1}) || s.Retained.CheckGrowth(s.Of(v)) != nil
}

// Grant checks a change of v against the quota of its project. If a quota applies, it returns a
// *replica.ElsewhereError unless this server is the master, and a *directory.QuotaError if the project has no room.
// Every error is a refusal. The command's record must be tied to Grant.Epoch, or to a precondition from before this call.
func (s *Service) Grant(ctx context.Context, v *volume.Volume, c volume.QuotaChange) (volume.Grant, error) {
	if c.Snapshot != "" && !c.Scheduled {
		if err := s.checkBound(ctx, s.Of(v)); err != nil {
			return (*Grant)(nil), err
		}
	}
	return s.grant(ctx, v, c) // the methods of a nil *Grant work, unlike those of a nil interface
}

func (s *Service) grant(ctx context.Context, v *volume.Volume, c volume.QuotaChange) (*Grant, error) {
	if growthOf(&c, v).SizeBytes > 0 {
		s.learnQuotas(ctx, v)
	}
	if len(s.dir.Metadata().Projects()) == 0 {
		return nil, nil
	}
	p := s.Of(v)
	restricted := quota.Restricts(p, growthOf(&c, v))
	if !restricted && s.mayMeetQuota(v, growthOf(&c, v)) {
		restricted = true
		c.NoMajority = true // no quota applies yet, so the change needs no majority
	}
	if restricted || c.RemovesSnapshot && p.Quota.Snapshots > 0 {
		if err := s.awaitMastership(ctx, v); err != nil {
			return nil, err
		}
	}
	g := &Grant{QuotaChange: c, s: s, v: v, epoch: v.State().Epoch, began: s.host.Clock()}
	switch {
	case !restricted && c.DryRun:
		return nil, nil
	case !restricted: // nothing is held, and End only publishes the result
		return &Grant{s: s, v: v}, nil
	case c.DryRun:
		return nil, explainChange(&c, p, s.check(ctx, g))
	}
	if quota.Restricts(p, growthOf(&c, v)) {
		defer s.ledger.Lock(ctx, p.ID)()
	}
	if err := s.check(ctx, g); err != nil {
		return nil, explainChange(&c, p, err)
	}
	if err := s.store(ctx, g); err != nil {
		g.End(ctx)
		return nil, explainChange(&c, p, err)
	}
	return g, nil
}

// learnQuotas fetches the projects and the name of v, in case this server has missed a change. It ignores a missing
// majority, because a resize needs one only if a quota is known to apply.
func (s *Service) learnQuotas(ctx context.Context, v *volume.Volume) {
	ctx, cancel := context.WithTimeout(ctx, s.host.PeerTimeout/2)
	defer cancel()
	_ = s.dir.Refresh(ctx, []directory.Key{directory.ProjectsKey, directory.VolumeKey(v.ID())})
}

// mayMeetQuota reports whether a rename could bring v under a quota that restricts a growth. Such a growth is granted
// like one under a quota, so that the rename sees the growth, or the growing command sees the new name.
func (s *Service) mayMeetQuota(v *volume.Volume, growth client.ProjectUse) bool {
	t := s.dir.Metadata()
	_, listed := t.Volume(v.ID())
	return listed && slices.ContainsFunc(t.Projects(), func(p directory.Project) bool { return quota.Restricts(p, growth) })
}

// growthOf returns what the change adds to the use of a project.
func growthOf(c *volume.QuotaChange, v *volume.Volume) (use client.ProjectUse) {
	use.SizeBytes = max(0, c.SizeBytes-v.State().Size)
	if c.Snapshot != "" {
		use.Snapshots = 1
	}
	return use
}

// explainChange rewords a missing majority for a snapshot, because the commands about snapshots have no flag for that case.
func explainChange(c *volume.QuotaChange, p directory.Project, err error) error {
	few, lacking := errors.AsType[*directory.NoMajorityError](err)
	if !lacking || c.Snapshot == "" {
		return err
	}
	return fault.Because(client.CauseUnavailable, finding.Errorf("%w: the quota of snapshots of project %s cannot be checked, because %s; %s; if they are gone for good, have an admin type: %v",
		replica.ErrRefused, p.Name, few.Reason(), few.Next(), finding.Run("project set", p.Name, "--max-snapshots", "off", "--no-majority")))
}

func (s *Service) awaitMastership(ctx context.Context, v *volume.Volume) error {
	if v.State().Serving {
		return nil
	}
	confirmed, err := v.Confirm(ctx)
	if master := confirmed.Epoch.Server; err == nil && master != s.host.ID {
		return &replica.ElsewhereError{Server: master}
	}
	return err
}

// check returns a *directory.QuotaError if the project has no room for g, judged by all that a majority has stored. The
// directory need not have the grant yet.
func (s *Service) check(ctx context.Context, g *Grant) error {
	if err := s.dir.CatchUp(ctx, g.NoMajority); err != nil {
		return err
	}
	t := s.dir.Metadata()
	d, _, err := s.entryOf(t, g.v, append(s.grantsOf(g.v), g))
	if err != nil {
		return err
	}
	if d.Charge.Epoch != g.epoch {
		return errNotMaster(g.v)
	}
	if quota.IsExempt(ctx, t, s.Of(g.v)) || g.Snapshot == "" && g.v.Standby().IsStandby() && settings.HasAdoptedQuota(t, s.Of(g.v)) {
		return nil // the source's cluster has granted this
	}
	with, _ := t.Merge(d.Entry())
	return quota.CheckGrowthOf(with, &d, growthOf(&g.QuotaChange, g.v), s.host.Wall())
}

// store has a majority store the charge with g, and then checks the quota again.
func (s *Service) store(ctx context.Context, g *Grant) error {
	s.mu.Lock()
	s.grants[g.v.ID()] = append(slices.Clip(s.grants[g.v.ID()]), g)
	s.mu.Unlock()
	d, err := s.publish(ctx, g.v)
	if err != nil {
		return err
	}
	// Only a rename or a removal overtakes the entry, and neither touches the charge.
	if err := s.dir.Commit(ctx, g.NoMajority, d.Entry()); err != nil && !errors.Is(err, dirsync.ErrOvertaken) {
		return dirsync.AsRefusal(err)
	}
	return s.check(ctx, g)
}

// TakeScheduled takes a snapshot that the schedule of v names. Errors are those of Grant and of the command.
func (s *Service) TakeScheduled(ctx context.Context, v *volume.Volume, name string) error {
	var precondition *writers.Precondition
	if s.LimitsSnapshots(v) {
		confirmed, err := v.Confirm(ctx)
		if err != nil {
			return err
		}
		precondition = confirmed.For(name)
	}
	g, err := s.grant(ctx, v, volume.QuotaChange{Snapshot: name}) // whatever the bound, because only new snapshots let old ones go
	if err != nil {
		return err
	}
	defer g.End(ctx)
	return v.CommitChecked(ctx, writers.Snapshot{Name: name}.Mark(), precondition)
}
