// Package pointintime gives access to a volume's earlier states, on whichever of its servers has them. Package
// snapshot stores those states on one server.
//
//	snapshots.go  collects the snapshots of all servers
//	lacked.go     adds those that are missing or damaged
//	moments.go    resolves a moment (a time or a record number) to a state that a server can read
//	fills.go      refuses the states in the middle of a rollback or a load
//	times.go      finds the record number that a time means
//	read.go       Reader: reads such a state, here or from a peer
//	diff.go       Changes: lists the extents that differ between two states; diff_removed.go, since a removed snapshot
//	history.go    takes the automatic snapshots
//	schedule.go   takes and removes the scheduled ones
//
// The package sees the running volume through Volume. Sweep starts its jobs.
package pointintime

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/store/apply"
	"github.com/blockrepl/blockrepl/blockrepl/store/changes"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Volume is the running volume on this server.
type Volume interface {
	Name() string
	UUID() record.VolumeID
	// State returns the state machine's position without blocking.
	State() State
	// Journal returns the volume's records, or nil before the volume is created.
	Journal() *journal.Log
	StatusSoon(context.Context) (replica.Status, error)
	Command(context.Context, func(id uint64) replica.Event) (replica.Result, error)
	// Describe adds facts about this server to a list of snapshots: its connected and recently disconnected clients,
	// its uptime, and whether a scrub has found its copy suspect.
	Describe(*client.VolumeSnapshots)
	// Present returns the volume's current state. Like a read, it first waits until this server has every write that
	// completed before the call.
	Present(context.Context) (client.Snapshot, error)
	// ChangesAfter opens the list of the blocks that have changed after the record of this copy with that number. The
	// caller closes the view.
	ChangesAfter(record.Seq) (*changes.View, error)
	// Pause waits briefly before a read is repeated. Its error ends the read.
	Pause(context.Context) error
	// Closed returns the reason why the volume has no image here.
	Closed() error

	Standby() *writers.Standby
	PendingRollback() *writers.Rollback
	CheckNoRollback() error
	// Filling returns the kind of the unfinished bulk write, such as a rollback or a restore, that leaves the volume's
	// content inconsistent. It returns "" if there is none.
	Filling() writers.FillKind
	// Spoiled returns the kind of the fill (a bulk write such as a rollback) that was in progress when a snapshot was
	// taken, or "" if the snapshot is consistent.
	Spoiled(name string, seq record.Seq) writers.FillKind
	// DriveRollback does nothing unless a rollback of the volume is pending. Then it disconnects the clients and, on
	// the master, makes one attempt to carry the rollback out.
	DriveRollback()
}

// State holds the facts about a volume on this server that the Service needs: its committed record number, its size and
// this server's role.
type State struct {
	Committed record.Seq
	Mixed     record.Seq     // the record number up to which a resync has left the image inconsistent, or 0
	Size      int64          // in bytes
	Leads     bool           // this server is the master and holds the lease
	Witness   bool           // this server is a witness and gets no records; if it was a copy before, it may still have a Store
	Roster    *roster.Roster // must not be changed
}

// Options configures a Service.
type Options struct {
	Self    record.ServerID
	Relay   *relay.Relay
	Store   *snapshot.Store // nil on a witness, or if the volume could not be opened
	Image   *image.Image    // not nil if Store is set
	Applier *apply.Applier
	Jobs    *jobs.Runner // runs the volume's background jobs
	// TakeScheduled takes a snapshot that the schedule names: of all volumes of a group, or of this volume if group is "".
	// In that case it returns a *directory.QuotaError if the volume's project may have no more snapshots.
	TakeScheduled func(ctx context.Context, group, name string) error
	// Group returns the volumes of a group, in the same order on every server.
	Group func(name string) []directory.Volume
	// InitialHistory is the length of the history until SetHistory changes it.
	InitialHistory time.Duration
	Clock          func() replica.Time
	Wall           func() time.Time
	Logger         *slog.Logger
}

// Service lists, finds and reads the earlier states of one volume, on this server or its peers. It is safe for
// concurrent use, except for Sweep and NoteInSync, which have one caller each.
type Service struct {
	v     Volume
	o     Options
	views viewCache

	scheduler    scheduler
	tidying      job
	compacting   *jobs.Job
	taking       job             // takes an automatic snapshot
	spaceSince   replica.Time    // since when the disk has had space to restart a dropped history, or 0; owned by Sweep
	seenInSync   []roster.Server // the servers that have been seen in sync; owned by NoteInSync
	hasNewInSync atomic.Bool     // a server has newly come into sync, and may not know that history is on

	firstHistory atomic.Int64 // the initial length of the history from the volume's settings, as a time.Duration; 0 if unset
}

// job is a background job that runs only when Sweep starts a step of it.
type job struct {
	*jobs.Job
	at replica.Time // when the last step began; owned by Sweep
}

// start runs step in the background, unless the job is still running an earlier step. It reports whether step was
// started.
func (j *job) start(now replica.Time, step jobs.Step) bool {
	started := j.Offer(0, step)
	if started {
		j.at = now
	}
	return started
}

// New returns the point-in-time service of v, and adds its jobs to o.Jobs.
func New(v Volume, o Options) *Service {
	add := func(name, warn string) *jobs.Job {
		return o.Jobs.Add(jobs.Kind{Name: name, Routine: true, Offered: true, Warn: warn}, nil)
	}
	t := &Service{v: v, o: o, compacting: add("compact snapshots", "")}
	t.tidying.Job, t.taking.Job = add("tend snapshots", ""), add("extend history", "")
	t.scheduler.Job = add("schedule snapshots", "the schedule of snapshots is delayed: a scheduled snapshot could not be taken or removed on time")
	return t
}

// Sweep takes and ages snapshots, closes idle views and drives a pending rollback. The volume's sweep calls
// it. It never blocks on a disk.
func (t *Service) Sweep() {
	t.autoSnapshot()
	t.sweepSchedule()
	now := t.o.Clock()
	t.views.release(now)
	passed := now.Sub(t.tidying.at)
	if t.o.Store == nil || t.o.Store.Idle() && t.v.PendingRollback() == nil || t.tidying.at == 0 {
		t.tidying.at = now
		return
	}
	if t.o.Store.Thinned() {
		t.compacting.Offer(0, t.compact)
	}
	t.tidying.start(now, func(context.Context) error {
		t.o.Store.Tidy(passed)
		t.v.DriveRollback()
		return nil
	})
}

// compact frees the disk space of removed snapshots. It then pauses the compaction job, for longer if nothing was
// freed, to keep the job's cost small.
func (t *Service) compact(ctx context.Context) error {
	began := t.o.Clock()
	freed, err := t.o.Store.Compact(ctx)
	took := t.o.Clock().Sub(began)
	pause := compactEvery
	if freed > 0 {
		t.o.Logger.Info("the space of removed snapshots is freed", "bytes", freed)
	} else {
		t.o.Logger.Debug("the space of removed snapshots is not freed yet", "err", err)
		pause = max(pause, compactShare*took)
	}
	t.compacting.Pause(pause - took)
	return nil
}

const (
	// compactEvery is the least time between two compactions.
	compactEvery = 2 * time.Second
	// After a compaction that freed nothing, the next one starts no sooner than compactShare times its duration.
	compactShare = 20
)
