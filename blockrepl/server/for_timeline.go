package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/timeline"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/travel"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/past"
	"github.com/blockrepl/blockrepl/blockrepl/store/space"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
	"golang.org/x/sys/unix"
)

// Comes from: the volume's startup. Does: connects its snapshots to the journal, the disk, the loop and the links,
// and invalidates their old contents if the image is distrusted. Goes to: package past, which stores them, timeline,
// which takes and reads them, and travel, which fetches those that this server lacks.

// openPast loads the snapshots of the previous run.
func (v *Volume) openPast(start *saved.Start) error {
	on, _ := space.Below(v.s.opt.journalHome()) // if it is unknown, no image counts as sharing it
	v.past = past.New(past.Options{
		Image: v.img, Self: v.s.opt.ID, Records: v.log.Load, Wall: v.s.opt.Wall, Logger: v.logr,
		Log:     func() (*journal.Log, error) { return v.pastLog(datadir.PastID) },
		Fetched: func() (*journal.Log, error) { return v.pastLog(datadir.FetchedID) },
		Space:   v.s.reclaim, FileSystem: on.ID,
		Trim:    func() { v.in.call(func() { v.trim(v.past.Spared()) }) },
		Mixed:   func() record.Seq { return record.Seq(v.published.mixedSeq.Load()) },
		Scratch: v.scratch, Busy: func() bool { return v.s.BusyBeside(nil) },
		Gone: func(b *past.Snapshot, why string) {
			v.PostNote(&replica.Note{Text: replica.NoteSnapshotGone, Args: []any{"bookmark", b.Name, "seq", uint64(b.Seq), "reason", why}, Warn: true})
		},
		Removed: v.emitSnapshotRemoved,
	})
	if v.published.uuid.Load() == nil {
		return nil
	}
	log, err := v.pastLog(datadir.PastID)
	if err != nil {
		return err
	}
	broken := cmp.Or(start.DistrustReason, start.ImageMismatch)
	if sealed, err := datadir.Sealed(v.log.Load()); err != nil {
		return err
	} else if !sealed {
		broken = cmp.Or(broken, "an older version of the program has changed the image since")
	}
	if start.Hard.Resync != nil {
		broken = cmp.Or(broken, "the image is being copied from another server")
	}
	if err := v.past.Load(log, start.Last.Seq, broken); err != nil && !errors.Is(err, journal.ErrNoSpace) { // retried later
		return fmt.Errorf("take up snapshots: %w", err)
	}
	return nil
}

// emitSnapshotRemoved is called on every copy. The fact lets a reader show the event once.
func (v *Volume) emitSnapshotRemoved(b *past.Snapshot) {
	e := client.StateChange{Kind: client.EventBookmarkRemoved, Text: "snapshot " + b.Name + " was removed", Heard: !v.published.hasLease(),
		Args: map[string]string{"bookmark": b.Name, "held": strconv.FormatBool(b.Held())},
		Fact: fmt.Sprintf("%v snapshot %d=removed", v.UUID(), b.Seq)}
	if b.Held() {
		e.Text, e.Warn = "the held "+e.Text, true
	}
	v.emit(e)
}

// pastLog opens a log of old contents. It discards a log whose end is damaged.
func (v *Volume) pastLog(idOf func(record.VolumeID) record.VolumeID) (*journal.Log, error) {
	id := idOf(*v.published.uuid.Load())
	log, err := v.s.journal.Log(id)
	if c := (*journal.CorruptError)(nil); !errors.As(err, &c) {
		return log, err
	}
	v.logr.Warn("old contents are damaged in the journal: the volume's snapshots are gone from this server", "err", err)
	if err := v.s.journal.DropVolume(id); err != nil {
		return nil, err
	}
	return v.s.journal.Log(id)
}

// scratch creates an unnamed file on the journal's disk. Not every file system supports that.
func (v *Volume) scratch() (past.Scratch, error) {
	dir := v.s.opt.recordsDir()
	fd, err := unix.Open(dir, unix.O_TMPFILE|unix.O_RDWR|unix.O_CLOEXEC, 0o600)
	if err != nil {
		return nil, fmt.Errorf("make a file without a name in %s: %w", dir, err)
	}
	return scratchFile{os.NewFile(uintptr(fd), dir)}, nil
}

type scratchFile struct{ *os.File }

func (f scratchFile) Ahead(off, n int64) {
	_ = unix.Fadvise(int(f.Fd()), off, n, unix.FADV_WILLNEED) // it is a hint
}

// Timeline returns the volume's snapshots, history and old contents.
func (v *Volume) Timeline() *timeline.Timeline { return v.timeline }

// BorrowSnapshot is Timeline.BorrowSnapshot for a volume that this server need not have.
func (s *Server) BorrowSnapshot(ctx context.Context, volume string, id record.VolumeID, b client.Bookmark) (*timeline.LookBack, error) {
	if v := s.VolumeByID(id); v != nil {
		return v.timeline.BorrowSnapshot(ctx, b)
	}
	return timeline.OpenRemote(ctx, s.opt.ID, s.Relay, volume, id, b)
}

// newTimeline needs the applier.
func (v *Volume) newTimeline() *timeline.Timeline {
	o := &v.s.opt
	return timeline.New(timelineAdapter{v}, timeline.Options{
		Self: o.ID, Relay: v.s.Relay, Store: v.past, Image: v.img, Applier: v.applier, Space: v.s.reclaim,
		Stopping: v.stopping, InitialHistory: v.opt.History, Clock: o.Clock, Wall: o.Wall, Logger: v.logr,
		IgnoresHolds: func(id record.ServerID) bool {
			l := v.s.links.To(id)
			return l != nil && l.Version() < holdsSince
		},
	})
}

