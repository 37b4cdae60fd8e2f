package standby

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharemeta"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: activate_all.go. Does: on a standby's master, applies the rest of the archive, rolls back to the last
// consistent state if need be, and admits writers (rules Y2 and Y4). Goes to: the archiver, which describes the volume
// as the successor of its source.
//
// A single record in the standby's journal decides the activation. If that record also begins a rollback, any later
// master can finish the activation without the command.

var activateRoute = relay.Route[activateRequest, activated]{Path: "/peer/standby/{name}/activate", Long: true}

// activateRequest asks a master to activate one standby.
type activateRequest struct {
	client.ActivateRequest
	// CheckName leaves the volume a standby if its source turns out to have another name.
	CheckName bool `json:"check_name,omitempty"`
	// Again is set when the request is repeated, because the outcome of an earlier attempt is unknown.
	Again bool `json:"again,omitempty"`
}

// activated is the outcome of the activation of one standby.
type activated struct {
	client.Activation
	Lacks []string `json:"lacks,omitempty"` // the source's snapshots of which the standby has no copy
	// WrongCopies lists the snapshots whose copies have differed, and have not been proven since.
	WrongCopies []string `json:"wrong_copies,omitempty"`
	// Renamed is the source's name, if CheckName has prevented the activation.
	Renamed string `json:"renamed,omitempty"`
}

const (
	// finalCatchUpTries bounds the failed attempts to apply the rest of a reachable archive before an activation.
	finalCatchUpTries = 3
	// announcedWait is how long an activation waits for records that only a heartbeat of the source has announced. It
	// is short, because after a disaster they never reach the archive. storedWait is the wait for records that the
	// manifest shows to be stored.
	announcedWait = 5 * time.Second
	storedWait    = time.Minute
	// activationRetry is the pause between two attempts while an activation waits for records or for a master.
	activationRetry = 500 * time.Millisecond
	// activationPoll is the pause between two checks whether an activation's rollback has ended.
	activationPoll = 100 * time.Millisecond
)

// activation returns a standby's entry in the report: the record number and the time of the source's state that it
// holds.
func activation(name string, id record.VolumeID, s *writers.Standby) activated {
	return activated{Activation: client.Activation{Volume: name, UUID: id.String(), SourceUUID: s.Has.Volume.String(), Number: uint64(s.Has.Seq), Time: timeOf(s.Has.Time)}}
}

