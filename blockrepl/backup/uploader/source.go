package uploader

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/resync"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
	"golang.org/x/sync/errgroup"
)

// Comes from: the volume's journal and image. Does: presents them as the sources of an upload, and holds back
// the journal's trimming meanwhile. Goes to: package archive.

// records implements archive.Journal.
type records struct{ *Archiver }

func (a records) Committed() record.Seq { return a.v.State().Committed }

func (a records) TimedPos(seq record.Seq) (archive.TimedPos, error) {
	pos, err := a.v.Journal().Position(seq)
	if err != nil {
		return archive.TimedPos{}, err
	}
	at := a.host.Wall().UnixNano()
	// An error means that the record was just trimmed, so the current time stands in.
	if recs, err := a.v.Records(seq, seq, 1, 0); err == nil {
		at = recs[0].Time
	}
	return archive.TimedPos{Pos: pos, Time: at}, nil
}

// recordsMax bounds the records in one log segment of the archive.
const recordsMax = 1 << 16

func (a records) Records(from, to record.Seq, bytesMax int64) ([]*record.Record, error) {
	recs, err := a.v.Records(from, to, recordsMax, bytesMax)
	if err != nil {
		return nil, err
	}
	return archive.BeforeBreak(recs)
}

// Borrow fetches from other members the records that this server's journal lacks. An epoch never reuses a record
// number, so epoch and number suffice to check that a record is in the volume's history.
func (a records) Borrow(ctx context.Context, from, to record.Seq, bytesMax int64) ([]*record.Record, error) {
	status, err := a.v.StatusSoon(ctx)
	if err != nil {
		return nil, err
	}
	history := archive.Manifest{Epochs: a.Epochs()}
	lacked := archive.ErrTrimmed
	for _, m := range status.Config.Members {
		if m.ID == status.Self || m.Role == roster.Witness {
			continue
		}
		recs, err := a.v.Borrow(ctx, m.ID, from, to, bytesMax)
		if n := slices.IndexFunc(recs, func(r *record.Record) bool { return !history.InHistory(r) }); n >= 0 {
			recs = recs[:n]
			err = resync.ErrNotKept
		}
		if len(recs) > 0 {
			return archive.BeforeBreak(recs)
		}
		if !errors.Is(err, resync.ErrNotKept) {
			lacked = err
		}
	}
	return nil, lacked
}

func (a records) Epochs() (list []archive.Epoch) {
	for _, e := range a.history() {
		list = append(list, archive.Epoch{Epoch: e.Epoch, First: e.First.Seq, Sum: e.First.Sum})
	}
	return list
}

func (a records) history() []wire.EpochStart {
	return epochs.Reached(a.v.Epochs(), a.v.Journal().Last().Seq)
}

func (a records) Common(theirs []archive.Epoch, last record.Seq) (common record.Seq, diverged bool) {
	ours := epochs.Journal{Epochs: a.history(), Last: a.v.Journal().Last().Seq}
	other := epochs.Journal{Last: last}
	for _, e := range theirs {
		if e.First <= last {
			other.Epochs = append(other.Epochs, wire.EpochStart{Epoch: e.Epoch, First: record.Pos{Seq: e.First, Sum: e.Sum}})
		}
	}
	// Report no divergence if the archive has no epoch, or only epochs so old that all servers agreed on them.
	if n := len(other.Epochs); n == 0 || epochs.BeforeAll(ours.Epochs, other.Epochs[n-1].Epoch) {
		return last, false
	}
	common = epochs.Records(ours, other)
	return common, common < min(last, ours.Last)
}

// changesSince implements archive.Uploader.ChangesSince.
func (a *Archiver) changesSince(epoch record.Epoch, seq record.Seq) archive.Changes {
	return func(ctx context.Context, visit func(record.Extent)) bool {
		view, err := a.v.ChangesSince(epochs.Point{Epoch: epoch, Seq: seq})
		if err != nil {
			a.host.Logger.Info("the base (full backup) is made without the record of changed blocks, so the whole image is read", "seq", uint64(seq), "err", err)
			return false
		}
		defer view.Close()
		for x, err := range view.Extents(0, a.host.Image.Size()) {
			if err != nil || ctx.Err() != nil {
				return false
			}
			visit(x)
		}
		return true
	}
}

