package populate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the volume clone command. Does: runs the steps of a clone, each on a server that has the volume. Goes to:
//
//	clone_partial.go  creates the placeholder NAME.partial, and reserves it for this run
//	clone_local.go    each server copies the snapshot, locally if it has that, and NAME is created on those copies
//	clone_fill.go     if they cannot: the snapshot is written to NAME.partial, which is then renamed
//
// Only the first step goes by name. After any interruption the same command resumes the clone, and removing the
// partial volume abandons it.

// retryDelay is the pause before another server continues a clone's failed copy.
const retryDelay = time.Second

// partTime is how long one call of Stage or Fill copies data. It thus sets the interval of progress reports, and how
// much work is repeated after a failure.
const partTime = 2 * time.Second

// The steps of a clone, each sent to a server that has the volume. createPartialStep addresses the source volume, and
// the others the partial volume NAME.partial. In the routes, "draft" means a staging image.
var (
	createPartialStep     = Step[client.CloneRequest, client.CloneReport]("clone")
	reserveStep           = Step[ReserveRequest, ReserveReport]("reserve")
	stageStep             = Step[StageRequest, client.FillReport]("draft")
	fetchStagingImageStep = Step[FetchStagingImageRequest, client.FillReport]("fetch-draft")
	createCloneStep       = Step[CreateCloneRequest, CreateCloneReport]("create-clone")
	fillStep              = Step[client.FillRequest, client.FillReport]("fill")
)

// Step returns the route of a long step that is addressed to a volume.
func Step[Request, Report any](name string) relay.Route[Request, Report] {
	return relay.Route[Request, Report]{Path: "/v1/volumes/{name}/" + name, Long: true}
}

// Serve registers the handlers for the steps of clones. They also run the steps that this server sends to
// itself.
func (s *Service) Serve() {
	ServeStep(s, createPartialStep, s.CreatePartial)
	ServeStep(s, reserveStep, s.Reserve)
	ServeStep(s, stageStep, s.Stage)
	ServeStep(s, fetchStagingImageStep, s.FetchStagingImage)
	ServeStep(s, createCloneStep, s.CreateClone)
	ServeStep(s, fillStep, s.Fill)
	runsRoute.Serve(s.server.Relay, func(ctx context.Context, _ relay.None) (bool, error) {
		return s.Runs(relay.CallOf(ctx).Volume.Name), nil
	})
}

// ServeStep registers run as the handler of a step on the server of s.
func ServeStep[Request, Report any](s *Service, rt relay.Route[Request, Report], run func(context.Context, *volume.Volume, Request) (Report, error)) {
	rt.Serve(s.server.Relay, func(ctx context.Context, q Request) (none Report, err error) {
		v, err := s.server.Host().Called(ctx)
		if about := relay.CallOf(ctx).Volume; err != nil {
			return none, cmp.Or(s.server.Lifecycle().WhyMissing(ctx, about.Name, about.ID), err)
		}
		return run(ctx, v, q)
	})
}

// call runs a step of clone c on the given server, addressed to the clone's partial volume.
func call[Request, Report any](ctx context.Context, c *clone, rt relay.Route[Request, Report], server string, q Request) (none Report, err error) {
	to, err := record.ParseServerID(server)
	if err != nil {
		return none, err
	}
	return rt.On(cmp.Or(c.Partial, c.Volume), c.partialID).Command(ctx, c.s.server.Relay, to, q)
}

// holder returns a server that has a volume, preferably this server. It also returns this server if it finds none.
func (s *Service) holder(ctx context.Context, name string, id record.VolumeID) record.ServerID {
	if v := s.server.VolumeByID(id); !id.IsZero() && v != nil && !s.server.Lifecycle().IsStale(v) {
		return s.server.ID()
	}
	at, _ := s.server.Lifecycle().Locate(ctx, name, id) // on an error, the step sent to this server reports why the volume is missing
	return cmp.Or(at.Source, s.server.ID())
}

// CloneSource names the volume to clone.
type CloneSource struct {
	Name   string
	ID     record.VolumeID // zero: go by the name
	Server string          // the server that creates the partial volume; "" means any
}

