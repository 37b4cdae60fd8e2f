package populate

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/pointintime"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: clone.go, once NAME.partial is reserved. Does: has each member make a staging image from its own copy of
// the source, or else from a server that has the snapshot. Once a majority has a staging image, it creates NAME from
// those images, and deletes NAME.partial. Goes to: package staging, and package lifecycle.
//
// The partial volume stays empty. It only holds the name, the members and the job. NAME is a new volume that is
// complete before its first record, so no volume's image ever changes without a record.

const (
	// stragglerWait is the least time for which the slower servers may continue once a majority has complete staging
	// images. If the majority took longer, they get that long again, because a resync would cost them more, and would
	// share no blocks with the source.
	stragglerWait = 2 * time.Second
	// fetchWait is the least time for which the slower servers may continue after a server that fetches the snapshot
	// over the network has made progress. Fetching takes longer than a local copy, and a resync would be no faster.
	fetchWait = 5 * partTime
	// createTimeout bounds the creation of the clone and the removal of its partial volume.
	createTimeout = 2 * lifecycle.BirthTimeout
	// createTries bounds the attempts to create the clone from staging images. Each attempt has a job of its own.
	createTries = 3
)

// StageRequest is the request of stageStep.
type StageRequest struct {
	Job  string `json:"job"`
	Name string `json:"name"`           // the clone's name
	Drop bool   `json:"drop,omitempty"` // delete the staging image instead of advancing it
}

// FetchStagingImageRequest is the request of fetchStagingImageStep.
type FetchStagingImageRequest struct {
	Job     string   `json:"job"`
	Name    string   `json:"name"`    // the clone's name
	Source  string   `json:"source"`  // the source volume's name
	Servers []string `json:"servers"` // the servers that have the snapshot
}

// CreateCloneRequest is the request of createCloneStep.
type CreateCloneRequest struct {
	Job            string            `json:"job"`
	Name           string            `json:"name"`     // the clone's name
	InitialMembers []record.ServerID `json:"founders"` // the members that have a complete staging image, or need none

	HistorySeconds int64 `json:"history_seconds,omitempty"`
	NoMajority     bool  `json:"no_majority,omitempty"`

	// Settings and Options are set only by a restore, which creates its volume the same way as a clone.
	Settings roster.Settings `json:"settings,omitempty"`
	Options  option.Values   `json:"options,omitempty"`
}

// CreateCloneReport is the answer to a CreateCloneRequest.
type CreateCloneReport struct {
	Servers []string `json:"servers"` // the servers that have or will get a copy, master first
	Absent  []string `json:"absent"`
}

// cloneID returns the uuid of the volume that a job creates from staging images. A job tries the creation only once, so
// the uuid is never reused (rule M1). Some bits of the uuid say that the volume is prefilled: it has content before its
// first record.
func cloneID(partial record.VolumeID, job string) record.VolumeID {
	sum := sha256.Sum256(append(partial[:], job...))
	return wire.AsPrefilled(record.VolumeID(sum[:16]))
}

// fromStagingImages makes the clone from a staging image on each member. It returns false and no error if too few
// members can make one, and the partial volume must be filled instead. If the members lack space, it returns an error
// unless force is set, because filling the partial volume would use up their disks, and so stop their other volumes.
func (c *clone) fromStagingImages(ctx context.Context, force bool, progress func(done int64)) (made bool, err error) {
	initialMembers, err := c.stageAll(ctx, progress)
	if ctx.Err() != nil {
		return false, ctx.Err()
	}
	if first := record.MustServerID(c.Servers[0]); err == nil && c.needsStagingImageOf(first) && !slices.Contains(initialMembers, first) {
		err = fmt.Errorf("server %s could not fetch the snapshot", first)
	}
	if err == nil { // the clone is created in spite of these servers, and a resync must not fill their disks then
		var release func()
		release, err = c.s.ReserveData(ctx, c.partialID, c.cramped, c.dataBytes(), force)
		defer release()
	}
	if LacksSpace(err) && !force {
		c.s.DropStagingImages(ctx, c.partial())
		return false, err
	}
	if err != nil {
		c.s.server.Logger().Info("the servers cannot copy a clone locally, so it is copied through the journal, which is slower", "volume", c.Volume, "reason", err)
		c.s.DropStagingImages(ctx, c.partial())
		return false, nil
	}
	err = c.create(ctx, CreateCloneRequest{InitialMembers: initialMembers, HistorySeconds: c.HistorySeconds, NoMajority: c.noMajority})
	return err == nil, err
}

