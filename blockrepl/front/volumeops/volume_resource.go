package volumeops

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: /v1/volumes/{name}. Does: reads the volume from its master, and calls the operations that make it what
// the request says. Goes to: those operations.

// statusWait bounds the wait for the master's status of a volume.
const statusWait = 5 * time.Second

func (s *service) getVolume(ctx context.Context, in *operation.Input) (client.VolumeResource, error) {
	v, _, err := s.readVolume(ctx, in.Target)
	return v, err
}

// readVolume returns the volume t as its master knows it. A call with the returned At reaches no other volume.
func (s *service) readVolume(ctx context.Context, t operation.Target) (v client.VolumeResource, at operation.At, err error) {
	err = s.throughFailover(ctx, func() error {
		v, at, err = s.askMaster(ctx, t)
		return err
	})
	return v, at, err
}

// askMaster is one attempt of readVolume.
func (s *service) askMaster(ctx context.Context, t operation.Target) (v client.VolumeResource, at operation.At, err error) {
	found, err := s.locate(ctx, t)
	if err != nil {
		return v, at, err
	}
	master := cmp.Or(found.Master, found.Source)
	name := cmp.Or(found.Name, t.Name)
	all, err := volume.StatusRoute.Within(statusWait).Call(ctx, s.host.Server.Relay, master, volume.StatusQuery{Volume: name})
	if err != nil {
		return v, at, operation.Unavailable(fmt.Errorf("ask the master of volume %s: %w", name, err))
	}
	if len(all.Volumes) != 1 || all.Volumes[0].UUID != found.ID.String() || !isCurrent(&all.Volumes[0], master.String()) {
		return v, at, operation.Unavailable(fmt.Errorf("no master can confirm the state of volume %s; see `blockrepl status %[1]s`", name))
	}
	v = resourceOf(&all.Volumes[0])
	return v, operation.At{Volume: v.Name, ID: found.ID}, nil
}

func (s *service) putVolume(ctx context.Context, in *operation.Input, want client.VolumeResource) (v client.VolumeResource, err error) {
	t := operation.Target{Name: in.Target.Name}
	q, err := creationOf(t.Name, &want)
	if err != nil {
		return v, err
	}
	q.DryRun = in.Flag(operation.DryRun.Name)
	q.IgnoreSpace = in.Flag(ignoreSpace.Name)
	q.NoMajority = in.Flag(noMajority.Name)
	made, err := call(ctx, s, createOp, operation.At{Volume: t.Name}, q)
	if err != nil {
		return v, orState(err)
	}
	if q.DryRun {
		option.Fill(&v, option.Of(&want).Only(option.Except(option.Image)))
		v.Name, v.SizeBytes, v.OnDegraded = made.Volume, &made.SizeBytes, &made.OnDegraded
		v.Servers, v.Witnesses, v.Async = made.Servers, made.Witnesses, made.Async
		return v, nil
	}
	err = t.ID.UnmarshalText([]byte(made.UUID))
	if err == nil {
		v, _, err = s.readVolume(ctx, t)
	}
	if err != nil {
		return v, fmt.Errorf("%w: volume %s is created, but cannot be read: %v", replica.ErrIncomplete, t.Name, err)
	}
	v.HistorySeconds = &q.HistorySeconds // the record is committed, but the master may not have applied it yet
	return v, nil
}

func (s *service) patchVolume(ctx context.Context, in *operation.Input, want client.VolumeResource) (none client.VolumeResource, err error) {
	have, at, err := s.readVolume(ctx, in.Target)
	if err != nil {
		return none, err
	}
	next, changed, err := patchOf(&have, &want)
	if err != nil {
		return none, err
	}
	var edits []edit
	if *next.SizeBytes != *have.SizeBytes {
		edits = append(edits, edit{"size", func(dryRun bool) error {
			q := client.ResizeRequest{SizeBytes: *next.SizeBytes, IgnoreSpace: in.Flag(ignoreSpace.Name), NoMajority: in.Flag(noMajority.Name), DryRun: dryRun}
			_, err := call(ctx, s, resizeOp, at, q)
			if q.SizeBytes < *have.SizeBytes {
				return orCause(client.CauseCannotShrink, err)
			}
			return err
		}})
	}
	if len(changed) > 0 {
		edits = append(edits, edit{"options", func(dryRun bool) error {
			return s.setOptions(ctx, at, changed, in.Flag(acceptLoss.Name), dryRun)
		}})
	}
	if next.Name != have.Name { // last, so that a request that has failed halfway can be repeated at the same path
		edits = append(edits, edit{"name", func(dryRun bool) error {
			_, err := call(ctx, s, renameOp, at, client.RenameRequest{To: next.Name, Force: in.Flag(noMajority.Name), DryRun: dryRun})
			return err
		}})
	}
	return next, applyEdits(edits, in.Flag(operation.DryRun.Name))
}

// setOptions sets options. Without mayDelete, it refuses those that would delete history or snapshots at once.
func (s *service) setOptions(ctx context.Context, at operation.At, values option.Values, mayDelete, dryRun bool) error {
	if values.MayDelete() && !mayDelete {
		list, err := s.currentSnapshots(ctx, at)
		if err != nil {
			return err
		}
		if loss := values.Loss(&list, s.host.Server.Wall()); loss != "" {
			return fault.Kind{Cause: client.CauseNeedsOverride, Next: "if nobody needs that, add the flag " + acceptLoss.Name}.New("this would delete " + loss)
		}
	}
	q := values.Set()
	q.DryRun = dryRun
	_, err := call(ctx, s, setOp, at, q)
	return err
}

// edit is the part of a PATCH that one operation carries out.
type edit struct {
	what string
	run  func(dryRun bool) error
}

// applyEdits runs the edits in order. It first checks all of them, because a resize cannot be undone.
func applyEdits(edits []edit, dryRun bool) error {
	if dryRun || len(edits) > 1 {
		for _, e := range edits {
			if err := e.run(true); err != nil {
				return orCause(client.CauseState, err)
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

func (s *service) deleteVolume(ctx context.Context, in *operation.Input, _ operation.None) (client.RemoveReport, error) {
	q := client.RemoveRequest{Disconnect: in.Flag(disconnect.Name), NoMajority: in.Flag(noMajority.Name), DryRun: in.Flag(operation.DryRun.Name)}
	found, err := s.locate(ctx, in.Target)
	givesUp := q.NoMajority && fault.KindOf(err).Cause == client.CauseUnavailable
	if err != nil && !givesUp {
		return client.RemoveReport{}, err
	}
	at := operation.At{Volume: cmp.Or(found.Name, in.Target.Name), ID: cmp.Or(found.ID, in.Target.ID)}
	if !in.Flag(acceptLoss.Name) {
		if err := s.checkNoHold(ctx, at); err != nil {
			return client.RemoveReport{}, err
		}
	}
	return call(ctx, s, removeOp, at, q)
}

// checkNoHold refuses the removal of a volume that has, or may have, a held snapshot.
func (s *service) checkNoHold(ctx context.Context, at operation.At) error {
	list, err := s.currentSnapshots(ctx, at)
	if err != nil {
		return operation.Unavailable(fmt.Errorf("look for held snapshots (the flag %s skips that): %w", acceptLoss.Name, err))
	}
	for _, b := range list.Bookmarks {
		if b.Held {
			kind := fault.Kind{Cause: client.CauseHeld, Next: "release the snapshot, or add the flag " + acceptLoss.Name}
			return kind.New(fmt.Sprintf("volume %s has the held snapshot %s", at.Volume, b.Name))
		}
	}
	return nil
}