// clone is one run of Clone.
type clone struct {
	client.CloneReport
	s                   *Service
	sourceID, partialID record.VolumeID
	members             []record.ServerID // the members of the partial volume
	roster              []roster.Member   // the members with their roles; nil if the servers cannot make staging images
	job                 string            // id of the Job that owns the partial volume

	noMajority bool // the request allows the clone without a majority of the servers

	cramped []record.ServerID // the servers that lacked the space for a staging image
}

// Clone runs a whole clone, and stops when ctx ends. This server need not have either volume. It calls progress
// once the partial volume is reserved, and then every few seconds; from the first call on, errors are of type
// *client.CloneError. Earlier errors have that type if the source is lost or the partial volume is unreachable.
func (s *Service) Clone(ctx context.Context, from CloneSource, q client.CloneRequest, progress func(client.CloneReport, client.WorkStatus)) (client.CloneReport, error) {
	c := &clone{s: s}
	q.Local = true
	if err := c.createPartial(ctx, from, q); err != nil || q.DryRun {
		return c.CloneReport, err
	}
	for try := 1; ; try++ {
		r, err := c.run(ctx, &q, progress)
		// The first try has called progress, so the error must be a CloneError.
		if _, typed := errors.AsType[*client.CloneError](err); err != nil && !typed && try > 1 {
			return r, &client.CloneError{Partial: c.Partial, Err: err}
		}
		if _, again := errors.AsType[notCreated](err); !again || try == createTries || ctx.Err() != nil || c.Partial == "" || s.exists(ctx, c.Volume) {
			return r, err
		}
	}
}

// run makes one attempt at the clone: it reserves the partial volume for a new job, copies the snapshot, and gives the
// clone its name.
func (c *clone) run(ctx context.Context, q *client.CloneRequest, progress func(client.CloneReport, client.WorkStatus)) (client.CloneReport, error) {
	c.noMajority = q.NoMajority
	job, end := c.s.StartJob(ctx, writers.JobClone, c.sourceID, c.Snapshot.Seq, q.At)
	defer end()
	copied, err := c.reserve(ctx, job)
	if err != nil {
		return c.CloneReport, err
	}
	work := c.s.server.Host().Jobs.Begin("clone", c.Snapshot.SizeBytes)
	defer work.End()
	work.About(c.Volume, "of "+c.Source)
	report := func(done int64) {
		work.Reach(done)
		progress(c.CloneReport, client.WorkStatus{What: "clone", DoneBytes: done, TotalBytes: c.Snapshot.SizeBytes, LeftSeconds: work.Report().LeftSeconds})
	}
	report(0)
	if !copied && q.Local && c.roster != nil {
		var made bool
		if made, err = c.fromStagingImages(ctx, q.IgnoreSpace, report); made {
			return c.CloneReport, c.finishStaged(ctx, q)
		}
	}
	if !copied && err == nil {
		err = c.fill(ctx, q.IgnoreSpace, report)
	}
	if err == nil {
		err = c.setOptions(ctx, q)
	}
	copied = err == nil
	if copied {
		err = c.rename(ctx)
	}
	if err != nil {
		c.forgetLostName(ctx)
		return c.CloneReport, &client.CloneError{Partial: c.Partial, Copied: copied, Err: err}
	}
	c.Partial = ""
	return c.CloneReport, nil
}

// createPartial creates or finds the partial volume, and stores the ids of the source and of the partial volume in c.
func (c *clone) createPartial(ctx context.Context, from CloneSource, q client.CloneRequest) (err error) {
	to := c.s.holder(ctx, from.Name, from.ID)
	if from.Server != "" {
		if to, err = record.ParseServerID(from.Server); err != nil {
			return fmt.Errorf("%w: %w", server.ErrBadRequest, err)
		}
		if to != c.s.server.ID() && !c.s.server.Host().Links.Knows(to) {
			return fmt.Errorf("%w: server %s knows no server %s in the cluster", replica.ErrRefused, c.s.server.ID(), to)
		}
	}
	c.CloneReport, err = createPartialStep.On(from.Name, from.ID).Command(ctx, c.s.server.Relay, to, q)
	if err != nil || q.DryRun {
		return err
	}
	source, err := c.s.locate(ctx, c.Source, c.SourceUUID)
	if err != nil {
		return &client.CloneError{Partial: c.Partial, Err: err}
	}
	partial, err := c.s.locate(ctx, c.Partial, c.UUID)
	if err != nil {
		return c.unreachableError(ctx, err)
	}
	c.sourceID = source.ID
	c.partialID = partial.ID
	c.members = partial.Members
	return nil
}

