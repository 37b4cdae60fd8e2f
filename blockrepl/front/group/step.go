package group

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/pointintime"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: round.go, on this server or a peer. Does: carries out one step for the volumes that this server
// leads. Goes to: replica/freeze.go.

// StepPrefix is the start of the URL path of each step of a group snapshot.
const StepPrefix = "/peer/snapshot-group/"

// The steps of a group snapshot; see the package's documentation.
var stepCheck, stepFreeze, stepTake, stepUndo, stepEnd = route("check"), route("freeze"), route("take"), route("undo"), route("end")

// stepGrant follows the step "check" for the volumes whose project has a quota of snapshots.
var stepGrant = route("grant")

// step is the route of one step of a group snapshot. It returns an outcome for each volume in Step.Here.
type step = *relay.Route[Step, []Outcome]

func route(name string) step {
	return &relay.Route[Step, []Outcome]{Path: StepPrefix + name}
}

// Step is the request with which the coordinator asks a master to carry out one step of a group snapshot.
type Step struct {
	Attempt
	Here []string `json:"here"` // the volumes that the receiver is believed to lead
}

// Outcome is the result of a Step for one volume.
type Outcome struct {
	Volume   string           `json:"-"`
	Failure  *failure         `json:"failure,omitempty"`
	Snapshot *client.Snapshot `json:"bookmark,omitempty"` // after check: an existing snapshot of that name; after take: the new snapshot
	Plan     *client.Snapshot `json:"plan,omitempty"`     // after check: the snapshot that would be taken now
	Frozen   time.Duration    `json:"frozen,omitempty"`   // after take: how long writes waited
	// NeedsGrant is set after check if the volume's project has a quota of snapshots.
	NeedsGrant bool `json:"needs_grant,omitempty"`
}

// answeredBy reports whether a peer's answer is complete: it has one outcome per volume, and each successful outcome
// has the result that step do requires.
func (q *Step) answeredBy(do step, outcomes []Outcome) bool {
	return len(outcomes) == len(q.Here) && !slices.ContainsFunc(outcomes, func(o Outcome) bool {
		return o.Failure == nil && (do == stepCheck && o.Plan == nil || do == stepTake && !q.took(o.Snapshot))
	})
}

// Serve registers the handlers for the steps of a group snapshot. check validates an attempt's name and retention.
func (s *Service) Serve(check func(Attempt) error) {
	for do, each := range map[step]action{
		stepCheck: s.check, stepGrant: s.grant, stepFreeze: (*Attempt).freeze, stepTake: (*Attempt).take, stepUndo: (*Attempt).undo, stepEnd: s.end,
	} {
		do.Serve(s.server.Relay, func(ctx context.Context, q Step) ([]Outcome, error) {
			if err := check(q.Attempt); err != nil {
				return nil, err
			}
			return s.carryOut(ctx, do, each, &q)
		})
	}
}

// action carries out one step of a group snapshot for one volume.
type action func(*Attempt, context.Context, *volume.Volume) (Outcome, error)

func (s *Service) carryOut(ctx context.Context, do step, each action, q *Step) ([]Outcome, error) {
	if q.Time == 0 {
		return nil, fmt.Errorf("%w: the attempt has no time", server.ErrBadRequest)
	}
	if err := errors.Join(CheckVolumes(q.Volumes), CheckVolumes(q.Here)); err != nil {
		return nil, err
	}
	switch do {
	case stepFreeze:
		if err := s.watch(q.Attempt, false); err != nil {
			return nil, err
		}
	case stepEnd:
		s.unwatch(watchKey{attempt: q.Time})
	}
	ctx, cancel := context.WithTimeout(ctx, takeWait) // the coordinator's deadline is not sent over the link
	defer cancel()
	outcomes := make([]Outcome, len(q.Here))
	var all sync.WaitGroup
	for i, name := range q.Here {
		all.Go(func() {
			var err error
			if v := s.volume(name, q.IDs[name]); v != nil {
				outcomes[i], err = each(&q.Attempt, ctx, v)
			} else {
				err = fmt.Errorf("server %s no longer has it", s.server.ID())
			}
			if f, ok := errors.AsType[*failure](err); ok {
				outcomes[i].Failure = f
			} else if e, ok := errors.AsType[*replica.ElsewhereError](err); ok {
				outcomes[i].Failure = transient(name, fmt.Errorf("its master has changed to %s", e.Server))
			} else if err != nil {
				outcomes[i].Failure = transient(name, err)
			}
		})
	}
	all.Wait()
	return outcomes, nil
}

