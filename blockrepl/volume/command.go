package volume

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/report/explain"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: any command about a volume. Does: passes the command to the volume's loop. If it fails, says whether it
// was refused or may have taken effect. Goes to: replica.Step.

// confirmTimeouts is how many peer timeouts a command waits for a master: enough for a takeover.
const confirmTimeouts = 3

// Command posts the event built by make and waits up to commandTimeout for its Result. It retries a transient
// refusal for transientRetry, because scripts issue a command while the previous one's change is still in
// progress. The error explains a refusal to the operator. It wraps replica.ErrUnknown if the command may have
// taken effect, or may still do so.
func (v *Volume) Command(ctx context.Context, make func(id uint64) replica.Event) (replica.Result, error) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	for began := v.host.Clock(); ; {
		res, err := v.CommandOnce(ctx, make)
		if err == nil && res.Report == nil || errors.Is(err, replica.ErrUnknown) || !isTransient(&res) || v.host.Clock().Sub(began) >= transientRetry {
			return res, err
		}
		if !clock.Sleep(ctx, transientRetry/100) {
			return res, err
		}
	}
}

// CommandOnce is Command without the retries. Before a snapshot, a resize, or a change of options or members, it checks
// that the other servers answer. Other commands skip that check: Forget and Promote are meant for servers that do not
// answer, and a group snapshot must not wait while it holds writes back.
func (v *Volume) CommandOnce(ctx context.Context, make func(id uint64) replica.Event) (replica.Result, error) {
	var err error
	id, answer := v.results.Ask()
	defer v.results.Drop(id)
	ev := make(id)
	switch ev.(type) {
	case replica.CommitMark, replica.Resize:
		_, err = v.confirm(ctx, replica.Confirm{Wait: v.confirmWait(), Master: true})
	case replica.SetOptions, replica.SetMember:
		_, err = v.confirm(ctx, replica.Confirm{Wait: v.confirmWait()})
	}
	if err != nil {
		return replica.Result{}, err
	}
	if _, stops := ev.(replica.Stop); ctx.Err() != nil && !stops {
		return replica.Result{}, v.givenUp()
	}
	res, err := v.awaitChange(ctx, id, ev, answer)
	if errors.Is(err, replica.ErrUnknown) {
		err = fmt.Errorf("%w; to find out, once the volume has a master that serves it: blockrepl %s %s", err, showsOutcome(ev), v.Name())
	}
	return res, err
}

// awaitChange is like await, for an event that changes the volume.
func (v *Volume) awaitChange(ctx context.Context, id uint64, ev replica.Event, answer <-chan replica.Result) (replica.Result, error) {
	down := v.fault.reason.Load() != nil || clock.IsClosed(v.loopDone)
	res, err := v.await(ctx, id, ev, answer)
	unanswered := err != nil && res.Err == nil
	// Report the outcome as unknown if no answer came, or the volume failed or stopped during the command, because the
	// command's record may have reached a peer.
	if unanswered || !down && (errors.Is(err, replica.ErrFailed) || errors.Is(err, ErrStopped)) {
		err = fmt.Errorf("%w: %w", replica.ErrUnknown, err)
	}
	return res, err
}

// showsOutcome returns the blockrepl subcommand with which the operator can see whether ev has taken effect.
func showsOutcome(ev replica.Event) string {
	if _, ok := ev.(replica.CommitMark); ok { // a rollback begins with a snapshot too
		return "snapshot list"
	}
	return "status"
}

// await posts an event and waits for its Result. If ctx ends first, it withdraws the event.
func (v *Volume) await(ctx context.Context, id uint64, ev replica.Event, answer <-chan replica.Result) (replica.Result, error) {
	v.in.post(ev)
	select {
	case res := <-answer:
		return res, withCause(explain.Speaker{Volume: v.Name()}.Refusal(&res), res.Why)
	case <-ctx.Done():
		v.in.post(replica.Withdraw{ID: id})
		return replica.Result{}, fmt.Errorf("volume %s: %w: %w", v.Name(), replica.ErrTimeout, ctx.Err())
	}
}

