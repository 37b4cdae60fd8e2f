package server

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/resync"
	"github.com/blockrepl/blockrepl/blockrepl/store/archive"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
	"golang.org/x/time/rate"
)

// archived adapts a Volume to archive.Journal.
type archived struct{ v *Volume }

func (a archived) Committed() record.Seq { return record.Seq(a.v.commit.Load()) }

func (a archived) TimedPos(seq record.Seq) (archive.TimedPos, error) {
	pos, err := a.v.position(seq)
	if err != nil {
		return archive.TimedPos{}, err
	}
	at := a.v.s.opt.Wall().UnixNano()
	if recs, err := a.v.records(nil, seq, seq, 1, 0); err == nil { // otherwise it was just trimmed
		at = recs[0].Time
	}
	return archive.TimedPos{Pos: pos, Time: at}, nil
}

// archiveRecordsMax bounds the records of one object.
const archiveRecordsMax = 1 << 16

func (a archived) Records(from, to record.Seq, bytesMax int64) ([]*record.Record, error) {
	return a.v.records(nil, from, to, archiveRecordsMax, bytesMax)
}

// Borrow fetches records from peers. An epoch never reuses a number, so epoch and number suffice to check
// that a record is in the volume's history.
func (a archived) Borrow(ctx context.Context, from, to record.Seq, bytesMax int64) ([]*record.Record, error) {
	view, err := a.v.ViewSoon(ctx)
	if err != nil {
		return nil, err
	}
	links := map[record.ServerID]resync.Transport{}
	for _, l := range resyncAdapter(a).Links() {
		links[l.Peer()] = l
	}
	history := archive.Head{Epochs: a.Epochs()}
	lacked := archive.ErrTrimmed
	for _, m := range view.Config.Members {
		if m.ID == view.Self || m.Role == roster.Witness {
			continue
		}
		err := fmt.Errorf("server %s is away", m.ID)
		var recs []*record.Record
		if l := links[m.ID]; l != nil {
			recs, err = a.v.repairer.Borrow(ctx, l, from, to, bytesMax)
		}
		if n := slices.IndexFunc(recs, func(r *record.Record) bool { return !history.InHistory(r) }); n >= 0 {
			recs, err = recs[:n], resync.ErrNotKept
		}
		if len(recs) > 0 {
			return recs, nil
		}
		if !errors.Is(err, resync.ErrNotKept) {
			lacked = err
		}
	}
	return nil, lacked
}

func (a archived) Epochs() (list []archive.Epoch) {
	for _, e := range a.history() {
		list = append(list, archive.Epoch{Epoch: e.Epoch, First: e.First.Seq, Sum: e.First.Sum})
	}
	return list
}

func (a archived) history() []wire.EpochStart {
	return epochs.Reached(*a.v.history.Load(), a.v.log.Load().Last().Seq)
}

func (a archived) Common(theirs []archive.Epoch, last record.Seq) (common record.Seq, diverged bool) {
	ours := epochs.Journal{Epochs: a.history(), Last: a.v.log.Load().Last().Seq}
	other := epochs.Journal{Last: last}
	for _, e := range theirs {
		if e.First <= last {
			other.Epochs = append(other.Epochs, wire.EpochStart{Epoch: e.Epoch, First: record.Pos{Seq: e.First, Sum: e.Sum}})
		}
	}
	if n := len(other.Epochs); n == 0 || epochs.BeforeAll(ours.Epochs, other.Epochs[n-1].Epoch) { // all servers agreed on epochs this old
		return last, false
	}
	common = epochs.Records(ours, other)
	return common, common < min(last, ours.Last)
}

const (
	// archiveBusy limits a base's reads while clients write, in bytes per second.
	archiveBusy = 32 << 20
	// archivePiece bounds one read, which blocks client I/O to the same range.
	archivePiece = 512 << 10
)

// baseSource adapts the live image to archive.Source. Only records may change the image during the copy.
type baseSource struct {
	v     *Volume
	mixed uint64 // Volume.mixed at the start
	limit *rate.Limiter
}

func newBaseSource(v *Volume) *baseSource {
	return &baseSource{v, v.mixed.Load(), rate.NewLimiter(archiveBusy, archive.ChunkBytes)}
}

func (c *baseSource) Size() int64 { return c.v.img.Size() }

func (c *baseSource) Read(ctx context.Context, p []byte, off int64) (zero bool, err error) {
	if c.v.busy() {
		if err := c.limit.WaitN(ctx, len(p)); err != nil {
			return false, err
		}
	}
	for {
		if zero, err = c.read(p, off); !errors.Is(err, image.ErrNoSpace) {
			return zero, err
		}
		if !clock.Sleep(ctx, stalePoll) { // until the image has room for a change
			return false, ctx.Err()
		}
	}
}

func (c *baseSource) read(p []byte, off int64) (zero bool, err error) {
	if hole, err := c.v.img.IsHole(off, int64(len(p))); hole || err != nil {
		return hole, err
	}
	for len(p) > 0 {
		n := min(len(p), archivePiece)
		if err := c.v.img.ReadAt(p[:n], off); err != nil {
			return false, err
		}
		p, off = p[n:], off+int64(n)
	}
	return false, nil
}

// upto returns the last number that may have affected the data read. It fails if a resync or repair changed
// the image.
func (c *baseSource) upto() (record.Seq, error) {
	if !c.whole() {
		return 0, fmt.Errorf("the image of volume %s was changed by a resync or a repair meanwhile", c.v.Name())
	}
	return c.v.applier.Applying(), nil
}

func (c *baseSource) whole() bool { return c.v.consistent.Load() && c.v.mixed.Load() == c.mixed }

// unarchived lowers the trim point upto so that unarchived records stay in the journal. It runs on the
// volume's loop. Writes never wait for the archive, so records stay only within the volume's keep limit and
// while the disk has room.
func (v *Volume) unarchived(upto record.Seq) record.Seq {
	a := v.archiver
	if a == nil || !a.keeps.Load() {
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
	if free, reserve := v.s.journal.Space(); free < archiveReserves*reserve {
		return upto
	}
	log, keep := v.log.Load(), a.keep.Load()
	if log.Bytes() <= keep {
		return end.Seq
	}
	point, err := log.TrimPoint(keep / 8 * 7) // trim extra, since TrimPoint reads the journal
	if err != nil {
		return upto
	}
	return min(upto, max(point, end.Seq))
}

// archiveReserves is the free space, in journal reserves, below which no records are kept for the archive.
const archiveReserves = 3

// trimArchived retries a trim that unarchived deferred. The sweep calls it, because the archiver may be
// blocked on the store.
func (v *Volume) trimArchived() {
	if v.archiver == nil || v.archiver.wanted.Load() == 0 {
		return
	}
	v.in.call(func() {
		if upto := v.archiver.wanted.Load(); upto != 0 {
			v.trim(record.Seq(upto))
		}
	})
}