// activateOne turns the standby v into a writable volume. It runs on v's master.
func (s *Service) activateOne(ctx context.Context, v *volume.Volume, request activateRequest) (r activated, err error) {
	q := request.ActivateRequest
	f := s.followerOf(v)
	if !q.DryRun {
		release, err := f.lockForCommand(ctx)
		if err != nil {
			return r, err
		}
		defer release()
	}
	if _, err := v.Confirm(ctx); err != nil {
		return r, err
	}
	state := v.Standby()
	switch {
	case state == nil:
		return r, fmt.Errorf("%w: volume %s is no standby", replica.ErrRefused, v.Name())
	case state.Phase == writers.Active, state.Phase == writers.Activating:
		r = activation(v.Name(), v.UUID(), state)
		r.Already = state.Phase == writers.Active
		r.Share = sharemeta.DormantIn(s.server.Directory().Metadata(), v.UUID())
		if q.DryRun {
			return r, nil
		}
		if err := s.awaitActivation(ctx, v); err != nil {
			return r, err
		}
		if request.Again || !r.Already { // the master that began the activation may have died before it told the source's cluster
			s.announce(ctx, v)
		}
		return r, nil
	}
	var answered *session
	incomplete := ""
	reached := state // in a dry run, the state to which the catch-up would lead
	switch {
	case state.Phase != writers.Following || q.All && state.Source.Removed:
	case q.IgnoreArchive:
		incomplete = "the archive was not read"
	case q.DryRun:
		answered, reached, incomplete = s.previewCatchUp(ctx, v, f)
	default:
		answered, incomplete = s.finalCatchUp(ctx, v, f)
		state = v.Standby()
		reached = state
	}
	if q.All && reached.Phase == writers.Following && reached.Source.Removed {
		return activated{Activation: client.Activation{Volume: v.Name(), UUID: v.UUID().String(), Skipped: "its source was removed"}}, nil
	}
	if request.CheckName && answered != nil && !q.DryRun && answered.isRenamed() {
		return activated{Renamed: answered.source.Name}, nil
	}
	next, b, err := s.decide(ctx, v, reached, &q, incomplete)
	r = activation(v.Name(), v.UUID(), &next)
	wrong := f.knownDifference(state)
	unrepaired := ""
	if incomplete == errUnchecked.Error() {
		unrepaired = incomplete
	} else if wrong == "" {
		wrong = f.pendingRepair(reached, answered != nil)
	}
	if wrong == "" && f.restsOnRebuiltManifest(reached) {
		wrong = "the source's manifest had to be rebuilt, so the archive no longer knows whether the standby's state was found wrong or was abandoned"
	}
	doubt := f.doubtBranch(ctx, reached, answered)
	r.WrongCopies = wrongCopies(state)
	if why := cmp.Or(doubt, wrong, unrepaired, describeWrongCopies(r.WrongCopies)); why != "" && err == nil && !q.AcceptLoss {
		err = fault.Because(client.CauseNeedsOverride, finding.Errorf("%w: %s; to go on with the standby's own state of %s: %v",
			replica.ErrRefused, why, client.FormatTime(r.Time), finding.Run("backup activate", v.Name(), "--accept-loss")))
	}
	if doubt != "" {
		wrong = strings.TrimPrefix(wrong+"; "+doubt, "; ")
	} else if reached.Phase == writers.Following && reached.Has.Void {
		wrong = strings.TrimPrefix(wrong+"; the source's records no longer continue the standby's state", "; ")
	}
	if wrong != "" {
		incomplete = strings.TrimPrefix(incomplete+"; "+wrong, "; ")
	}
	r.Incomplete = incomplete
	r.WrongBlocks = wrong != "" || unrepaired != ""
	r.Share = sharemeta.DormantIn(s.server.Directory().Metadata(), v.UUID())
	if answered != nil {
		r.Lacks = answered.lacking()
	}
	if err != nil || q.DryRun {
		return r, err
	}
	if _, err := v.CommitStandby(ctx, next, b, nil); err != nil {
		return r, err
	}
	v.PostNote(&replica.Note{Text: replica.NoteActivated, Args: []any{"source", r.SourceUUID, "number", r.Number, "time", client.FormatTime(r.Time), "incomplete", incomplete}})
	if err := s.awaitActivation(ctx, v); err != nil {
		return r, err
	}
	if answered != nil {
		s.announce(ctx, v)
	}
	return r, nil
}

// finalCatchUp applies the records that the archive still has for a standby. It returns the last session, already closed,
// or nil if it could not read the archive. incomplete says why the standby may lack writes of its source, or is "".
func (s *Service) finalCatchUp(ctx context.Context, v *volume.Volume, f *follower) (answered *session, incomplete string) {
	var err error
	for began, failures := time.Now(), 0; ; {
		asking, cancel := context.WithTimeout(ctx, answerWait)
		x, unread := s.openSession(asking, v, f)
		cancel()
		if unread != nil {
			return answered, "the archive cannot be read: " + cmp.Or(err, unread).Error()
		}
		if answered, err = x, x.noteSource(ctx); err == nil {
			err = x.catchUp(ctx)
		}
		if err == nil {
			err = x.catchUpWithRepairs(ctx)
		}
		if x.source.Described && !x.state.Source.Removed {
			_ = x.followRemovals(ctx) // the error is ignored, because a failure to remove snapshots must not stop the activation
		}
		_, _ = x.mirror(ctx) // the error is ignored, because a failure to copy options must not stop the activation
		x.close()
		again := time.Since(began) < x.patience()
		if err != nil && !errors.Is(err, errGap) && !errors.Is(err, errRollsBack) {
			failures++
			again = again || failures < finalCatchUpTries
		}
		if !again || !clock.Sleep(ctx, activationRetry) {
			break
		}
	}
	return answered, f.whyIncomplete(v.Standby(), err)
}

