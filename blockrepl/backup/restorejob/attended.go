package restorejob

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: backup restore VOLUME. Does: prepares and drives a single attempt, while the sender waits. Unlike a job, it
// removes no volume: it fills the named one in place unless a client has written to it. Goes to: fill.go.

// attended drives the attempt of Attend.
type attended struct {
	tell    func(client.RestoreUpdate)
	changed bool // a volume was created or filled
	done    client.FromArchiveReport
}

// Attend restores one volume, as client.Client.RestoreBackup describes. If uuid is not "", the volume must have it.
func Attend(ctx context.Context, reach Reach, volume, uuid string, q client.RestoreJobRequest, tell func(client.RestoreUpdate)) (*client.RestoreBackupReport, error) {
	soon, cancel := context.WithTimeout(ctx, requestWait)
	defer cancel()
	status, err := reach("", "").ClusterStatus(soon, "")
	if err != nil {
		return nil, err
	}
	q.Volume = volume
	at := &attempt{
		cluster: cluster{reach: reach, request: &q, status: &status, lost: CheckLosses(&status, volume)},
		history: new(attempts),
		into:    volume,
	}
	at.Volume = volume
	at.q = at.fillRequest(q.Source)
	at.q.DryRun = q.DryRun
	// A dry run continues, so that the operator can see what the archive has before giving the lost servers up.
	if at.lost != nil && !q.DryRun {
		return nil, at.lost
	}
	d := &attended{tell: tell}
	err = d.prepare(ctx, at, uuid)
	if err == nil && !(q.DryRun && at.isNew) {
		err = d.carryOut(ctx, at)
	}
	switch {
	case err == nil:
		return d.report(at), at.lost
	case at.lost != nil:
		tell(client.RestoreUpdate{Warning: err.Error()})
		return nil, at.lost
	case d.changed:
		return nil, operation.AfterChange(err)
	}
	return nil, err
}

func (d *attended) prepare(ctx context.Context, at *attempt, uuid string) error {
	there := at.status.ClusterVolume(at.Volume)
	if uuid != "" {
		there = at.status.VolumeByID(uuid)
	}
	switch {
	case at.lost != nil || there == nil && uuid == "":
		return d.prepareNew(ctx, at)
	case there == nil:
		return refusal("backup restore: no server that answers has a volume with that uuid", "see `"+finding.Run("volume list").Text+"`")
	case there.Clients() > 0:
		if has := at.ask(ctx, there); has.Done && has.Client == "" { // the fill refuses a volume that a client has written to
			return &client.CommandError{Code: client.CodeRefused, Cause: client.CauseInUse,
				Text: fmt.Sprintf("the volume %s holds an earlier restore, which clients are reading", there.Name), Next: "detach them, or choose another name"}
		}
	}
	at.Existed = true
	d.fillExisting(at, there, option.Settable)
	return nil
}

// fillExisting directs the attempt at a volume that exists. applies selects the given options that can still be set.
func (d *attended) fillExisting(at *attempt, v *client.ClusterVolume, applies func(*option.Option) bool) {
	if _, fixed := option.Values(at.request.Options).Split(applies); len(fixed) > 0 {
		d.tell(client.RestoreUpdate{Warning: fmt.Sprintf("%s exists, so these options have no effect now: %v", at.into, fixed)})
	}
	at.way = wayFill
	at.Servers = v.InSync
	if v.UUID != (record.VolumeID{}).String() { // a volume from a [[volume]] section has no uuid until it is created
		at.UUID = v.UUID
	}
}