// partial describes the clone's partial volume.
func (c *clone) partial() *Partial {
	return &Partial{ID: c.partialID, Name: c.Partial, FinalName: c.Volume, Job: c.job, Members: c.roster, Servers: c.Servers}
}

// create creates the clone from the staging images, and completes its report.
func (c *clone) create(ctx context.Context, q CreateCloneRequest) error {
	id, r, err := c.s.CreateFromStagingImages(ctx, c.partial(), q)
	if err != nil {
		return err
	}
	c.UUID = id.String()
	c.Servers = r.Servers
	c.Degraded = client.DegradedBy(r.Absent)
	c.Partial = ""
	c.partialID = id
	return nil
}

// LacksSpace reports whether a step has failed for lack of space. That is a step's only refusal that a flag can
// override, so any refusal that names a flag counts.
func LacksSpace(err error) bool {
	refusal, ok := errors.AsType[*client.CommandError](err)
	return ok && refusal.Needs != "" || errors.Is(err, replica.ErrNeedsFlag)
}

// stageResult is one server's progress with its staging image.
type stageResult struct {
	server record.ServerID
	done   int64
	err    error
}

// stageAll has every member with a copy make a staging image. It returns the clone's initial members: those whose
// staging image is complete, and the witnesses.
func (c *clone) stageAll(ctx context.Context, progress func(done int64)) ([]record.ServerID, error) {
	var all sync.WaitGroup
	defer all.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	t := newTally(c.roster, c.Snapshot.SizeBytes)
	c.cramped = nil
	updates := make(chan stageResult)
	fetching := map[record.ServerID]time.Time{} // when each server that is still fetching the snapshot last made progress
	for _, m := range c.roster {
		switch {
		case m.ID != c.s.server.ID() && !slices.Contains(c.s.server.Linked(), m.ID):
			t.note(stageResult{server: m.ID, err: fmt.Errorf("no link to server %s", m.ID)})
		case m.Role == roster.Witness:
		case m.Role == roster.Async && c.fetches(m.ID): // skipped, because nothing may wait for the link of an asynchronous copy
			t.note(stageResult{server: m.ID, err: fmt.Errorf("server %s lacks the snapshot", m.ID)})
		default:
			all.Go(func() { c.stageAt(ctx, m.ID, updates) })
			if c.fetches(m.ID) {
				fetching[m.ID] = time.Now()
			}
		}
	}
	var late <-chan time.Time
	for began := time.Now(); t.possible() && t.working(); {
		select {
		case n := <-updates:
			if n.err != nil && c.needsStagingImageOf(n.server) {
				return nil, n.err
			}
			t.note(n)
			if LacksSpace(n.err) {
				c.cramped = append(c.cramped, n.server)
			}
			delete(fetching, n.server)
			if c.fetches(n.server) && n.err == nil && n.done < t.size {
				fetching[n.server] = time.Now()
			}
		case <-late:
			if !anyAdvances(fetching) {
				return t.initialMembers(), nil
			}
			late = time.After(stragglerWait)
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		if done := t.progress(); done == t.size && late == nil {
			late = time.After(max(stragglerWait, time.Since(began)))
		} else if done > 0 && done < t.size {
			progress(done)
		}
	}
	if !t.possible() {
		return nil, t.failure
	}
	return t.initialMembers(), nil
}

// fetches reports whether a server lacks the snapshot, and so must fetch it from another server. That server's own copy
// of the source is of no use: it may differ, or have the snapshot's record number on the other side of a split brain.
func (c *clone) fetches(id record.ServerID) bool {
	return !slices.Contains(c.Snapshot.Servers, id.String())
}

// needsStagingImageOf reports whether the clone must wait for the staging image of server id, because id is to be the
// first master and has to fetch the snapshot. Only a server with a staging image can be the first master, and the
// operator may have chosen this server.
func (c *clone) needsStagingImageOf(id record.ServerID) bool {
	return id.String() == c.Servers[0] && c.fetches(id)
}

func anyAdvances(advancedAt map[record.ServerID]time.Time) bool {
	for _, at := range advancedAt {
		if time.Since(at) < fetchWait {
			return true
		}
	}
	return false
}

// stageSome has a server work on its staging image for partTime.
func (c *clone) stageSome(ctx context.Context, id record.ServerID) (client.FillReport, error) {
	if c.fetches(id) {
		return call(ctx, c, fetchStagingImageStep, id.String(), FetchStagingImageRequest{Job: c.job, Name: c.Volume, Source: c.Source, Servers: c.Snapshot.Servers})
	}
	return call(ctx, c, stageStep, id.String(), StageRequest{Job: c.job, Name: c.Volume})
}

// stageAt advances the staging image of server id until it is complete or has failed, and reports the progress after
// each call.
func (c *clone) stageAt(ctx context.Context, id record.ServerID, updates chan<- stageResult) {
	for n := (stageResult{server: id}); n.err == nil && n.done < c.Snapshot.SizeBytes; {
		r, err := c.stageSome(ctx, id)
		n.done = r.Next
		n.err = err
		select {
		case updates <- n:
		case <-ctx.Done():
			return
		}
	}
}

// tally tracks the members' progress, and decides without I/O when enough staging images are complete to create the
// clone.
type tally struct {
	members []roster.Member
	size    int64
	done    map[record.ServerID]int64 // bytes staged by each member; a member that has failed has no entry
	failure error                     // a lack of space if any member had one, or else the first error
}

func newTally(members []roster.Member, size int64) *tally {
	t := &tally{members: members, size: size, done: map[record.ServerID]int64{}}
	for _, m := range members {
		t.done[m.ID] = 0
		if m.Role == roster.Witness {
			t.done[m.ID] = size
		}
	}
	return t
}

func (t *tally) note(n stageResult) {
	t.done[n.server] = n.done
	if n.err != nil {
		delete(t.done, n.server)
		if t.failure == nil || LacksSpace(n.err) {
			t.failure = n.err
		}
	}
}

// enoughReached reports whether enough members to create the clone have staged at least that many bytes.
func (t *tally) enoughReached(bytes int64) bool {
	var behind []record.ServerID
	for _, m := range t.members {
		if done, ok := t.done[m.ID]; !ok || done < bytes {
			behind = append(behind, m.ID)
		}
	}
	return roster.CanFound(t.members, behind)
}

func (t *tally) possible() bool { return t.enoughReached(0) }

func (t *tally) working() bool { return len(t.initialMembers()) < len(t.done) }

// progress returns the number of bytes that a majority of the members has staged.
func (t *tally) progress() (bytes int64) {
	for _, done := range t.done {
		if t.enoughReached(done) {
			bytes = max(bytes, done)
		}
	}
	return bytes
}

func (t *tally) initialMembers() (list []record.ServerID) {
	for _, m := range t.members {
		if t.done[m.ID] == t.size {
			list = append(list, m.ID)
		}
	}
	return list
}

// OwningJob returns the job with that id, provided that it owns the partial volume v.
func OwningJob(ctx context.Context, v *volume.Volume, id, name string) (*Job, error) {
	if !client.ValidName(name) {
		return nil, fmt.Errorf("%w: name %q: %w", server.ErrBadRequest, name, volume.ErrName)
	}
	table, err := v.CurrentWriters(ctx)
	if err != nil {
		return nil, err
	}
	return OwnedBy(v, table, id)
}

// Stage copies the snapshot into this server's staging image for the partial volume v. It returns after partTime, with
// the offset that it has reached.
func (s *Service) Stage(ctx context.Context, v *volume.Volume, q StageRequest) (r client.FillReport, err error) {
	job, err := OwningJob(ctx, v, q.Job, q.Name)
	if err != nil {
		return r, err
	}
	if q.Drop {
		return r, s.server.Storage().StagingImages().Drop(ctx, v.UUID())
	}
	r.Next, err = s.server.Storage().AdvanceStagingImage(ctx, SpecOf(v, job, q.Name), record.Seq(job.Seq), partTime)
	return r, s.ExplainSpace(err)
}

// FetchStagingImage is like Stage, for a server that lacks the snapshot and reads it from another server.
func (s *Service) FetchStagingImage(ctx context.Context, v *volume.Volume, q FetchStagingImageRequest) (r client.FillReport, err error) {
	job, err := OwningJob(ctx, v, q.Job, q.Name)
	if err != nil {
		return r, err
	}
	snapshot := client.Snapshot{Seq: job.Seq, SizeBytes: v.State().Size, Servers: q.Servers}
	old, err := pointintime.OpenRemote(ctx, s.server.ID(), s.server.Relay, q.Source, job.Source, snapshot)
	if err != nil {
		return r, err
	}
	defer old.Close()
	r.Next, err = s.server.Storage().FetchStagingImage(ctx, SpecOf(v, job, q.Name), old, partTime)
	return r, s.ExplainSpace(err)
}

// ExplainSpace adds advice for the operator to an error that says that a staging image does not fit.
func (s *Service) ExplainSpace(err error) error {
	if !errors.Is(err, image.ErrNoSpace) {
		return err
	}
	return fault.WithFlagAdvice(fmt.Errorf("%w: server %s: %w; free some space there", replica.ErrNeedsFlag, s.server.ID(), err),
		"or add --ignore-space, although the writes to its other volumes may then wait")
}

// CreateClone creates the clone from the staging images, with the members and options of the partial volume v, and
// deletes v. It continues if the caller goes away.
func (s *Service) CreateClone(ctx context.Context, v *volume.Volume, q CreateCloneRequest) (r CreateCloneReport, err error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), createTimeout)
	defer cancel()
	job, err := OwningJob(ctx, v, q.Job, q.Name)
	if err != nil {
		return r, err
	}
	status, err := v.StatusSoon(ctx)
	if err != nil {
		return r, err
	}
	st := &status.Config
	o := volume.Options{Name: q.Name, UUID: cloneID(v.UUID(), job.ID), Size: status.Size, OnDegraded: st.ChosenPolicy(), Keep: st.Keep,
		Shared: st.Shared, Placement: st.Placement, Template: datadir.Template{Source: job.Source, Settings: st.Settings.Chosen(), Replaces: v.UUID()}}
	if job.Kind == writers.JobClone { // a restored volume has its origin in q.Settings instead
		o.Template.Began = clonedFrom(job.Source, job.Seq)
	}
	o.History = time.Duration(q.HistorySeconds) * time.Second
	o.Template.Settings = o.Template.Settings.Apply(roster.Settings("").With(roster.KeyLabel, st.Settings.Get(roster.KeyLabel)))
	o.Template.Settings = o.Template.Settings.Apply(q.Settings)
	o.NoMajority = q.NoMajority
	if err := o.Use(q.Options); err != nil {
		return r, err
	}
	o.TakeMembers(&st.Roster)
	for _, id := range o.All() {
		if !slices.Contains(q.InitialMembers, id) {
			o.Absent = append(o.Absent, roster.Server{ID: id})
		}
	}
	if o, err = s.server.CreateVolume(ctx, o, false); err != nil {
		return r, err
	}
	s.deletePartial(ctx, v)
	return CreateCloneReport{Servers: roster.Strings(slices.Concat(o.Servers, o.Async)), Absent: roster.Strings(roster.IDs(o.Absent))}, nil
}