// previewCatchUp is the dry run of finalCatchUp. reached is the state that the standby would have afterwards.
func (s *Service) previewCatchUp(ctx context.Context, v *volume.Volume, f *follower) (answered *session, reached *writers.Standby, incomplete string) {
	asking, cancel := context.WithTimeout(ctx, answerWait)
	defer cancel()
	x, err := s.openSession(asking, v, f)
	if err != nil {
		return nil, v.Standby(), "the archive cannot be read: " + err.Error()
	}
	defer x.close()
	next := *x.state
	if x.source.Described {
		next.Source.Removed = !x.source.Removed.IsZero()
	}
	next.Rebuilt = rebuiltAfter(x.state, x.source.Manifest)
	abandoned, err := x.isAbandoned(ctx, next.Has)
	if err != nil {
		return x, &next, f.whyIncomplete(&next, err)
	}
	next.Has.Void = next.Has.Void || abandoned
	end, err := x.newestState(ctx)
	if end != (writers.Moment{}) && !isBehind(&next, end) {
		next.Has = end
		next.DirtyInterval = nil
	}
	next.Has.Break = x.state.Has.Break
	if err == nil {
		if _, err = x.planRepairs(ctx); err == nil {
			next.Has.Break = 0
		}
	}
	return x, &next, f.whyIncomplete(&next, err)
}

// newestState returns the source's newest consistent state in the archive. With errRollsBack, that state is valid too.
func (x *session) newestState(ctx context.Context) (writers.Moment, error) {
	if same := x.source.SameAs; x.source.OnlyShares() {
		return writers.Moment{Volume: x.state.Source.Volume, Seq: same.Last, Time: same.Until.UnixNano()}, nil
	}
	plan, err := restore.PlanNewest(ctx, x.a)
	if err != nil {
		return writers.Moment{}, err
	}
	if plan.Unfinished != nil {
		err = errRollsBack
	}
	end := plan.End
	return writers.Moment{Volume: x.state.Source.Volume, Seq: end.Seq, Sum: end.Sum, Epoch: plan.Manifest.EpochAt(end.Seq), Time: end.Time}, err
}

// whyIncomplete says why a standby in that state may lack writes of its source, or returns "". err ended its catch-up.
func (f *follower) whyIncomplete(state *writers.Standby, err error) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case f.leftOut:
		return "the source has backup=no, so the archive lacks its writes since then"
	case errors.Is(err, errGap):
		return "the archive has later records, but lacks those before them, so the standby cannot apply the later ones"
	case errors.Is(err, errRollsBack):
		return "the source began a rollback, an init or a restore at that moment, and the archive does not have the end of that operation"
	case err != nil:
		return err.Error()
	case !f.has(state):
		return fmt.Sprintf("the source had reached record number %d at %s, which is not in the archive", f.number, client.FormatTime(f.spoke))
	}
	return ""
}

// patience returns how long an activation waits for records that the source has announced, but that the archive does
// not list yet.
func (x *session) patience() time.Duration {
	x.f.mu.Lock()
	defer x.f.mu.Unlock()
	h := x.source.Manifest
	switch {
	case x.f.has(x.state), x.server.Wall().Sub(x.f.spoke) > archive.LiveFor:
		return 0
	case h != nil && len(h.Timelines) > 0 && h.Timelines[len(h.Timelines)-1].From.Seq <= x.state.Has.Seq && h.End().Seq > x.state.Has.Seq:
		return storedWait
	}
	return announcedWait
}

