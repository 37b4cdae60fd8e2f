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
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/journal"
)

// Comes from: a volume without an image. Either the device was busy or absent at startup, or this server was a witness
// and the operator has made it a copy. Does: opens the volume again, and replaces the old Volume. Goes to: the server's
// volume set and its open links.
//
// A volume that fails later is retried only by disks.Rescuer. The Rescuer first closes the volume, because the journal
// must be replayed into the image.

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
		// End the job without another attempt if the image's path is a link to a managed disk, because disks.Rescuer
		// retries those, or if the volume is gone. The link is checked first, because a removal moves the link last.
		if !h.Disks.Linked(v.opt.Image) && slices.Contains(h.All(), v) {
			err = h.openAgain(ctx, v, opener{wantsImage: wantsImage}, h.currentLogs(v))
		}
		if err == nil || errors.Is(err, ErrStopped) {
			v.fault.awaitsRescuer.Store(true)
			job.End()
		}
		return err
	})
	job.About(v.Name(), "")
	job.WakeIn(reopenMin)
}

// openAgain tries to open the image of v, which has none. If that succeeds, a new Volume replaces v. It does not repeat
// the first attempt's log lines.
func (h *Host) openAgain(ctx context.Context, v *Volume, o opener, logs *datadir.FoundLogs) error {
	if v.votesOnly() {
		return h.reopenWitness(ctx, v, o)
	}
	again := v.successor()
	defer h.endPlacing(v.Path())
	o.Volume = again
	o.retried = true
	o.sameImageOnly = v.fault.awaitsRescuer.Load() && !v.InDataDir()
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

// successor returns an unopened Volume with the same options, to replace v. The successor opens its image as after a
// restart.
func (v *Volume) successor() *Volume {
	o := *v.Options()
	o.Staged = false
	return bareVolume(v.host, o)
}

// currentLogs returns the logs in which to look for v. For a volume from a [[volume]] section it searches the journal
// again, because the volume may have been created after the server's start.
func (h *Host) currentLogs(v *Volume) *datadir.FoundLogs {
	if !v.opt.UUID.IsZero() { // the volume's log is found by its UUID
		return h.Logs.Load()
	}
	if log := v.log.Load(); log != nil && log.Volume() == v.UUID() { // FindLogs skips the log once the catalog has the volume
		log, err := h.namedLog(v.UUID())
		return &datadir.FoundLogs{Whole: map[string]*journal.Log{v.Name(): log}, Damaged: map[string]error{v.Name(): err}}
	}
	logs, err := h.FindLogs(slog.New(slog.DiscardHandler))
	if err != nil { // report damage: opening the volume as a new one would forget its promises to peers
		return &datadir.FoundLogs{Damaged: map[string]error{v.Name(): err}}
	}
	return logs
}

// openCopy replaces a witness volume with one that has an image.
func (h *Host) openCopy(v *Volume) {
	v.logr.Info("this server becomes a copy")
	h.Jobs.Go(func(context.Context) { // Stop cancels this job before it ends the volumes' loops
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

// SendLeaving tells the peers that v has stopped and will be replaced by a new Volume, because they are waiting for
// replies to messages that v has dropped. Closing the links would also tell them, but would cost other volumes their
// majority for a moment.
func (v *Volume) SendLeaving(reason string) {
	for _, l := range v.host.Links.Up() {
		if (peerAdapter{v}).Concerns(l.Peer()) {
			l.Send(v.tag, &wire.Leaving{Reason: reason})
		}
	}
}

// ImageHealth reports whether the image is open and whether it has failed, without blocking. It first fails the volume
// if the disk of its image has been given up.
func (v *Volume) ImageHealth() disks.Health {
	if err := v.diskErr(); err != nil {
		v.fail("image", err)
	}
	r := v.published.roster.Load()
	return disks.Health{Failed: v.fault.onlyImage(), Open: v.Image != nil, Guarded: v.Image != nil && (v.Image.Guarded() || !v.Store().IsData()),
		AwaitsRescuer: v.fault.awaitsRescuer.Load(), Suspends: r != nil && r.OnDegraded == roster.Suspend}
}

// CloseFailed replaces a failed volume by one without an image. As in replaceWitness, the successor must see
// everything that the volume has stored.
func (v *Volume) CloseFailed() {
	h := v.host
	v.fail("image", v.ImageFailure()) // returns once the failure is posted, which the loop must see before it stops
	_ = v.Image.Close()               // close first, because the links must not wait for the disk; the image has failed anyway
	h.replace(h.Running, v, func() *Volume {
		v.stop(true)
		again := v.successor()
		again.madeWitness = v.votesOnly() // the store may have failed before it had the roster that says so
		// The option closed makes this call fail on purpose, so that the successor runs without an image.
		_ = again.openWith(opener{retried: true, wantsImage: true, closed: cmp.Or(v.diskErr(), v.ImageFailure())}, h.currentLogs(v))
		return again
	})
}

// Reopen replaces a volume whose image is not open by one that has opened it. If disk is not "", the copy is
// distrusted, and gets a new image on that disk.
func (v *Volume) Reopen(ctx context.Context, disk string) error {
	h := v.host
	return h.Catalog.Locked(ctx, v.Name(), func() error {
		if !slices.Contains(h.All(), v) {
			return ErrStopped
		}
		return h.openAgain(ctx, v, opener{wantsImage: true, rebuildOn: disk}, h.currentLogs(v))
	})
}
