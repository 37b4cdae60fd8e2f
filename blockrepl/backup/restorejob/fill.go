package restorejob

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Comes from: run.go, for each attempt at a volume. Does: creates NAME.partial, has one of its members fill it, sets
// its options and renames it, unless that member has replaced it by NAME. Goes to: the admin API, and from there to
// package restorer.

// attempts records what the earlier attempts to restore one volume have done, for the next attempt.
type attempts struct {
	failures int
	failedAt string // the member whose restore failed last, or ""
	changed  bool   // an attempt has changed the cluster, or may have
	unsure   bool   // a request without an answer may have completed the volume
}

// noteChange notes the result of a request that changes the cluster, and returns err.
func (h *attempts) noteChange(err error) error {
	h.changed = h.changed || !client.IsRefusal(err)
	return err
}

// noteLastChange is like noteChange, for a request that may complete the volume's restore. It also notes whether the
// request's outcome is unknown.
func (h *attempts) noteLastChange(err error) error {
	h.unsure = client.OutcomeOf(err) == client.OutcomeUnknown
	return h.noteChange(err)
}

// code returns the client.RestoreJobVolume.Code of a failure after these attempts, or "" if they have changed nothing.
func (h *attempts) code() string {
	switch {
	case h.unsure:
		return client.CodeTimeout
	case h.changed:
		return client.CodeIncomplete
	}
	return ""
}

// try makes one attempt to restore a volume. It sets the volume's outcome, or returns an error.
func (r *run) try(ctx context.Context, at *attempt) error {
	if at.status == nil {
		status, err := r.admin.ClusterStatus(ctx, "")
		if err != nil {
			return err
		}
		at.status = &status
	}
	if err := at.prepare(ctx); err != nil || !at.isPending() {
		return err
	}
	if err := r.create(ctx, at); err != nil {
		return err
	}
	name := at.into
	if at.way != wayKeep {
		done, err := r.fill(ctx, at)
		if err != nil {
			return err
		}
		at.Number = done.Number
		at.Time = done.Time
		at.Resumed = done.Resumed
		at.State = done.State
		at.note(done.Warnings...)
		if with := done.WithSnapshots; with != nil {
			at.RestoredSnapshots = len(with.Names)
			at.note(with.Notes...)
		}
		name = cmp.Or(done.Volume, name)
		at.UUID = cmp.Or(done.UUID, at.UUID)
	}
	if err := at.history.noteLastChange(at.finish(ctx, name)); err != nil {
		return err
	}
	at.Outcome = client.RestoreRestored
	return nil
}

// finish completes a volume that has all its content, and is called name now. It sets the options that had to wait for
// the content, and then renames the volume to its final name.
func (at *attempt) finish(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(ctx, requestWait)
	defer cancel()
	a := atServer(at.admin, "", at.UUID)
	var late option.Values
	switch {
	case at.isNew && name != at.Volume: // otherwise the member has already created the volume with its final name and options
		late = at.options.Only(option.IsLate).Changed()
	case !at.isNew && at.Existed:
		var unmet []string
		late, unmet = OptionsOfExisting(ctx, a, name, at.plan.Options, at.request.Options)
		at.note(unmet...)
	}
	if len(late) > 0 {
		if _, err := a.Set(ctx, name, late.Set()); err != nil {
			return fmt.Errorf("%s has its content, but lacks some options: %w", name, err)
		}
	}
	if !at.isNew || name == at.Volume {
		return nil
	}
	_, err := a.Rename(ctx, name, client.RenameRequest{To: at.Volume})
	return err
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
	q := at.createRequest()
	option.Fill(&q, at.options.Only(option.IsEarly))
	q.Image = at.request.Options[option.Image]
	if q.Image == "" && at.RestoredSnapshots > 0 {
		q.SizeBytes = at.snapshots().FirstSizeBytes
		q.DataBytes = min(q.DataBytes, q.SizeBytes)
	}
	if q.Image == "" && (!at.plan.Direct || at.RestoredSnapshots > 0) && r.spec.Operator == nil { // only an admin may name an image
		q.Image = at.Volume + ".img" // name the image file after the final volume, because the rename does not move the file
	}
	made, err := r.admin.Create(ctx, at.into, q)
	at.UUID, at.Servers = made.UUID, slices.DeleteFunc(made.Servers, func(id string) bool { return slices.Contains(made.Absent, id) })
	if len(made.Absent) > 0 {
		at.note("the volume is degraded until its data has reached " + strings.Join(made.Absent, " and "))
	}
	return at.history.noteChange(err)
}

// remove removes a volume that is in the way of the restore. It first checks that the volume is still blank, or still
// unreachable, because the attempt's cluster status may be hours old.
func (at *attempt) remove(ctx context.Context, v *client.ClusterVolume) error {
	var unchanged bool
	lost := v.State == client.StateUnreachable
	if lost {
		status, err := at.admin.StatusOf(ctx, client.StatusQuery{Volumes: []string{v.UUID}})
		if err != nil {
			return err
		}
		now := status.VolumeByID(v.UUID)
		unchanged = now != nil && now.State == client.StateUnreachable
	} else {
		has := at.ask(ctx, v)
		if has.err != nil {
			return has.err
		}
		unchanged = has.Blank()
	}
	if !unchanged {
		return refusal(fmt.Sprintf("the volume %s of this cluster has changed since the job began", v.Name), "")
	}
	_, err := atServer(at.admin, "", v.UUID).Remove(ctx, v.Name, client.RemoveRequest{NoMajority: lost})
	return at.history.noteChange(err)
}

// fill has a member read the archive into the volume.
func (r *run) fill(ctx context.Context, at *attempt) (client.FromArchiveReport, error) {
	members := slices.DeleteFunc(slices.Clone(at.Servers), func(id string) bool { return r.spec.Blind[id] != "" })
	if len(members) == 0 {
		return client.FromArchiveReport{}, cannotRead(at.Servers, r.spec.Blind)
	}
	if len(members) > 1 {
		members = slices.DeleteFunc(members, func(id string) bool { return id == at.history.failedAt })
	}
	// Not if the operator has chosen an image, which must stay where it is.
	if at.plan.Direct && at.isNew && at.request.Options[option.Image] == "" {
		at.q.As = &client.FinalVolume{Name: at.Volume, Options: at.options.Only(option.IsLate).Changed()}
	}
	at.q.IgnoreSpace = at.request.IgnoreSpace
	server, release := r.assign(at, members)
	defer release()
	done, err := atServer(r.admin, server, at.UUID).FromArchive(ctx, at.into, at.q)
	if err != nil {
		at.history.failedAt = server
		at.history.changed = at.history.changed || codeOf(err) != client.CodeRefused // any error but a refusal may come after a part was written
	}
	return done, at.history.noteLastChange(err)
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
