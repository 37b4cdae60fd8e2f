package populate

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: clone and restore. Does: reserves a volume for one job, connects that job to the volume, and records when
// the content is complete. Goes to: the volume's client map (job.go).
//
// Safety does not depend on knowing whether an earlier job still runs. Each job writes with a higher token than the one
// before, so the master discards the earlier job's writes.

// runsRoute asks a server whether it is running the job with the id {name}.
var runsRoute = relay.Route[relay.None, bool]{Path: "GET /v1/jobs/{name}"}

const (
	// runningWait bounds a call of runsRoute. If a server takes longer to answer, its job counts as stopped.
	runningWait = 3 * time.Second
	// recordTries bounds the attempts to record a job while others attach to the volume, and recordPause
	// separates them.
	recordTries = 5
	recordPause = 100 * time.Millisecond
)

// StartJob returns a new job with a random id. The job counts as running until ctx ends or end is called.
func (s *Service) StartJob(ctx context.Context, kind string, source record.VolumeID, seq uint64, at string) (j Job, end func()) {
	j = s.describeJob(kind, source, seq, at)
	j.ID = fmt.Sprintf("%016x", rand.Uint64())
	s.running.Store(j.ID, ctx)
	return j, func() { s.running.Delete(j.ID) }
}

// describeJob returns a Job without an id, and does not register it as running. That is enough for the checks of Admit.
func (s *Service) describeJob(kind string, source record.VolumeID, seq uint64, at string) Job {
	return Job{Kind: kind, Source: source, Seq: seq, At: at[:min(len(at), atMax)], Server: s.server.ID()}
}

// StartOnce makes Runs report id until ctx ends or end is called. If id is taken, it changes nothing.
func (s *Service) StartOnce(ctx context.Context, id string) (end func(), taken bool) {
	if _, taken := s.running.LoadOrStore(id, ctx); taken {
		return func() {}, true
	}
	return func() { s.running.Delete(id) }, false
}

// Runs reports whether this server is running the job or drill with that id.
func (s *Service) Runs(id string) bool {
	ctx, ok := s.running.Load(id)
	return ok && ctx.(context.Context).Err() == nil
}

// RunsAt reports whether server at is running the job or drill with that id. It returns false if the server does not
// answer.
func (s *Service) RunsAt(ctx context.Context, at record.ServerID, id string) bool {
	runs, err := runsRoute.On(id, record.VolumeID{}).Within(runningWait).Call(ctx, s.server.Relay, at, relay.None{})
	return err == nil && runs
}

// Admit returns the reason why job j may not become the owner of volume v, or nil if it may.
func (s *Service) Admit(ctx context.Context, v *volume.Volume, table WriterGenerations, j *Job) error {
	switch owner := table.Owner(); {
	case table.Client() == "" && (isClone(v, table) || j.Kind == writers.JobClone && wire.Prefilled(v.UUID())):
		return finding.Errorf("%w: volume %s holds a complete clone; choose another name; or, if nobody needs it: %v",
			replica.ErrRefused, v.Name(), finding.Run("volume remove", v.Name()))
	case owner == nil || owner.ID == j.ID || table.Client() != "":
		return table.CheckUnused(v.Name())
	case s.RunsAt(ctx, owner.Server, owner.ID):
		return fmt.Errorf("%w: another command, at server %s, is filling volume %s with a %s; wait for it, or choose another name",
			replica.ErrRefused, owner.Server, v.Name(), s.describe(owner))
	case j.mayFollow(owner):
		return nil
	case owner.Done:
		return finding.Errorf("%w: volume %s holds a complete %s; choose another name; or, if nobody needs it: %v",
			replica.ErrRefused, v.Name(), s.describe(owner), finding.Run("volume remove", v.Name()))
	default:
		return finding.Errorf("%w: volume %s holds an unfinished %s; choose another name; or, if nobody will finish it: %v",
			replica.ErrRefused, v.Name(), s.describe(owner), finding.Run("volume remove", v.Name()))
	}
}