// reserve makes job the owner of the partial volume. It asks the volume's servers in turn until one succeeds. copied is
// set if an earlier run has copied everything.
func (c *clone) reserve(ctx context.Context, job Job) (copied bool, err error) {
	servers := slices.Clone(c.Servers)
	for _, id := range c.members {
		if !slices.Contains(servers, id.String()) {
			servers = append(servers, id.String())
		}
	}
	q := ReserveRequest{Job: job, Name: c.Partial, SizeBytes: c.Snapshot.SizeBytes}
	var failure, absence error
	for _, server := range servers {
		r, err := call(ctx, c, reserveStep, server, q)
		refusal, refused := errors.AsType[*client.CommandError](err)
		switch {
		case err == nil:
			c.Degraded = client.DegradedBy(slices.Compact(slices.Sorted(slices.Values(append(r.Absent, c.Absent...)))))
			c.roster = r.Members
			c.job = job.ID
			if len(r.Servers) > len(c.Servers) || c.roster != nil {
				c.Servers = r.Servers
			}
			return r.Copied, nil
		case refused && refusal.Code != client.CodeNotFound:
			failure = cmp.Or(failure, err)
		default:
			absence = cmp.Or(absence, err)
		}
	}
	if failure != nil {
		return false, failure
	}
	return false, c.unreachableError(ctx, cmp.Or(absence, fmt.Errorf("no server has a copy of %s yet", c.Partial)))
}

// unreachableError returns the error for a clone that cannot reach its partial volume. It wraps err in a
// *client.CloneError, unless the partial volume is gone: if a rival command has replaced it, nothing of this clone is
// left to resume.
func (c *clone) unreachableError(ctx context.Context, err error) error {
	if _, lost := c.s.locate(ctx, c.Partial, c.UUID); errors.Is(lost, lifecycle.ErrNotFound) && !errors.Is(lost, lifecycle.ErrUnreachable) {
		return err
	}
	return &client.CloneError{Partial: c.Partial, Err: err}
}

// forgetLostName clears c.Partial if another volume has that name by now, so that the error does not advise the
// operator to remove the wrong volume.
func (c *clone) forgetLostName(ctx context.Context) {
	if at, err := c.s.locate(ctx, c.Partial, ""); err == nil && at.ID != c.partialID {
		c.Partial = ""
	}
}

// setOptions sets the clone's options. It runs after the copy, because a history or a snapshot schedule would otherwise
// retain the copy's writes, and because the partial volume may stem from a run with other options.
func (c *clone) setOptions(ctx context.Context, q *client.CloneRequest) error {
	values := option.Values(q.Options).Only(option.Settable)
	if c.HistorySeconds > 0 {
		values = values.With(option.Of(&client.SetRequest{HistorySeconds: &c.HistorySeconds}))
	}
	var servers volume.Options
	if err := servers.SetServers(c.Servers, nil, nil); err != nil {
		return err
	}
	return c.s.server.Finish(ctx, cmp.Or(c.Partial, c.Volume), c.partialID, servers.Servers, values)
}

// finishStaged sets the options of a clone that was created from staging images, and so is complete and has its final
// name.
func (c *clone) finishStaged(ctx context.Context, q *client.CloneRequest) error {
	// Even if ctx has ended, because repeating the command would not set the options.
	if err := c.setOptions(context.WithoutCancel(ctx), q); err != nil {
		return &client.CloneError{Err: err}
	}
	return nil
}

func (c *clone) rename(ctx context.Context) error {
	_, err := call(ctx, c, server.RenameRoute, c.s.holder(ctx, c.Partial, c.partialID).String(), client.RenameRequest{To: c.Volume, NoMajority: c.noMajority})
	return err
}

// locate finds a volume by uuid or, if that is "", by name.
func (s *Service) locate(ctx context.Context, name, uuid string) (lifecycle.Location, error) {
	var id record.VolumeID
	if uuid != "" {
		if err := id.UnmarshalText([]byte(uuid)); err != nil {
			return lifecycle.Location{}, err
		}
	}
	return s.server.Lifecycle().Locate(ctx, name, id)
}

func (s *Service) exists(ctx context.Context, name string) bool {
	_, err := s.locate(ctx, name, "")
	return err == nil
}
