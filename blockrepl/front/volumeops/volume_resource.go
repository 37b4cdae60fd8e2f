package volumeops

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: /v1/volumes/{name}. Does: reads the volume from its master, or makes it what the request says.
// Goes to: volumes.go, resize.go, options.go and copies.go.

// statusWait bounds the wait for the master's status of a volume.
const statusWait = 5 * time.Second

func (s *service) getVolume(ctx context.Context, in *operation.Input) (client.VolumeResource, error) {
	return s.readVolume(ctx, in.Target)
}

// readVolume returns the volume t as its master knows it.
func (s *service) readVolume(ctx context.Context, t operation.Target) (v client.VolumeResource, err error) {
	err = s.throughFailover(ctx, func() error {
		v, err = s.askMaster(ctx, t)
		return err
	})
	return v, err
}

// askMaster is one attempt of readVolume.
func (s *service) askMaster(ctx context.Context, t operation.Target) (v client.VolumeResource, err error) {
	found, err := s.locate(ctx, t)
	if err != nil {
		return v, err
	}
	master := cmp.Or(found.Master, found.Source)
	name := cmp.Or(found.Name, t.Name)
	all, err := volume.StatusRoute.Within(statusWait).Call(ctx, s.host.Server.Relay, master, volume.StatusQuery{Volume: name})
	if err != nil {
		return v, operation.Unavailable(fmt.Errorf("ask the master of volume %s: %w", name, err))
	}
	if len(all.Volumes) != 1 || all.Volumes[0].UUID != found.ID.String() || !isCurrent(&all.Volumes[0], master.String()) {
		return v, operation.Unavailable(finding.Errorf("no master can confirm the state of volume %s; see `%v`", name, finding.Run("status", name)))
	}
	return resourceOf(&all.Volumes[0]), nil
}

func (s *service) putVolume(ctx context.Context, t operation.Target, want client.VolumeResource) (v client.VolumeResource, err error) {
	in := operation.InputOf(ctx)
	t = operation.Target{Name: t.Name}
	q, err := creationOf(t.Name, &want)
	if err == nil && !in.Step { // a restore gets what its backup has had
		err = s.checkLimits(&want)
	}
	if err != nil {
		return v, err
	}
	q.DryRun, q.IgnoreSpace, q.NoMajority = in.DryRun, in.Has(operation.IgnoreSpace), in.Has(operation.NoMajority)
	made, err := s.create(ctx, t, q)
	if err != nil {
		return v, err
	}
	option.Fill(&v, option.Of(&want).Only(option.Except(option.Image)))
	v.Name, v.SizeBytes, v.OnDegraded = made.Volume, &made.SizeBytes, &made.OnDegraded
	v.Servers, v.Witnesses, v.Async = made.Servers, made.Witnesses, made.Async
	if !q.DryRun && t.ID.UnmarshalText([]byte(made.UUID)) == nil {
		v.UUID = made.UUID
		v = s.readAfterChange(ctx, t, v)
		v.HistorySeconds = &q.HistorySeconds // the record is committed, but the master may not have applied it yet
	}
	v.Created = &made
	return v, nil
}

// checkLimits refuses a size or an option of a new volume that a person could not type either.
func (s *service) checkLimits(want *client.VolumeResource) error {
	if *want.SizeBytes < units.VolumeMin && !s.host.Server.Host().TinyVolumes {
		return invalid("size_bytes is %d, but a volume has at least %s; give the size in bytes", *want.SizeBytes, units.Bytes(units.VolumeMin))
	}
	_, err := differences(nil, option.Of(want).Only(option.Except(option.Image)))
	return err
}

// readAfterChange returns the volume t, or known if no master confirms its state. The change has succeeded either way.
func (s *service) readAfterChange(ctx context.Context, t operation.Target, known client.VolumeResource) client.VolumeResource {
	v, err := s.askMaster(ctx, t)
	if err != nil {
		return known
	}
	return v
}

// patchVolume compares the body with the volume, and changes what differs. A body that asks for one kind of
// change needs no comparison, because a new option may be what gives the volume a master again.
func (s *service) patchVolume(ctx context.Context, v *volume.Volume, want client.VolumeResource) (r client.VolumeResource, err error) {
	in := operation.InputOf(ctx)
	have := client.VolumeResource{Name: in.Target.Name}
	direct := onlyEdit(&want) != "" && want.Name != have.Name
	if !direct {
		if have, err = s.readVolume(ctx, in.Target); err != nil {
			return r, err
		}
	}
	changed, err := changesOf(&have, &want)
	if err != nil {
		return r, err
	}
	if err := applyEdits(s.editsOf(ctx, in, v, &have, &want, changed, &r), in.DryRun); err != nil {
		return r, err
	}
	if direct || r.Set != nil && len(r.Set.Members) > 0 && !in.DryRun {
		t := in.Target
		if r.Renamed != nil && !in.DryRun {
			t.Name = want.Name
		}
		have = s.readAfterChange(ctx, t, have)
	}
	have.Name, have.SizeBytes = cmp.Or(want.Name, have.Name), cmp.Or(want.SizeBytes, have.SizeBytes)
	have.Resized, have.Set, have.Renamed = r.Resized, r.Set, r.Renamed
	option.Fill(&have, changed)
	return have, nil
}

