package restorejob

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Comes from: run.go. Does: drives one attempt of a job. Goes to: prepare.go, and then fill.go.

// try makes one attempt to restore a volume. It sets the volume's outcome, or returns an error.
func (r *run) try(ctx context.Context, at *attempt) error {
	if at.status == nil {
		status, err := r.reach("", "").ClusterStatus(ctx, "")
		if err != nil {
			return err
		}
		at.status = &status
	}
	if err := at.prepare(ctx); err != nil || !at.isPending() {
		return err
	}
	if (!at.plan.Direct || at.RestoredSnapshots > 0) && r.spec.Operator == nil { // only an admin may name an image
		at.image = at.Volume + ".img" // name the image file after the final volume, because the rename does not move the file
	}
	if err := r.carryOut(ctx, at); err != nil {
		return err
	}
	at.Outcome = client.RestoreRestored
	r.adoptTemplates(ctx, at)
	return nil
}

// carryOut takes the steps of a prepared attempt. They all end with ctx, because the job may be canceled or taken over.
func (r *run) carryOut(ctx context.Context, at *attempt) error {
	if err := r.create(ctx, at); err != nil {
		return err
	}
	name := at.into
	if at.way != wayKeep {
		done, err := r.fill(ctx, at)
		if err != nil {
			return err
		}
		name = cmp.Or(done.Volume, name)
	}
	return at.history.noteLastChange(at.finish(ctx, name))
}

// create removes the volumes that are in the way, and creates the partial volume unless that exists.
func (r *run) create(ctx context.Context, at *attempt) error {
	if err := clock.Take(ctx, r.creating); err != nil {
		return err
	}
	defer func() { <-r.creating }()
	for _, v := range at.replaces {
		if err := at.remove(ctx, v); err != nil {
			return err
		}
	}
	if at.way != wayCreate {
		return nil
	}
	made, err := at.create(ctx)
	if len(made.Absent) > 0 {
		at.note("the volume is degraded until its data has reached " + strings.Join(made.Absent, " and "))
	}
	return err
}

// fill chooses the member that reads the archive, and notes its result in the volume's row.
func (r *run) fill(ctx context.Context, at *attempt) (done client.FromArchiveReport, err error) {
	members := slices.DeleteFunc(slices.Clone(at.Servers), func(id string) bool { return r.spec.Blind[id] != "" })
	if len(members) == 0 {
		return done, cannotRead(at.Servers, r.spec.Blind)
	}
	if len(members) > 1 {
		members = slices.DeleteFunc(members, func(id string) bool { return id == at.history.failedAt })
	}
	server, release := r.assign(at, members)
	defer release()
	done, err = at.fill(ctx, server)
	at.Number = done.Number
	at.Time = done.Time
	at.Resumed = done.Resumed
	at.State = done.State
	if with := done.WithSnapshots; with != nil {
		at.RestoredSnapshots = len(with.Names)
		at.note(with.Notes...)
	}
	return done, err
}

// assign chooses the member that is filling the fewest volumes, and records that it fills the volume of at. release
// removes that record.
func (r *run) assign(at *attempt, members []string) (server string, release func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	fills := map[string]int{}
	for _, other := range r.fillers {
		fills[other]++
	}
	server = slices.MinFunc(members, func(a, b string) int { return fills[a] - fills[b] })
	r.fillers[at] = server
	return server, func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.fillers, at)
	}
}