// Confirm waits until this server knows the volume's present state, and returns that state as the precondition for a
// command's record. It waits through a failover, and refuses the command on a server that is cut off.
func (v *Volume) Confirm(ctx context.Context) (writers.Precondition, error) {
	return v.confirm(ctx, replica.Confirm{Wait: v.confirmWait(), Master: true, Apply: v.host.PeerTimeout})
}

// RenewLease makes a master renew a lease that has lapsed while the volume was quiescent (idle). That takes a round
// trip. State.Leased then shows whether the renewal has succeeded.
func (v *Volume) RenewLease(ctx context.Context) {
	if st := v.State(); st.Serving && !st.Leased && v.published.wasQuiescent.Load() {
		ctx, cancel := context.WithTimeout(ctx, v.host.PeerTimeout/4) // the loop may hang
		defer cancel()
		_, _ = v.confirm(ctx, replica.Confirm{Wait: v.host.PeerTimeout / 4, Master: true})
	}
}

// CommitChecked commits a command's mark. The master refuses the record if the volume's state no longer matches the
// precondition, which the command got from Confirm.
func (v *Volume) CommitChecked(ctx context.Context, b writers.Command, precondition *writers.Precondition) error {
	_, err := v.Command(ctx, func(id uint64) replica.Event {
		return replica.CommitMark{ID: id, Command: b, Precondition: precondition}
	})
	return err
}

func (v *Volume) confirmWait() time.Duration {
	return min(max(transientRetry, confirmTimeouts*v.host.PeerTimeout), commandTimeout/3)
}

func (v *Volume) confirm(ctx context.Context, ev replica.Confirm) (writers.Precondition, error) {
	id, answer := v.results.Ask()
	defer v.results.Drop(id)
	ev.ID = id
	res, err := v.await(ctx, id, ev, answer)
	if errors.Is(err, replica.ErrTimeout) {
		err = v.givenUp()
	}
	return res.Precondition, err
}

// givenUp returns the refusal of a command whose context ended before it changed anything.
func (v *Volume) givenUp() error {
	return fmt.Errorf("%w: the command ended before it changed volume %s", replica.ErrRefused, v.Name())
}

// isTransient reports whether a command was refused only because another change of the volume is under way.
func isTransient(res *replica.Result) bool {
	why := res.Why
	if res.Report != nil {
		why = res.Report.Why
	}
	return len(why) > 0 && !slices.ContainsFunc(why, func(r health.Reason) bool { return !slices.Contains(transient, r.Why) })
}

// transient lists the reasons for a refusal that end by themselves, so that Command retries. The last two occur just
// after a promotion, because the promote command returns before the new master serves.
var transient = []health.Why{health.WhyChanging, health.WhyHandsOver, health.WhyEnding, health.WhyNotNow, health.WhyBecoming, health.WhyAwaitsDisk}