// prepareNew plans a new volume, which may continue in the partial volume of an interrupted restore.
func (d *attended) prepareNew(ctx context.Context, at *attempt) (err error) {
	at.isNew = true
	if at.plan, err = at.reach("", "").PlanRestore(ctx, at.Volume, at.q); err != nil {
		return err
	}
	d.done = at.plan
	at.q.Volume = cmp.Or(at.plan.Baseless, at.plan.SourceUUID, at.q.Volume)
	var partial *client.ClusterVolume
	if at.isDirect() && client.ValidName(at.Volume+client.PartialSuffix) {
		at.into += client.PartialSuffix
		partial = at.status.ClusterVolume(at.into)
	}
	if partial != nil {
		if err := at.checkSameSource(ctx, partial); err != nil {
			return err
		}
		d.fillExisting(at, partial, option.IsLate)
	}
	at.options = at.request.Options
	if archived, _ := at.archived(); len(archived) > 0 && at.lost == nil {
		if at.Notes, err = at.chooseOptions(ctx, at.Volume, partial); err != nil {
			return err
		}
	}
	return nil
}

// checkSameSource returns an error if the partial volume was left by a restore of another backup, because it then has
// that backup's size and options. If the volume does not answer, the restore itself reports why.
func (at *attempt) checkSameSource(ctx context.Context, partial *client.ClusterVolume) error {
	has, err := at.reach(partial.Master, partial.UUID).Restored(ctx, partial.Name)
	if other := err == nil && has.SourceUUID != "" && has.SourceUUID != at.plan.SourceUUID; !other {
		return nil
	}
	return &client.CommandError{Code: client.CodeRefused, Cause: client.CauseExists,
		Text: fmt.Sprintf("%s belongs to a restore of another backup, %.8s", partial.Name, has.SourceUUID),
		Next: "if nobody needs it: " + finding.Run("volume remove", partial.Name).Text}
}

// carryOut takes the steps of a prepared attempt.
func (d *attended) carryOut(ctx context.Context, at *attempt) (err error) {
	if at.way == wayCreate {
		made, err := at.create(ctx)
		if err != nil {
			return err
		}
		d.changed = true
		d.remarkf("%s was created with %s on %s", at.into, units.Bytes(made.SizeBytes), strings.Join(made.Servers, " "))
		if len(made.Absent) > 0 {
			d.remarkf("warning: %s is degraded until it has reached %s", at.Volume, strings.Join(made.Absent, " and "))
		}
	}
	server := d.chooseReader(at)
	if !at.request.DryRun {
		d.tell(client.RestoreUpdate{Filling: at.into, Server: server})
	}
	if d.done, err = at.fill(ctx, server); err != nil {
		return err
	}
	if !at.request.DryRun {
		d.changed = true
		d.tell(client.RestoreUpdate{Filled: true})
	}
	if !at.isNew { // the member has planned the restore
		at.plan = d.done
	}
	// The last step ignores an interruption, because nobody would repeat the attempt.
	return at.finish(context.WithoutCancel(ctx), cmp.Or(d.done.Volume, at.into))
}

// chooseReader prefers the server that was asked, because the request's paths are meant for its host.
func (d *attended) chooseReader(at *attempt) string {
	server := at.status.Server
	own := at.status.Volume(at.into) // a witness, which holds no data, reports a size of 0
	if len(at.Servers) > 0 && !slices.Contains(at.Servers, server) && (own == nil || own.SizeBytes == 0) {
		server = at.Servers[0]
		d.remarkf("server %s has no copy of %s: server %s reads the archive", at.status.Server, at.into, server)
	}
	return server
}

func (d *attended) report(at *attempt) *client.RestoreBackupReport {
	r := d.done
	if at.isNew {
		r.Volume = at.Volume
		// Only the plan has looked the backup up by its name, and the volume has got the plan's options.
		r.Remarks, r.Options, r.Source, r.Snapshots = at.plan.Remarks, at.plan.Options, at.plan.Source, at.plan.Snapshots
		r.DataBytes = at.plan.DataBytes // only the plan estimates the amount of data
	}
	return &client.RestoreBackupReport{FromArchiveReport: r, Notes: slices.Concat(at.Notes, missingWrites(&r))}
}

func (d *attended) remarkf(format string, args ...any) {
	d.tell(client.RestoreUpdate{Remark: fmt.Sprintf(format, args...)})
}
