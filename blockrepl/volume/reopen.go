package volume

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
)

// Comes from: a volume without an image. Either the device was busy or absent at startup, or this server was a
// witness and the operator has made it a copy. Does: opens the volume again, and replaces the old one. Goes
// to: the server's volume set and its open links.
//
// A volume that fails later is retried only by disks.Rescuer, which first has it closed: it needs a redo.

// Retry keeps trying to open the image of a new volume, if that has failed.
func (h *Host) Retry(v *Volume) {
	if v.fault.retrying() {
		h.retryOpen(v, false)
	}
}

// retryOpen adds a job that tries to open v's image until that succeeds.
func (h *Host) retryOpen(v *Volume, wantsImage bool) {
	var job *jobs.Job
	job = h.Jobs.Add(jobs.Kind{Name: "open image", Retry: backoff.Between(reopenMin, reopenMax)}, func(ctx context.Context) (err error) {
		if !h.Disks.Linked(v.opt.Image) && slices.Contains(h.All(), v) { // otherwise disks.Rescuer takes over, or it is gone; a removal moves the link last
			err = h.openAgain(ctx, v, opener{wantsImage: wantsImage}, h.Logs.Load())
		}
		if err == nil || errors.Is(err, ErrStopped) {
			job.End()
		}
		return err
	})
	job.About(v.Name(), "")
	job.WakeIn(reopenMin)
}

// openAgain replaces a volume without an image. It does not repeat the first attempt's log lines.
func (h *Host) openAgain(ctx context.Context, v *Volume, o opener, logs *datadir.FoundLogs) error {
	again := v.successor()
	o.Volume = again
	o.retried = true
	saved, broken := o.open(logs)
	if broken != nil {
		v.fault.openFailed(broken)
		if again.Image != nil {
			_ = again.Image.Close() // nothing was written
		}
		return broken.err
	}
	again.assemble(saved)
	if h.replace(ctx, v, func() *Volume { return again }) == nil {
		again.stop(false) // the server stops, or the volume was removed
		return ErrStopped
	}
	e := client.StateChange{Kind: client.EventRecovered, Text: "the image could be opened; the volume takes part here again"}
	if o.rebuildOn != "" {
		e = client.StateChange{Kind: client.EventRebuild, Text: "the copy is being rebuilt on disk " + o.rebuildOn, Args: map[string]string{"disk": o.rebuildOn}}
	}
	again.logr.Info("image could be opened; the volume takes part now", "image", v.opt.Image)
	again.emit(e)
	v.stop(true)
	return nil
}

// successor returns a bare volume to replace v. It opens its image as after a restart.
func (v *Volume) successor() *Volume {
	o := *v.Options()
	o.Staged = false
	return bareVolume(v.host, o)
}

// currentLogs finds the logs again, since a table's volume may have been created after the start.
func (h *Host) currentLogs(v *Volume) *datadir.FoundLogs {
	if !v.opt.UUID.IsZero() { // its log is found by that
		return h.Logs.Load()
	}
	logs, err := h.FindLogs(slog.New(slog.DiscardHandler))
	if err != nil { // opening it as new would forget its promises
		return &datadir.FoundLogs{Damaged: map[string]error{v.Name(): err}}
	}
	return logs
}

// openCopy replaces a witness volume with one that has an image.
func (h *Host) openCopy(v *Volume) {
	v.logr.Info("this server becomes a copy")
	h.Jobs.Go(func(context.Context) { // Stop cancels this before it ends the loops
		if again := h.replaceWitness(v); again != nil && again.fault.retrying() {
			h.retryOpen(again, true)
		}
	})
}

// replaceWitness stops v before opening its successor, which must see everything v promised and accepted. It
// returns nil if the server is stopping or the volume was removed.
func (h *Host) replaceWitness(v *Volume) *Volume {
	return h.replace(h.Running, v, func() *Volume {
		v.stop(true)
		v.SendLeaving("the witness is becoming a copy")
		again := v.successor()
		_ = again.openWith(opener{wantsImage: true}, h.currentLogs(v)) // the volume reports its own failure and is retried
		return again
	})
}

// SendLeaving informs the peers of a stopped volume that a successor replaces. They are waiting for replies to messages
// that it dropped. Closing the links would also tell them, but would cost other volumes their majority for a moment.
func (v *Volume) SendLeaving(reason string) {
	for _, l := range v.host.Links.Up() {
		if (peerAdapter{v}).Concerns(l.Peer()) {
			l.Send(v.tag, &wire.Leaving{Reason: reason})
		}
	}
}

// ImageHealth does not block. It fails the volume if the disk of its image has been given up.
func (v *Volume) ImageHealth() disks.Health {
	if v.Image != nil && v.Image.GivenUp() != nil {
		v.fail("image", v.Image.GivenUp())
	}
	return disks.Health{Failed: v.fault.onlyImage(), Open: v.Image != nil}
}

// CloseFailed replaces a failed volume by one without an image. As in replaceWitness, the successor must see
// everything that the volume has stored.
func (v *Volume) CloseFailed() {
	h := v.host
	_ = v.Image.Close() // first, since the links must not wait for its disk; it has failed anyway
	h.replace(h.Running, v, func() *Volume {
		v.stop(true)
		again := v.successor()
		why := errors.New(*v.fault.imageErr.Load())
		_ = again.openWith(opener{retried: true, wantsImage: true, closed: cmp.Or(v.Image.GivenUp(), why)}, h.currentLogs(v)) // it fails, as intended
		return again
	})
}

// Reopen replaces a volume without an image by one with it. If disk is not "", the copy is distrusted, and gets a new
// image there.
func (v *Volume) Reopen(ctx context.Context, disk string) error {
	h := v.host
	return h.Catalog.Locked(ctx, v.Name(), func() error {
		if !slices.Contains(h.All(), v) {
			return ErrStopped
		}
		return h.openAgain(ctx, v, opener{wantsImage: true, rebuildOn: disk}, h.currentLogs(v))
	})
}