// deletePartial removes a partial volume for good. If that fails, sweepPartial tries again.
func (s *Service) deletePartial(ctx context.Context, v *volume.Volume) {
	remove := func(name string, id record.VolumeID) error {
		_, err := server.RemoveRoute.On(name, id).Command(ctx, s.server.Relay, s.server.ID(), client.RemoveRequest{Disconnect: true, NoMajority: true, AcceptLoss: true})
		return err
	}
	e := datadir.Entry{Name: v.Name(), UUID: v.UUID()}
	err := remove(e.Name, e.UUID)
	if err == nil {
		err = remove(e.Aside(e.Name), record.VolumeID{})
	}
	if refusal, ok := errors.AsType[*client.CommandError](err); err != nil && !(ok && refusal.Code == client.CodeNotFound) {
		v.Warn("a clone is complete, but its temporary .partial volume is not deleted yet", "err", err)
	}
}

// sweepPartial deletes a partial volume that a crash has left beside its complete clone.
func (s *Service) sweepPartial(ctx context.Context, v *volume.Volume) {
	ctx, cancel := context.WithTimeout(ctx, createTimeout)
	defer cancel()
	table, _ := v.Writers(ctx) // after an error the map is empty, so no owner is found below
	job := WriterGenerations(table).Owner()
	if job == nil || WriterGenerations(table).Client() != "" {
		return
	}
	if e, _ := s.server.Lifecycle().Entry(cloneID(v.UUID(), job.ID)); e.State != datadir.EntryLiving {
		return
	}
	if status, err := v.StatusSoon(ctx); err == nil && status.Serving && !s.RunsAt(ctx, job.Server, job.ID) {
		s.deletePartial(ctx, v)
	}
}