// holdsSince is the first wire version whose servers hold snapshots.
const holdsSince = 5

// timelineAdapter implements timeline.Volume.
type timelineAdapter struct{ *Volume }

func (v timelineAdapter) Closed() error  { return v.closed() }
func (v timelineAdapter) Go(f func())    { v.wg.Go(f) }
func (v timelineAdapter) DriveRollback() { v.driveRollback() }

func (v timelineAdapter) State() timeline.State {
	return timeline.State{Committed: v.published.committed(), Mixed: record.Seq(v.published.mixedSeq.Load()), Size: v.Size(), Leads: v.published.hasLease()}
}

func (v timelineAdapter) Pause(ctx context.Context) error {
	if !clock.Sleep(ctx, stalePoll) {
		return ErrAborted
	}
	return nil
}

func (v timelineAdapter) Describe(list *client.BookmarkList) {
	self := v.s.opt.ID.String()
	if v.scrubber.Finding().Suspect() {
		list.Differing = []string{self}
	}
	if names := v.clients.names(); len(names) > 0 {
		list.Clients = map[string][]string{self: names}
	}
	if names := v.clients.lately(time.Now()); len(names) > 0 {
		list.Left = map[string][]string{self: names}
	}
	list.UpSeconds = map[string]float64{self: time.Since(v.began).Seconds()}
}

func (v timelineAdapter) Present(ctx context.Context) (client.Bookmark, error) {
	var size int64
	conn, err := v.Connect(ctx, ClientInfo{Addr: ownAddr, Identity: "diff", ReadOnly: true})
	if err == nil {
		defer conn.Close()
		size, err = conn.SizeNow(ctx)
	}
	if errors.Is(err, ErrAborted) {
		err = fmt.Errorf("what %s holds now is not known: %w", v.Name(), err)
	}
	return client.Bookmark{Seq: uint64(v.applier.Applied()), Time: v.s.opt.Wall().UTC(), SizeBytes: size, Servers: []string{}}, err
}

// travels keeps the volume's snapshots on this server.
type travels struct {
	*travel.Keeper
	borrower *travel.Borrower
}

// Keeper returns the part of the volume that fetches missing snapshots, and serves those of other servers.
func (v *Volume) Keeper() *travel.Keeper { return v.travels.Keeper }

// newTravels needs the applier.
func (v *Volume) newTravels() travels {
	return travels{borrower: travel.NewBorrower(travelAdapter{v}), Keeper: travel.New(travelAdapter{v}, travel.Options{
		Self: v.s.opt.ID, Relay: v.s.Relay, Store: v.past, Applier: v.applier, Logger: v.logr, Turns: &v.s.travelTurns, Book: v.s.book,
		Gate:  &v.activity.share.Background,
		Limit: func() int { return v.s.healer.MovesPerServer() },
		Reserve: func() int64 {
			_, reserve := v.s.journal.Space()
			return reserve
		},
	})}
}

// borrowPosition answers a lookup below the journal's start. The loop calls it.
func (v *Volume) borrowPosition(seq record.Seq) {
	v.travels.borrower.Position(seq, v.rep.Status(v.s.opt.Clock()).First, func(pos record.Pos, err error) {
		if err != nil {
			v.logr.Debug("records cannot be borrowed", "seq", seq+1, "err", err)
		}
		v.in.post(replica.Looked{Seq: seq, Pos: pos, OK: err == nil})
	})
}

func (i lifecycleVolume) MayLeave(ctx context.Context) error { return i.v.travels.MayLeave(ctx) }

// travelAdapter implements travel.Volume and travel.Lenders.
type travelAdapter struct{ *Volume }

func (v travelAdapter) Post(ev replica.Event)     { v.in.post(ev) }
func (v travelAdapter) Consistent() bool          { return v.published.consistent.Load() }
func (v travelAdapter) Checkpoint() error         { return v.Volume.syncImage() }
func (v travelAdapter) Busy() bool                { return v.s.BusyBeside(nil) }
func (v travelAdapter) Others() []record.ServerID { return v.s.links.Others() }
func (v travelAdapter) Restream()                 { v.s.links.Restream(peerAdapter{v.Volume}) }

// travelSince is the first wire version whose servers send and fetch snapshots.
const travelSince = 5

func (v travelAdapter) Link(id record.ServerID) travel.LinkKind {
	switch l := v.s.links.To(id); {
	case l == nil:
		return 0
	case !l.Private():
		return travel.LinkPlain
	case l.Version() < travelSince:
		return travel.LinkOld
	}
	return travel.LinkCurrent
}

func (v travelAdapter) Lost(b past.Snapshot) {
	v.PostNote(&replica.Note{Text: replica.NoteSnapshotLost, Args: []any{"bookmark", b.Name, "seq", uint64(b.Seq)}, Warn: true})
}

func (v travelAdapter) Borrow(ctx context.Context, peer record.ServerID, from, to record.Seq, bytesMax int64) ([]*record.Record, error) {
	l := v.s.links.To(peer)
	if l == nil {
		return nil, fmt.Errorf("server %s is away", peer)
	}
	return v.transfers.mender.Borrow(ctx, l, from, to, bytesMax)
}

// Go starts f from the loop, which ends before the volume waits for its goroutines. A link may call it at any time.
func (v travelAdapter) Go(f func(context.Context)) {
	v.in.call(func() {
		v.wg.Go(func() {
			ctx, cancel := v.untilStop()
			defer cancel()
			f(ctx)
		})
	})
}
