package volume

import (
	"context"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Quotas holds volumes to the quotas of their projects. tenancy.Service implements it.
type Quotas interface {
	// Ceilings returns the most requests and bytes per second that v may have; 0 means no ceiling. It does not block.
	Ceilings(v *Volume) (iops, bandwidthBytes int64)
	// TakeScheduled takes a snapshot of v, or returns a *directory.QuotaError.
	TakeScheduled(ctx context.Context, v *Volume, name string) error
	// LimitsSnapshots reports whether a quota limits the snapshots of v.
	LimitsSnapshots(v *Volume) bool
	// Grant permits a change of v, or returns a refusal.
	Grant(ctx context.Context, v *Volume, c QuotaChange) (Grant, error)
	// EndAttempt gives back what an attempt at a group snapshot was granted and has not used.
	EndAttempt(ctx context.Context, v *Volume, attempt int64)
}

// QuotaChange is what a command is about to do to a volume. It sets one of SizeBytes, Snapshot and RemovesSnapshot.
type QuotaChange struct {
	SizeBytes       int64  // the new size
	Snapshot        string // the name of a new snapshot
	Scheduled       bool   // a schedule takes Snapshot, so the project's bound does not refuse it
	RemovesSnapshot bool
	// Attempt identifies the attempt at a group snapshot that takes Snapshot, or is 0. See EndAttempt.
	Attempt    int64
	NoMajority bool // without a majority, check against what the servers that answer know
	DryRun     bool
}

// Grant is the permission for a QuotaChange.
type Grant interface {
	// Epoch returns the only epoch in which the command's record may be numbered, or zero for any.
	Epoch() record.Epoch
	// End must be called when the command has returned, whatever its outcome.
	End(context.Context)
}

// Shed passes the request to the state machine, which ignores it unless this server is the master. It does not block.
func (v *Volume) Shed(request replica.Shed) { v.in.post(request) }

// PauseWrites makes the new writes of this server's clients wait for d from now on. Reads, commands and a running
// rollback continue.
func (v *Volume) PauseWrites(d time.Duration) {
	v.clients.pausedUntil.Store(int64(v.host.Monotonic() + d))
}

// awaitResume waits until the time of PauseWrites has passed.
func (c *Conn) awaitResume(ctx context.Context) error {
	paused := &c.v.clients.pausedUntil
	for until := paused.Load(); until != 0 && !c.info.rollback; until = paused.Load() {
		select {
		case <-time.After(time.Duration(until) - c.v.host.Monotonic()):
			paused.CompareAndSwap(until, 0)
		case <-c.gone:
			return ErrAborted
		case <-ctx.Done():
			return ctx.Err()
		}
		if gaveUp := c.info.Gone(); gaveUp { // such a client must not keep the volume attached
			return ErrAborted
		}
	}
	return nil
}
