package resync

import (
	"context"
	"errors"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/blockrepl/base/pending"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/store/changes"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Answers matches the master's responses to HashQueries. Each volume has one.
type Answers = pending.Answers[*wire.ExtentData]

// Target is a Copier's view of its volume.
type Target interface {
	// Overwriting is called before a copy changes the image.
	Overwriting(context.Context) error
	// Rely is called before a resync skips the blocks that have not changed. It durably schedules a scrub to check them
	// later, or returns why the whole image must be compared.
	Rely() error
	Resize(size int64) error // resizes the image
	Wrote(off int64)         // is called after each write to the image
	// Await retries do until the image's file system has space for it, or ctx ends.
	Await(ctx context.Context, do func() error) error
	// Unchecked is called before blocks from source are stored without sums (checksums), because the source could not
	// verify them. Lost is called after blocks that the source has lost were marked as bad here.
	Unchecked(source record.ServerID)
	Lost(record.Extent)
	// Copied is called once the resync is complete and durable. It returns new hashes of sampled blocks, by which a
	// later start recognizes the image.
	Copied() []saved.Sample
}

// Task is the state machine's instruction to start or stop a resync, with the callbacks for it, which must not block.
type Task struct {
	replica.ResyncTask
	Gate   *pacer.Gate           // may be nil
	Ask    func(*wire.HashQuery) // sends a query to the source
	Report func(replica.ResyncProgress)
	// AskBlocks sends the source a query about scattered extents. AskChanges asks it which blocks have changed.
	AskBlocks  func(*wire.BlockQuery)
	AskChanges func(context.Context, ChangeQuery) (ChangePage, error)
	// Expects reports whether the source has answers that wait for the network.
	Expects func() bool
	// Record is this server's record of changed blocks. It may be nil.
	Record *changes.Record
	// Doubted is called in place of Failed if the resync cannot be limited to the blocks changed since Known, so that
	// the whole image must be compared.
	Doubted func(why error)
	// Helpers are the other copies in sync.
	Helpers []Helper
	// Failed is called if the copy fails, but not if it is cancelled. An *image.Error concerns the local
	// image, and any other error the source's responses.
	Failed func(error)
}

// Copier overwrites a volume's image with a peer's. It runs one copy at a time.
//
// Comes from: the state machine's resync tasks. Does: starts and stops copies. Goes to: copying.go.
type Copier struct {
	destination
	jobs *jobs.Runner
	job  *jobs.Job

	mu  sync.Mutex
	cur *copying // the resync of the last submitted task, or nil
}

// destination is the image to overwrite and the other dependencies of a copy.
type destination struct {
	v       Target
	img     *image.Image
	answers *Answers
	now     func() replica.Time
}

// NewCopier returns the Copier for a volume. It starts runner, and stops with it.
func NewCopier(v Target, img *image.Image, answers *Answers, runner *jobs.Runner, now func() replica.Time) *Copier {
	s := &Copier{destination: destination{v, img, answers, now}, jobs: runner}
	s.job = runner.Add(jobs.Kind{Name: "resync", Limit: jobs.AtMost(copiesMax), Describe: s.describe}, s.step)
	runner.Start()
	return s
}

// Submit cancels the current copy and, unless o.Stop is set, starts a new one. It does not block; the new copy
// waits for the old one to end.
func (s *Copier) Submit(o Task) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.cur != nil {
		s.cur.cancel()
	}
	if o.Stop {
		return
	}
	c := &copying{destination: s.destination, task: o, began: s.now(), responses: make(chan *wire.ExtentData, inFlight), high: o.High}
	c.ctx, c.cancel = context.WithCancel(s.jobs.Context())
	c.copied.Store(o.From)
	s.cur = c
	s.job.Wake()
}

// step runs the most recently submitted resync, unless it has finished or was canceled.
func (s *Copier) step(context.Context) error {
	c := s.current()
	if c == nil {
		return nil
	}
	defer c.cancel()
	err := c.run()
	if err == nil || c.ctx.Err() != nil {
		return nil
	}
	if errors.Is(err, changes.ErrUnknown) {
		c.task.Doubted(err)
		return nil
	}
	c.task.Failed(err)
	return err
}

// current returns the resync that is running or queued, or nil.
func (s *Copier) current() *copying {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.cur == nil || s.cur.ctx.Err() != nil {
		return nil
	}
	return s.cur
}

// Progress returns the progress of the current copy, or false if there is none.
func (s *Copier) Progress() (Progress, bool) {
	c := s.current()
	if c == nil {
		return Progress{}, false
	}
	return Progress{Source: c.task.To, Done: c.copied.Load(), Total: c.task.Size, Sent: c.sent.Load(), Left: c.effort.left(s.now().Sub(c.began))}, true
}

// describe adds the resync's source and progress to its entry in the list of jobs. It implements jobs.Kind.Describe.
func (s *Copier) describe(j *client.Job) {
	if p, ok := s.Progress(); ok {
		j.Detail = "from " + p.Source.String()
		j.DoneBytes = p.Done
		j.TotalBytes = p.Total
		j.LeftSeconds = p.Left.Seconds()
	} else if j.State == client.JobQueued { // the resync was canceled while it was queued
		j.State = ""
	}
}