// editsOf returns the edits that turn have into want. They store their reports in r.
func (s *service) editsOf(ctx context.Context, in *operation.Input, v *volume.Volume, have, want *client.VolumeResource, changed option.Values, r *client.VolumeResource) (edits []edit) {
	if want.SizeBytes != nil && (have.SizeBytes == nil || *want.SizeBytes != *have.SizeBytes) {
		edits = append(edits, edit{editSize, func(dryRun bool) error {
			q := client.ResizeRequest{SizeBytes: *want.SizeBytes, IgnoreSpace: in.Has(operation.IgnoreSpace), NoMajority: in.Has(operation.NoMajority), DryRun: dryRun}
			report, err := operation.UnlessStandby(s.resize)(ctx, v, q)
			r.Resized = &report
			return err
		}})
	}
	if len(changed.Only(option.Settable)) > 0 || want.Origin != nil || want.Claim != nil {
		edits = append(edits, edit{editOptions, func(dryRun bool) error {
			loss, err := s.lossBy(ctx, in, v, changed)
			if err != nil {
				return err
			}
			q := changed.Set()
			q.Origin, q.Claim, q.DryRun = want.Origin, want.Claim, dryRun
			report, err := s.set(ctx, v, q)
			report.Loss = loss
			r.Set = &report
			return err
		}})
	}
	// A volume that was read and is sent back names its servers, and keeps them. Otherwise even the present number may
	// need a step, such as the witness that an interrupted request has not added.
	if changed[option.Copies] != "" || want.Copies != nil && want.Servers == nil && want.Witnesses == nil {
		edits = append(edits, edit{editCopies, func(dryRun bool) error {
			r.Set = cmp.Or(r.Set, new(have.Options()))
			return s.setCopies(ctx, v, int(*want.Copies), dryRun, r.Set)
		}})
	}
	if want.Name != "" && want.Name != have.Name { // last, so that a request that has failed halfway can be repeated at the same path
		edits = append(edits, edit{editName, func(dryRun bool) error {
			q := client.RenameRequest{To: want.Name, NoMajority: in.Has(operation.NoMajority), KeepShares: in.Has(keepShares), DryRun: dryRun}
			report, err := s.renameForOperator(ctx, in.Target, q)
			r.Renamed = &report
			return err
		}})
	}
	return edits
}

// lossBy names the history and the snapshots that new options delete. It refuses them unless the sender accepts that.
func (s *service) lossBy(ctx context.Context, in *operation.Input, v *volume.Volume, values option.Values) (string, error) {
	if strings.HasSuffix(v.Name(), client.PartialSuffix) { // an import or a restore accepts any loss, but means its own volume
		if err := s.checkEntering(ctx, asMember(v, v.State().Roster.Settings.Apply(values.Stored().Settings))); err != nil {
			return "", err
		}
	}
	loss, err := s.describeLoss(ctx, v, values)
	switch {
	case in.Has(operation.AcceptLoss):
		return loss, nil
	case err == nil && loss != "":
		return "", fault.Loss(loss)
	}
	return "", err
}

func (s *service) describeLoss(ctx context.Context, v *volume.Volume, values option.Values) (string, error) {
	var losses []string
	was := v.State().Roster.Settings
	if now := was.Apply(values.Stored().Settings); was.Group() != "" || now.Group() != "" {
		own, others := s.newPlans(asMember(v, was), asMember(v, now))
		loss, err := s.lossByPlans(ctx, append(own, others...))
		if err != nil {
			return "", err
		}
		losses = append(losses, loss)
		values = values.Only(option.Except(option.Snapshots))
	}
	var err error
	if values.MayDelete() {
		var list client.VolumeSnapshots
		list, err = s.currentSnapshots(ctx, operation.At{Volume: v.Name(), ID: v.UUID()})
		losses = append(losses, values.Loss(&list, s.host.Server.Wall()))
	}
	return strings.Join(slices.DeleteFunc(losses, func(loss string) bool { return loss == "" }), ", and "), err
}

// edit is the part of a PATCH that is made at once.
type edit struct {
	what string
	run  func(dryRun bool) error
}

// applyEdits runs the edits in order. It first checks all of them, because a resize cannot be undone.
func applyEdits(edits []edit, dryRun bool) error {
	if dryRun || len(edits) > 1 {
		for _, e := range edits {
			if err := e.run(true); err != nil {
				return err
			}
		}
	}
	if dryRun {
		return nil
	}
	var done []string
	for _, e := range edits {
		err := e.run(false)
		if client.IsRefusal(err) && len(done) > 0 {
			return fmt.Errorf("%w: the volume has its new %s, but not its new %s: %w", replica.ErrIncomplete, strings.Join(done, " and "), e.what, err)
		}
		if err != nil {
			return err
		}
		done = append(done, e.what)
	}
	return nil
}

// aimRemoval decides what a DELETE may reach, before the request is forwarded.
func (s *service) aimRemoval(ctx context.Context, in *operation.Input, next operation.Run) (any, error) {
	switch {
	case !client.ValidName(in.Target.Name) && !in.Has(operation.ForGood):
		return nil, invalid("volume %q: %w", in.Target.Name, volume.ErrName)
	case in.Has(onlyCopy):
		in.Query.Set(relay.Passed, s.host.Server.ID().String())
		return next(ctx, in)
	}
	return s.certain(ctx, in, next)
}

func (s *service) deleteVolume(ctx context.Context, t operation.Target, _ operation.None) (client.RemoveReport, error) {
	in := operation.InputOf(ctx)
	return s.remove(ctx, t, client.RemoveRequest{Copy: in.Has(onlyCopy), Disconnect: in.Has(disconnect), NoMajority: in.Has(operation.NoMajority),
		AcceptLoss: in.Has(operation.AcceptLoss), AsPlatform: in.Has(asPlatform), DryRun: in.DryRun})
}