// activation implements archive.Uploader.Activation.
func (a *Archiver) activation() *archive.Activation {
	s := a.v.Standby()
	if s == nil || s.Activated == 0 || s.IsStandby() || s.Has.Volume != s.Source.Volume || s.Has.Epoch.IsZero() || s.Has.Void || a.lastBreak() > s.Ended {
		return nil
	}
	source := archive.Departure{Volume: s.Has.Volume, Epoch: s.Has.Epoch, Number: s.Has.Seq, Sum: s.Has.Sum, EpochSum: s.Has.EpochSum}
	return &archive.Activation{Departure: source, Since: s.Ended, Changes: a.changesSince(epochs.At(a.v.Epochs(), s.Ended).Epoch, s.Ended)}
}

// lastBreak implements archive.Uploader.LastBreak.
func (a *Archiver) lastBreak() record.Seq { return max(a.v.LastBreak(), a.v.LastLoss()) }

const (
	// readsInFlight is the number of scattered blocks that a base requests from the disk at a time.
	readsInFlight = 16
	// pieceBytes bounds one read, which blocks client I/O to the same range.
	pieceBytes = 512 << 10
	// spacePoll is the interval at which a read is repeated while the image has no free space.
	spacePoll = 50 * time.Millisecond
)

// baseSource adapts the live image to archive.Source. Only records may change the image during the copy.
type baseSource struct {
	*Archiver
	imageGen uint64 // State.ImageGen at the start
}

func (c *baseSource) Size() int64 { return c.host.Image.Size() }

func (c *baseSource) Data(_ context.Context, within record.Extent) iter.Seq2[record.Extent, error] {
	return c.host.Image.Data(within, archive.ChunkBytes)
}

func (c *baseSource) ReadRanges(ctx context.Context, ranges []archive.Range) error {
	return readRanges(ctx, ranges, func(ctx context.Context, p []byte, off int64) error {
		for {
			if err := c.host.Image.ReadAt(p, off); !errors.Is(err, image.ErrNoSpace) {
				return err
			}
			if !clock.Sleep(ctx, spacePoll) { // retry until the image has the space to apply a pending change
				return ctx.Err()
			}
		}
	})
}

// readRanges reads the ranges concurrently, each in pieces of up to pieceBytes.
func readRanges(ctx context.Context, ranges []archive.Range, read func(ctx context.Context, p []byte, off int64) error) error {
	all, ctx := errgroup.WithContext(ctx)
	all.SetLimit(readsInFlight)
	for _, r := range ranges {
		all.Go(func() error {
			for piece := range slices.Chunk(r.Into, pieceBytes) {
				if err := ctx.Err(); err != nil {
					return err
				}
				if err := read(ctx, piece, r.Off); err != nil {
					return err
				}
				r.Off += int64(len(piece))
			}
			return nil
		})
	}
	return all.Wait()
}

// upto returns the number of the last record that may have affected the data read so far. It fails if a resync or
// repair has changed the image since the copy began.
func (c *baseSource) upto() (record.Seq, error) {
	if now := c.v.State(); !now.Consistent || now.ImageGen != c.imageGen {
		return 0, fmt.Errorf("the image of volume %s was changed by a resync or a repair meanwhile", c.v.Name())
	}
	return c.host.Applier.Applying(), nil
}

// limitTrim implements Switch.LimitTrim. Writes never wait for the archive, so unarchived records stay in the journal
// only within the volume's keep (retention) limit and its project's bound, and only while the disk has free space.
func (a *Archiver) limitTrim(upto record.Seq) record.Seq {
	if !a.keepsRecords.Load() {
		return upto
	}
	if a.isPaused() { // the project must not fill the disks instead of the archive
		a.wanted.Store(0)
		return upto
	}
	end, _ := a.up.End()
	if wanted := max(a.wanted.Load(), uint64(upto)); uint64(end.Seq) >= wanted {
		a.wanted.Store(0)
	} else {
		a.wanted.Store(wanted)
	}
	if end.Seq >= upto {
		return upto
	}
	if free, reserve := a.v.Store().Journal.Space(); free < minFreeReserves*reserve {
		return upto
	}
	log := a.v.Journal()
	keep := a.keep.Load()
	if limit := a.v.TailLimit(); limit > 0 {
		keep = min(keep, limit)
	}
	if log.Bytes() <= keep {
		return end.Seq
	}
	point, err := log.TrimPoint(keep / 8 * 7) // trim an extra eighth, so that TrimPoint, which reads the journal, runs rarely
	if err != nil {
		return upto
	}
	return min(upto, max(point, end.Seq))
}

// minFreeReserves is the free space below which no records are kept for the archive, as a multiple of the space that the
// journal holds in reserve on its disk.
const minFreeReserves = 3