// volume returns the local volume with that id or, if id is zero, that name.
func (s *Service) volume(name string, id record.VolumeID) *volume.Volume {
	if id.IsZero() {
		return s.server.Volume(name)
	}
	return s.server.VolumeByID(id)
}

// check is Attempt.check, and also refuses a volume whose project has no room for the snapshot.
func (s *Service) check(a *Attempt, ctx context.Context, v *volume.Volume) (Outcome, error) {
	o, err := a.check(ctx, v)
	o.NeedsGrant = s.server.Host().Quotas.LimitsSnapshots(v)
	if err == nil && o.NeedsGrant {
		_, err = s.server.Host().Quotas.Grant(ctx, v, volume.QuotaChange{Snapshot: a.Name, Scheduled: a.Scheduled, DryRun: true})
	}
	return o, quotaFailure(err)
}

// grant has the quota of the volume's project grant the snapshot until the step "end". It precedes the freeze, because
// writes must not wait for the cluster's majority.
func (s *Service) grant(a *Attempt, ctx context.Context, v *volume.Volume) (Outcome, error) {
	_, err := s.server.Host().Quotas.Grant(ctx, v, volume.QuotaChange{Snapshot: a.Name, Scheduled: a.Scheduled, Attempt: a.Time})
	return Outcome{}, quotaFailure(err)
}

// end is Attempt.end, and then gives back what the attempt was granted and has not used.
func (s *Service) end(a *Attempt, ctx context.Context, v *volume.Volume) (Outcome, error) {
	o, err := a.end(ctx, v)
	if err == nil {
		s.server.Host().Quotas.EndAttempt(ctx, v, a.Time)
	}
	return o, err
}

// quotaFailure turns the refusal by a quota into a failure that is not retried.
func quotaFailure(err error) error {
	if over, refused := errors.AsType[*directory.QuotaError](err); refused {
		return &failure{Text: over.Error(), OverQuota: true}
	}
	if fault.KindOf(err).Cause == client.CauseOverQuota { // the project's bound
		return &failure{Text: err.Error(), Cause: client.CauseOverQuota}
	}
	return err
}

func (a *Attempt) check(ctx context.Context, v *volume.Volume) (Outcome, error) {
	if err := checkConsistent(v); err != nil {
		return Outcome{}, err
	}
	if err := checkSettled(ctx, v); err != nil {
		return Outcome{}, err
	}
	list := v.PointInTime().AllSnapshots(ctx)
	if err := cmp.Or(v.CheckNoSplit(), pointintime.CheckRoom(list)); err != nil {
		return Outcome{}, &failure{Text: err.Error()}
	}
	if err := v.PointInTime().CheckNew(list); err != nil && !a.Scheduled {
		return Outcome{}, &failure{Text: err.Error()}
	}
	status, err := v.StatusSoon(ctx)
	plan := &client.Snapshot{Name: a.Name, Seq: uint64(v.State().Committed), Time: time.Unix(0, a.Time).UTC(), SizeBytes: status.Size, LeftSeconds: a.KeepSeconds, Held: a.Hold, AdminHeld: a.AdminHold}
	plan.Servers = roster.Strings(roster.IDs(status.Config.InSync))
	return Outcome{Snapshot: a.find(pointintime.WithMissing(list)), Plan: plan}, err
}

// checkSettled succeeds if this server is the volume's master, and has applied every snapshot that was taken during an
// earlier freeze.
func checkSettled(ctx context.Context, v *volume.Volume) error {
	v.RenewLease(ctx)
	_, err := v.Command(ctx, func(id uint64) replica.Event { return replica.Freeze{ID: id, DryRun: true} })
	return err
}