// describe names the content of a job, such as "clone of vol0@monday (number 12)".
func (s *Service) describe(j *Job) string {
	source := j.Source.String()
	if v := s.server.VolumeByID(j.Source); v != nil {
		source = v.Name()
	}
	if j.At != "" {
		source += "@" + j.At
	}
	return fmt.Sprintf("%s of %s (number %d)", j.Kind, source, j.Seq)
}

// reserve makes the clone job j the owner of volume v. complete is set if an earlier run of the same clone has copied
// everything.
func (s *Service) reserve(ctx context.Context, v *volume.Volume, j Job) (complete bool, err error) {
	err = recordJob(ctx, v, func(table WriterGenerations) (*Job, error) {
		owner := table.Owner()
		j.Done = owner != nil && owner.Done
		return &j, s.Admit(ctx, v, table, &j)
	})
	return j.Done, err
}

// Complete records that the job with that id has written all of v.
func Complete(ctx context.Context, v *volume.Volume, id string) error {
	return recordJob(ctx, v, func(table WriterGenerations) (*Job, error) {
		j, err := OwnedBy(v, table, id)
		if err == nil {
			j.Done = true
		}
		return j, err
	})
}

// OwnedBy returns the job with that id, provided that v is still reserved for it and has had no real client.
func OwnedBy(v *volume.Volume, table WriterGenerations, id string) (*Job, error) {
	owner := table.Owner()
	if owner == nil || owner.ID != id {
		return nil, fmt.Errorf("%w: another command has taken over volume %s, so this command stops writing to it", replica.ErrRefused, v.Name())
	}
	return owner, table.CheckUnused(v.Name())
}

// recordJob stores the job that decide returns as the owner of v. It calls decide again if the volume's client map has
// changed meanwhile.
func recordJob(ctx context.Context, v *volume.Volume, decide func(WriterGenerations) (*Job, error)) error {
	for try := 1; ; try++ {
		table, err := v.CurrentWriters(ctx)
		if err != nil {
			return err
		}
		j, err := decide(table)
		if err != nil {
			return err
		}
		if err = storeJob(ctx, v, table, *j); !errors.Is(err, volume.ErrAborted) {
			return err
		}
		if try == recordTries || !clock.Sleep(ctx, recordPause) {
			return fmt.Errorf("record the %s in volume %s: %w", j.Kind, v.Name(), err)
		}
	}
}

// storeJob makes j the owner of v, by attaching to v with j as the client identity. It returns volume.ErrAborted if
// anybody else has attached since table was read.
func storeJob(ctx context.Context, v *volume.Volume, table WriterGenerations, j Job) error {
	j.After = 0
	if owner := table.Owner(); owner != nil {
		j.After = owner.Gen
	}
	conn, err := v.AttachSelf(ctx, j.identity(), 0, table.fence())
	if err != nil {
		return err
	}
	if err := conn.Close(); err != nil {
		return err
	}
	v.AwaitRelease(ctx)
	// Check that j has become the owner, because on a shared volume the master's fence ignores other identities.
	if table, err = v.Writers(ctx); err == nil && table.Owner().identity() != j.identity() {
		return volume.ErrAborted
	}
	return err
}

// IsRestoredFromStagingImages reports whether a restore has created v from staging images, and no job has filled v
// since.
func IsRestoredFromStagingImages(v *volume.Volume, table WriterGenerations) bool {
	return wire.Prefilled(v.UUID()) && table.Owner() == nil && v.State().Roster.Settings.Get(roster.KeyContinues) != ""
}

// isClone reports whether a clone has created v from staging images. No later job may overwrite such a volume.
func isClone(v *volume.Volume, table WriterGenerations) bool {
	return wire.Prefilled(v.UUID()) && table.Owner() == nil && !IsRestoredFromStagingImages(v, table)
}

// TakeOver makes job j the owner of v, and returns the previous owner. It may be called twice, because a restore falls
// back from staging images to writing through the journal.
func (s *Service) TakeOver(ctx context.Context, v *volume.Volume, j *Job) (earlier *Job, err error) {
	err = recordJob(ctx, v, func(table WriterGenerations) (*Job, error) {
		earlier = table.Owner()
		return j, s.Admit(ctx, v, table, j)
	})
	return earlier, err
}
