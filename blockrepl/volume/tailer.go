package volume

import (
	"context"
	"log/slog"

	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/transfer"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the volume's start, loop, sweep and stop. Does: keeps the journal's records for a reader outside the
// replicator, and shows that reader the volume. Goes to: the Tailer that the server has plugged in.

// Tailer reads a volume's committed records at its own pace. Writes never call it or wait for it. Only Close may block.
type Tailer interface {
	// LimitTrim lowers the trim point upto, so that unread records stay in the journal. It runs on the loop.
	LimitTrim(upto record.Seq) record.Seq
	// DeferredTrim returns the trim point that LimitTrim has yet to grant, or 0.
	DeferredTrim() record.Seq
	// CancelTrim forgets that point, because the journal is cut or reset. It runs on the loop.
	CancelTrim()
	// Tick is called by each sweep. The Tailer's work begins with the first call.
	Tick()
	// Status reports how far the Tailer has come, or nil if it is idle.
	Status() *client.ArchiveStatus
	// Advise amends the advice about the volume's snapshots.
	Advise([]transfer.Finding)
	// Close is called once the volume's loop and jobs have stopped, and before its image is closed.
	Close()
}

// Tailer returns the volume's Tailer, or nil if it has none.
func (v *Volume) Tailer() Tailer { return v.tailer }

// Archived returns the Status of the volume's Tailer, or nil.
func (v *Volume) Archived() *client.ArchiveStatus {
	if v.tailer == nil {
		return nil
	}
	return v.tailer.Status()
}

// LimitTail bounds the bytes of records that the journal keeps for the Tailer. Zero leaves only the option Keep.
func (v *Volume) LimitTail(bytes int64) { v.tailLimit.Store(bytes) }

// TailLimit returns the bound of LimitTail.
func (v *Volume) TailLimit() int64 { return v.tailLimit.Load() }

// newTailer returns nil if the volume has no image. v.Applier and v.pointInTime must be set already.
func (v *Volume) newTailer() Tailer {
	if v.Image == nil || v.host.NewTailer == nil {
		return nil
	}
	return v.host.NewTailer(Tailed{Volume: v, Host: v.host, Jobs: v.jobs, Logger: v.logr, KeepBytes: v.opt.Keep})
}

// sweepTailer retries a trim of the journal that the Tailer has deferred. The sweep does this, because the Tailer's own
// jobs may be blocked.
func (v *Volume) sweepTailer() {
	if v.tailer == nil {
		return
	}
	if v.tailer.DeferredTrim() != 0 {
		v.in.call(func() {
			if upto := v.tailer.DeferredTrim(); upto != 0 { // ask again: the journal may have been truncated meanwhile
				v.Trim(upto)
			}
		})
	}
	v.tailer.Tick()
}

// Tailed is a volume as its Tailer sees it.
type Tailed struct {
	*Volume
	Host      *Host
	Jobs      *jobs.Runner // stops with the volume
	Logger    *slog.Logger
	KeepBytes int64 // the option Keep that the volume was opened with
}

// TailedState holds the facts about a volume on this server that its Tailer needs.
type TailedState struct {
	Created      bool   // the volume has a uuid
	Loading      bool   // an init or a restore is running, so the content is incomplete
	Consistent   bool   // the image is the state after some record
	ImageGen     uint64 // grows whenever anything but a record changes the image
	Committed    record.Seq
	Size         int64 // in bytes
	WrittenBytes int64 // written by clients since the volume was opened
}

// State returns the volume's committed record number, size and condition, without blocking.
func (v Tailed) State() TailedState {
	return TailedState{
		Created: v.published.uuid.Load() != nil, Loading: v.initializing.Load(), Consistent: v.published.consistent.Load(), ImageGen: v.imageGen.Load(),
		Committed: v.published.committed(), Size: v.published.size.Load(), WrittenBytes: v.activity.writtenBytes.Load(),
	}
}

// Roster returns the volume's roster (membership) without blocking, or nil before there is one.
func (v Tailed) Roster() *roster.Roster { return v.published.roster.Load() }

// Epochs returns where the journal's epochs begin. The list is read-only.
func (v Tailed) Epochs() []wire.EpochStart { return *v.published.epochs.Load() }

// Borrow fetches the records from..to, or the first of them, from a peer. It returns resync.ErrNotKept if the peer has
// trimmed them.
func (v Tailed) Borrow(ctx context.Context, peer record.ServerID, from, to record.Seq, bytesMax int64) ([]*record.Record, error) {
	return transferAdapter{v.Volume}.Borrow(ctx, peer, from, to, bytesMax)
}