// find returns the newest snapshot with the attempt's name, or nil. The list may have an older snapshot of that name
// too, from a lagging server.
func (a *Attempt) find(list client.VolumeSnapshots) *client.Snapshot {
	for _, b := range slices.Backward(list.Snapshots) {
		if b.Name == a.Name {
			return &b
		}
	}
	return nil
}

func (a *Attempt) freeze(ctx context.Context, v *volume.Volume) (Outcome, error) {
	v.RenewLease(ctx)
	if _, err := v.Command(ctx, func(id uint64) replica.Event { return replica.Freeze{ID: id, Group: a.Time} }); err != nil {
		return Outcome{}, err
	}
	// Another command may have taken a snapshot of this name since the step "check". Fail then, because the step "take"
	// would replace that snapshot.
	if slices.ContainsFunc(v.PointInTime().Snapshots(), func(b snapshot.Snapshot) bool { return b.Name == a.Name }) {
		return Outcome{}, transient(v.Name(), fmt.Errorf("another command has just taken snapshot %s", a.Name))
	}
	return Outcome{}, nil
}

func (a *Attempt) take(ctx context.Context, v *volume.Volume) (Outcome, error) {
	order := &writers.Snapshot{Name: a.Name, Keep: time.Duration(a.KeepSeconds) * time.Second, Hold: a.Hold, AdminHold: a.AdminHold}
	res, err := v.Command(ctx, func(id uint64) replica.Event { return replica.Thaw{ID: id, Group: a.Time, Snapshot: order} })
	if err == nil {
		err = checkConsistent(v) // a rollback or a load may have begun since the step "check"
	}
	if err != nil {
		return Outcome{}, err
	}
	list := v.PointInTime().AllSnapshots(ctx)
	if b := a.find(list); a.took(b) {
		return Outcome{Snapshot: b, Frozen: res.Frozen}, nil
	}
	return Outcome{}, &failure{Text: fmt.Sprintf("volume %s: no server could keep snapshot %s", v.Name(), a.Name), Next: "see `" + finding.Run("events", v.Name()).Text + "`"}
}

// undo removes the attempt's snapshot from v. It ends the freeze first, so that a delayed step "take" cannot create the
// snapshot afterwards.
func (a *Attempt) undo(ctx context.Context, v *volume.Volume) (Outcome, error) {
	if _, err := a.end(ctx, v); err != nil {
		return Outcome{}, err
	}
	if err := checkSettled(ctx, v); err != nil {
		return Outcome{}, err
	}
	if list := v.PointInTime().AllSnapshots(ctx); !a.took(a.find(pointintime.WithMissing(list))) {
		return Outcome{}, nil
	}
	return Outcome{}, v.PointInTime().CommitSnapshot(ctx, writers.Snapshot{Name: a.Name, Remove: true})
}

func (a *Attempt) end(ctx context.Context, v *volume.Volume) (Outcome, error) {
	_, err := v.Command(ctx, func(id uint64) replica.Event { return replica.Thaw{ID: id, Group: a.Time} })
	if errors.Is(err, replica.ErrThawed) {
		err = nil
	}
	return Outcome{}, err
}

func checkConsistent(v *volume.Volume) error {
	if v.Filling() == writers.FillLoad {
		return &failure{Text: fmt.Sprintf("volume %s holds only a part of its content", v.Name()), Next: "wait for the command that fills it; or, if that was interrupted, repeat it"}
	}
	if v.PendingRollback() == nil {
		return nil
	}
	return &failure{Text: fmt.Sprintf("volume %s is going back to an earlier state", v.Name()), Next: "try again when the rollback has finished: " + finding.Run("status", v.Name()).Text}
}

func exists(volume string, b *client.Snapshot) *failure {
	return &failure{Cause: client.CauseExists, Text: fmt.Sprintf("volume %s has a snapshot %q of %s", volume, b.Name, client.FormatTime(b.Time)),
		Next: fmt.Sprintf("choose another name, or if you no longer need that snapshot: %v", finding.Run("snapshot remove", volume+"@"+b.Name))}
}
