package populate

import (
	"cmp"
	"context"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/store/staging"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a clone or a restore that has made staging images for a partial volume. Does: creates the final volume
// from those images, or deletes them. Goes to: CreateClone and Stage, on the members.

// Partial is a partial volume that a job has reserved.
type Partial struct {
	ID        record.VolumeID // of the partial volume; the final one gets another
	Name      string
	FinalName string          // the name of the volume that is to replace it
	Job       string          // the id of its owner
	Members   []roster.Member // including witnesses
	Servers   []string        // the servers with a copy, master first
}

// SpecOf describes the staging image that job j makes for a volume called name.
func SpecOf(partial *volume.Volume, j *Job, name string) staging.Spec {
	return staging.Spec{Key: partial.UUID(), Volume: cloneID(partial.UUID(), j.ID), Name: name, Source: j.Source}
}

// CreateFromStagingImages asks the first of q.InitialMembers, in the order of p.Servers, to create the final volume.
func (s *Service) CreateFromStagingImages(ctx context.Context, p *Partial, q CreateCloneRequest) (id record.VolumeID, r CreateCloneReport, err error) {
	id = cloneID(p.ID, p.Job)
	first := ""
	for _, server := range p.Servers {
		if slices.Contains(q.InitialMembers, record.MustServerID(server)) {
			first = cmp.Or(first, server)
		}
	}
	q.Job = p.Job
	q.Name = p.FinalName
	to, err := record.ParseServerID(first)
	if err == nil {
		r, err = createCloneStep.On(cmp.Or(p.Name, p.FinalName), p.ID).Command(ctx, s.server.Relay, to, q)
	}
	if err != nil {
		if !s.awaitOutcome(ctx, p.FinalName, id) {
			return id, r, notCreated{err}
		}
		r.Servers = p.Servers // the volume was created, and only the reply was lost
	}
	return id, r, nil
}

// notCreated wraps the error of a failed attempt to create a volume from staging images. A new job may try again.
type notCreated struct{ error }

func (e notCreated) Unwrap() error { return e.error }

// awaitOutcome is called after a request to create volume id has failed or got no reply. It waits until the creation
// has committed or is undone, and reports which.
func (s *Service) awaitOutcome(ctx context.Context, name string, id record.VolumeID) (committed bool) {
	ctx, cancel := context.WithTimeout(ctx, createTimeout)
	defer cancel()
	for clock.Sleep(ctx, retryDelay) {
		if at, err := s.server.Lifecycle().Locate(ctx, name, id); err != nil || at.Usable {
			return err == nil
		}
	}
	return false
}

// DropStagingImages deletes the staging images on all members, to free their space. An image that it misses is deleted
// when the partial volume is renamed.
func (s *Service) DropStagingImages(ctx context.Context, p *Partial) {
	var servers []record.ServerID
	for _, m := range p.Members {
		servers = append(servers, m.ID)
	}
	stageStep.On(p.Name, p.ID).Within(runningWait).All(ctx, s.server.Relay, servers, StageRequest{Job: p.Job, Name: p.FinalName, Drop: true})
}