// decide returns the standby state whose commit activates v, and the rollback that must go with it, if any. It returns
// an error if v cannot be activated.
func (s *Service) decide(ctx context.Context, v *volume.Volume, state *writers.Standby, q *client.ActivateRequest, incomplete string) (next writers.Standby, b writers.Command, err error) {
	now := s.server.Wall()
	next = *state
	b = writers.NoCommand
	next.Phase = writers.Active
	next.Generation = state.Generation + 1
	next.Activated = now.UnixNano()
	next.DirtyInterval = nil
	next.Successor = nil
	if by := state.Successor; by != nil {
		next.Generation = by.Generation + 1
		next.Source = writers.Source{Volume: by.Volume}
		next.Has = writers.Moment{Volume: v.UUID(), Seq: v.State().Committed, Time: now.UnixNano()}
	}
	if incomplete != "" {
		incomplete = " (" + incomplete + ")"
	}
	switch {
	case next.Has == writers.Moment{}:
		return next, b, finding.Errorf("%w: the standby's first copy is not complete%s; repeat this when the archive answers; or, if nobody needs it: %v",
			replica.ErrRefused, incomplete, finding.Run("volume remove", v.Name()))
	case next.Has.Volume == v.UUID() && !q.AcceptLoss:
		return next, b, fault.Because(client.CauseNeedsOverride, finding.Errorf("%w: the volume lacks what its successor has written%s; follow the archive of the successor (the standby that was activated elsewhere), and wait until `%v` shows no lag; or, to give those writes up: %v",
			replica.ErrRefused, incomplete, finding.Run("status"), finding.Run("backup activate", v.Name(), "--accept-loss")))
	case state.DirtyInterval == nil:
		return next, b, nil
	}
	list := v.PointInTime().AllSnapshots(ctx)
	consistent, err := list.Find(writers.ConsistentSnapshot, now)
	if err != nil {
		return next, b, fault.Because(client.CauseUnavailable, fmt.Errorf("%w: the standby is between two states of its source%s, and no server that answers has the earlier, consistent state: %v", replica.ErrRefused, incomplete, err))
	}
	next.Phase = writers.Activating
	return next, writers.Rollback{Name: "standby-mixed", To: record.Seq(consistent.Seq)}.Begin(), nil
}

// awaitActivation waits until the activation of v is committed and its rollback, if any, has ended, so that v accepts
// writers.
func (s *Service) awaitActivation(ctx context.Context, v *volume.Volume) error {
	for {
		err := s.finishActivation(ctx, v)
		state := v.Standby()
		stall := v.Local().RollbackStall
		switch {
		case err == nil && state.Phase != writers.Activating && v.State().Committed >= state.Seq:
			return nil
		case err == nil && (stall != nil && stall.Repeated || !v.State().Leads):
			err = errors.New("the standby is still going back to its last consistent state")
		case err == nil && !clock.Sleep(ctx, activationPoll):
			err = ctx.Err()
		}
		if err != nil {
			return finding.Errorf("%w: the activation of %s has begun: %v; see `%v`, and repeat the command", replica.ErrIncomplete, v.Name(), err, finding.Run("status", v.Name()))
		}
	}
}

// finishActivation moves v from the phase Activating to Active, which admits writers, once its rollback has ended.
func (s *Service) finishActivation(ctx context.Context, v *volume.Volume) error {
	next := *v.Standby()
	if next.Phase != writers.Activating || v.PendingRollback() != nil {
		return nil
	}
	next.Phase = writers.Active
	next.Activated = s.server.Wall().UnixNano()
	_, err := v.CommitStandby(ctx, next, writers.Snapshot{Name: writers.ConsistentSnapshot, Remove: true}.Mark(), nil)
	return err
}

// announce writes a note into the followed archive, if this cluster may write there. The note tells the source's
// cluster that v has succeeded the source. The archiver writes the same note into this cluster's own archive, which may
// be a different one.
func (s *Service) announce(ctx context.Context, v *volume.Volume) {
	policy, err := s.policyOf(v.Standby())
	if err != nil {
		return // v has kept its own content and never followed an archive, so there is nobody to tell
	}
	ctx, cancel := context.WithTimeout(ctx, answerWait/2)
	defer cancel()
	st := v.State()
	d := archive.Description{Cluster: s.server.Cluster(), Name: v.Name(), Size: st.Size, Continues: uploader.Succeeds(v),
		Server: s.server.ID().String(), Written: s.server.Wall().UTC(), Number: st.Committed}
	p, err := s.open(policy)
	if err == nil {
		err = p.of(v.UUID()).PutSuccessor(ctx, d)
	}
	if err != nil {
		s.server.Logger().Info("cannot record the activation in the followed archive, so the source's cluster does not learn of it there", "volume", v.Name(), "err", err)
	}
}
