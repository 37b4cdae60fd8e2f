package group

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/fair"
	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/pointintime"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the snapshot command with several volumes, or a group's schedule. Does: runs attempts until one succeeds,
// and undoes the attempts that fail. Goes to: round.go.

// Service is one server's part in group snapshots, as coordinator and as master. It is safe for concurrent use.
type Service struct {
	server *server.Server
	log    *slog.Logger

	mu      sync.Mutex                 // guards watches
	watches map[watchKey]chan struct{} // each channel is closed when its watch ends, as at the step "end"
	teams   fair.Pool                  // the watches again, by the project of their first volume
}

// New returns the Service of a server.
func New(server *server.Server, log *slog.Logger) *Service {
	return &Service{server: server, log: log, watches: map[watchKey]chan struct{}{}}
}

// Attempt is one try to snapshot a group of volumes at the same instant.
type Attempt struct {
	Time        int64    `json:"time"` // the time of all its snapshots, in ns since 1970; identifies the attempt
	Name        string   `json:"name"`
	KeepSeconds int64    `json:"keep_seconds,omitempty"`
	Volumes     []string `json:"volumes"`
	// IDs maps each volume's name to the id that the name had when the command began.
	IDs  map[string]record.VolumeID `json:"ids,omitempty"`
	Hold bool                       `json:"hold,omitempty"`
	// AdminHold is that of writers.Snapshot.
	AdminHold bool `json:"admin_hold,omitempty"`
	// Scheduled is set if a schedule takes the snapshot. Neither a full disk nor a project's bound refuses it then,
	// because only new snapshots let the old ones go.
	Scheduled bool `json:"scheduled,omitempty"`
}

// took reports whether this attempt took snapshot b. b may be nil.
func (a *Attempt) took(b *client.Snapshot) bool { return b != nil && b.Time.UnixNano() == a.Time }

// CheckVolumes validates the list of a group's volumes.
func CheckVolumes(volumes []string) error {
	if len(volumes) == 0 || len(volumes) > client.GroupMax {
		return fmt.Errorf("%w: %d volumes; a group has 1 to %d", server.ErrBadRequest, len(volumes), client.GroupMax)
	}
	for i, name := range volumes {
		if !client.ValidName(name) {
			return fmt.Errorf("%w: volume %q: %w", server.ErrBadRequest, name, volume.ErrName)
		}
		if slices.Contains(volumes[:i], name) {
			return fmt.Errorf("%w: volume %s is named twice", server.ErrBadRequest, name)
		}
	}
	return nil
}

// Take snapshots all volumes of a valid request at one instant, or none of them. It removes the snapshots of a failed
// attempt even after ctx has ended.
func (s *Service) Take(ctx context.Context, q *client.GroupSnapshotRequest) (client.GroupSnapshotReport, error) {
	ids := map[string]record.VolumeID{} // the first attempt resolves the names to these ids
	adminHold := q.Hold && pointintime.HoldsAsAdmin(ctx)
	return s.take(ctx, Attempt{Name: q.Name, KeepSeconds: q.KeepSeconds, Volumes: q.Volumes, IDs: ids, Hold: q.Hold, AdminHold: adminHold}, q.DryRun)
}

// TakeScheduled is the server's volume.GroupSnapshotFunc.
func (s *Service) TakeScheduled(ctx context.Context, group, snapshot string) error {
	a := Attempt{Name: snapshot, IDs: map[string]record.VolumeID{}, Scheduled: true}
	for _, v := range s.server.Directory().Metadata().Group(group) {
		a.Volumes = append(a.Volumes, v.Name)
		a.IDs[v.Name] = v.ID
	}
	err := CheckVolumes(a.Volumes)
	if err == nil {
		_, err = s.take(ctx, a, false)
	}
	if err != nil {
		return fmt.Errorf("group %s: %w", group, err)
	}
	return nil
}

// take repeats the attempt a, each time with a new Time, until it succeeds or fails for good.
func (s *Service) take(ctx context.Context, a Attempt, dryRun bool) (client.GroupSnapshotReport, error) {
	for began, pause := time.Now(), pauseMin; ; pause = backoff.Between(pauseMin, pauseMax).Next(pause) {
		// The time identifies the attempt. A random offset keeps apart two commands that read the same time from the
		// clock.
		a.Time = s.server.Wall().Add(-rand.N(100 * time.Microsecond)).UnixNano()
		report, err := s.try(ctx, s.newRound(a), dryRun)
		if err == nil && a.AdminHold && !dryRun {
			for _, name := range a.Volumes {
				err = errors.Join(err, s.server.Lifecycle().ConfirmHold(ctx, a.IDs[name]))
			}
		}
		f, failed := errors.AsType[*failure](err)
		if !failed {
			return report, err
		}
		vanished := f.Code == client.CodeNotFound && pause > pauseMin // the first attempt found the volume, so links must be down; try again
		if !f.Transient && !vanished || time.Since(began) >= tryFor || !clock.Sleep(ctx, pause/2+rand.N(pause/2)) {
			return report, f.refusal()
		}
	}
}