// Resolve keeps this server's side of a split brain. Unless forced, it fails while clients are attached on
// the other side, because the disk would change under their file systems. If forced, it bars those clients. It also fails
// if it would delete a named snapshot, unless q accepts that loss.
func (v *Volume) Resolve(ctx context.Context, q client.ResolveRequest) (replica.Result, error) {
	var losers []string
	if v.published.split.Load() {
		there, err := askLoop(ctx, v, v.rep.OtherSide)
		if err != nil {
			return replica.Result{}, err
		}
		var attached []string
		all := v.pointInTime.AllSnapshots(ctx)
		for _, id := range there {
			if why, silent := all.Silent[id.String()]; silent && !q.Disconnect && v.host.Links.To(id) != nil { // a server without a link may be gone for good
				return replica.Result{}, fmt.Errorf("%w: server %v has a link, but did not say which clients are attached there (%s): type the same command again; or, if no client is attached there, add --disconnect", replica.ErrRefused, id, why)
			}
			for _, name := range all.Clients[id.String()] {
				attached = append(attached, name+" at "+id.String())
				losers = append(losers, name)
			}
		}
		stayers, err := askLoop(ctx, v, v.rep.StayersThere)
		if err != nil {
			return replica.Result{}, err
		}
		for _, name := range stayers {
			if !slices.Contains(losers, name) {
				attached = append(attached, name)
				losers = append(losers, name)
			}
		}
		if len(attached) > 0 && !q.Disconnect {
			slices.Sort(attached)
			return replica.Result{}, fault.Because(client.CauseInUse, fmt.Errorf("%w: clients are attached on the side that is given up: %s; unmount and detach there; or, if these clients are gone for good, add --disconnect",
				replica.ErrRefused, strings.Join(attached, ", ")))
		}
		if !q.AcceptLoss {
			if err := v.checkOverruledSnapshots(ctx, there); err != nil {
				return replica.Result{}, err
			}
		}
	}
	return v.Command(ctx, func(id uint64) replica.Event {
		return replica.Resolve{ID: id, AcceptLoss: q.AcceptLoss, DryRun: q.DryRun, Disconnect: losers}
	})
}

// checkOverruledSnapshots refuses to resolve a split brain if the other side has a named snapshot that this side lacks, or
// may have one. Any copy that is not in sync here may be on that side, besides those in there.
func (v *Volume) checkOverruledSnapshots(ctx context.Context, there []record.ServerID) error {
	own := v.State().Accepted
	overruled := slices.Concat(there, roster.Without(own.Copies(), slices.Concat(there, roster.IDs(own.InSync))...))
	names, unknown := v.pointInTime.UnlistedOn(ctx, overruled)
	var lost []string
	if len(names) > 0 {
		lost = append(lost, fmt.Sprintf("the snapshots that only the other side has (%s)", units.Some(names, lostNamesMax)))
	}
	if len(unknown) > 0 {
		lost = append(lost, fmt.Sprintf("any snapshots on %s, which cannot list them (if that may pass, type the same command again)", roster.Names(unknown)))
	}
	if len(lost) == 0 {
		return nil
	}
	// The same flag overrides the check for writes on this side, so the operator must see that refusal first.
	if _, err := v.Command(ctx, func(id uint64) replica.Event { return replica.Resolve{ID: id, DryRun: true} }); err != nil {
		return fmt.Errorf("%w; the command would also delete %s", err, strings.Join(lost, ", and "))
	}
	return fault.Loss(strings.Join(lost, ", and "))
}

// lostNamesMax bounds the snapshots that a refusal names.
const lostNamesMax = 5

// CheckNoSplit refuses a new named snapshot during a split brain, because a resolution that has already compared the sides
// would delete it unasked.
func (v *Volume) CheckNoSplit() error {
	if !v.published.split.Load() {
		return nil
	}
	return finding.Errorf("volume %s has a split brain, and takes no snapshot until you have chosen a side; see `%v`", v.Name(), finding.Run("status", v.Name()))
}

// withCause gives the state machine's refusal the cause that its first reason stands for.
func withCause(err error, why []health.Reason) error {
	if len(why) == 0 {
		return err
	}
	switch why[0].Why {
	case health.WhyShrinks:
		return fault.Because(client.CauseCannotShrink, err)
	case health.WhyOneCopy:
		return fault.Because(client.CauseNeedsOverride, err)
	case health.WhyAttachedSince:
		return fault.Because(client.CauseInUse, err)
	case health.WhyNotNow, health.WhyUnconfirmed, health.WhyNoMasterAnswers, health.WhyNoLease, health.WhyOtherMaster,
		health.WhyNoMaster, health.WhyNoMajority, health.WhyCutOff, health.WhyWaitsFor:
		return fault.Because(client.CauseUnavailable, err)
	}
	return err
}
