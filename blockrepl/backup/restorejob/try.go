package restorejob

import (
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
	if err := at.carryOut(ctx, r); err != nil {
		return err
	}
	r.adoptTemplates(ctx, at)
	return nil
}

func (r *run) awaitTurn(ctx context.Context) (end func(), err error) {
	return func() { <-r.creating }, clock.Take(ctx, r.creating)
}

func (r *run) created(at *attempt, made *client.CreateReport) {
	if len(made.Absent) > 0 {
		at.note("the volume is degraded until its data has reached " + strings.Join(made.Absent, " and "))
	}
}

func (r *run) chooseReader(at *attempt) (server string, release func(), err error) {
	members := slices.DeleteFunc(slices.Clone(at.Servers), func(id string) bool { return r.spec.Blind[id] != "" })
	if len(members) == 0 {
		return "", nil, cannotRead(at.Servers, r.spec.Blind)
	}
	if len(members) > 1 {
		members = slices.DeleteFunc(members, func(id string) bool { return id == at.history.failedAt })
	}
	server, release = r.assign(at, members)
	return server, release, nil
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

func (r *run) filled(at *attempt, done *client.FromArchiveReport) {
	at.Number = done.Number
	at.Time = done.Time
	at.Resumed = done.Resumed
	at.State = done.State
	if with := done.WithSnapshots; with != nil {
		at.RestoredSnapshots = len(with.Names)
		at.note(with.Notes...)
	}
}

// finishing keeps ctx, because a job must stop when it is canceled or taken over, or when its server stops.
func (*run) finishing(ctx context.Context) context.Context { return ctx }