// try runs one attempt. If it returns a *failure, no volume has a snapshot from this attempt.
func (s *Service) try(ctx context.Context, r *round, dryRun bool) (none client.GroupSnapshotReport, err error) {
	checked := r.run(ctx, stepCheck, stepWait, r.Volumes)
	for i, o := range checked {
		if o.Snapshot != nil {
			checked[i].Failure = exists(o.Volume, o.Snapshot)
		}
	}
	if f := worstFailure(checked); f != nil {
		return none, f
	}
	if dryRun {
		for i := range checked {
			checked[i].Snapshot = checked[i].Plan
		}
		return r.report(checked), nil
	}

	// From here on the masters hold writes until the next step arrives, so that step is sent even if the operator has
	// cancelled.
	detached := context.WithoutCancel(ctx)
	var limited []string
	for _, o := range checked {
		if o.NeedsGrant {
			limited = append(limited, o.Volume)
		}
	}
	if f := worstFailure(r.run(ctx, stepGrant, takeWait, limited)); f != nil {
		r.end(detached)
		return none, f
	}
	if f := worstFailure(r.run(ctx, stepFreeze, freezeWait, r.Volumes)); f != nil {
		r.end(detached)
		return none, f
	}
	taken := r.run(detached, stepTake, takeWait, r.Volumes)
	f := worstFailure(taken)
	if f == nil {
		r.end(detached)
		return r.report(taken), nil
	}
	if left := r.undo(detached, undoFor); len(left) > 0 { // do not send the step "end", so that the masters keep trying to undo
		_ = s.watch(r.Attempt, true) // if the watch cannot start, the error below still says what to do
		return none, &client.CommandError{Code: client.CodeTimeout,
			Text: fmt.Sprintf("the group is incomplete: %s; snapshot %s may remain on %s", f.Text, r.Name, strings.Join(left, " ")),
			Next: fmt.Sprintf("the servers remove it when they can; if it stays: %v", finding.Run("snapshot remove", strings.Fields(strings.Join(r.Volumes, "@"+r.Name+" ")+"@"+r.Name)...))}
	}
	r.end(detached)
	return none, f
}

func (r *round) report(outcomes []Outcome) client.GroupSnapshotReport {
	report := client.GroupSnapshotReport{Name: r.Name}
	for _, o := range outcomes {
		report.Snapshots = append(report.Snapshots, client.SnapshotReport{Volume: o.Volume, Snapshot: *o.Snapshot})
		report.HeldSeconds = max(report.HeldSeconds, o.Frozen.Seconds())
	}
	return report
}

// Remove removes a snapshot from those volumes of a valid request that have it.
func (s *Service) Remove(ctx context.Context, q *client.GroupSnapshotRequest) (client.GroupSnapshotReport, error) {
	report := client.GroupSnapshotReport{Name: q.Name}
	ids := map[string]record.VolumeID{}
	masters := map[string]record.ServerID{}
	for _, name := range q.Volumes { // locate all volumes first, so that a mistyped name does not pass for a volume without the snapshot
		master, err := s.locate(ctx, name, ids)
		if err != nil {
			return report, err
		}
		masters[name] = master
	}
	if err := s.checkNoneHeld(ctx, q, ids, masters); err != nil {
		return report, err
	}
	removal := client.SnapshotRequest{Name: q.Name, Remove: true, AsPlatform: q.AsPlatform, DryRun: q.DryRun}
	var failures []string
	outcome := replica.ErrRefused
	for _, name := range q.Volumes {
		one, err := server.SnapshotRoute.On(name, ids[name]).Command(ctx, s.server.Relay, masters[name], removal)
		if e, ok := errors.AsType[*client.CommandError](err); err == nil {
			report.Snapshots = append(report.Snapshots, one)
		} else if !ok || e.Code != client.CodeNotFound {
			failures = append(failures, fmt.Sprintf("volume %s: %v", name, err))
			if !client.IsRefusal(err) || client.CauseOf(err) == client.CauseUnclassified {
				outcome = replica.ErrUnknown
			}
		}
	}
	if len(report.Snapshots) > 0 && !q.DryRun && errors.Is(outcome, replica.ErrRefused) {
		outcome = replica.ErrIncomplete
	}
	switch {
	case len(failures) > 0:
		return report, fmt.Errorf("%w: snapshot %s may remain; repeat the command: %s", outcome, q.Name, strings.Join(failures, "; "))
	case len(report.Snapshots) == 0:
		return report, fmt.Errorf("%w: none of the volumes has a snapshot %q", server.ErrNotFound, q.Name)
	}
	return report, nil
}

// checkNoneHeld refuses to remove a group of which any snapshot is held, so that the group stays whole.
func (s *Service) checkNoneHeld(ctx context.Context, q *client.GroupSnapshotRequest, ids map[string]record.VolumeID, masters map[string]record.ServerID) error {
	var held, steps []string
	for _, name := range q.Volumes {
		_, err := server.SnapshotRoute.On(name, ids[name]).Command(ctx, s.server.Relay, masters[name], client.SnapshotRequest{Name: q.Name, Remove: true, AsPlatform: q.AsPlatform, DryRun: true})
		refused := client.CauseOf(err) == client.CauseHeld
		if e, ok := errors.AsType[*client.CommandError](err); err != nil && !refused && (!ok || e.Code != client.CodeNotFound) {
			return fmt.Errorf("volume %s: %w", name, err)
		}
		if refused {
			held = append(held, name)
			steps = append(steps, finding.Run("snapshot release", name+"@"+q.Name).Text)
		}
	}
	if len(held) == 0 {
		return nil
	}
	kind := fault.Kind{Cause: client.CauseHeld, Next: "if nobody needs it, release it first: " + strings.Join(steps, "; ")}
	return kind.New(fmt.Sprintf("snapshot %s of %s is held", q.Name, strings.Join(held, " ")))
}

// Protects reports whether a hold forbids the removal of b. Kubernetes and Proxmox may remove their own snapshots, which are
// always held, unless an admin holds them too.
func Protects(b *client.Snapshot, asPlatform bool) bool {
	return b.Held && (b.AdminHeld || !asPlatform || !snapshot.AlwaysHeld(b.Name))
}
