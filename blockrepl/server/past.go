package server

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/past"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
	"golang.org/x/sys/unix"
)

// Comes from: the volume's startup and its sweep. Does: connects the store of old contents to the journal and
// the disk, and invalidates it if the image is distrusted. Goes to: package past.

// openPast loads the bookmarks of the previous run.
func (v *Volume) openPast(start *saved.Start) error {
	v.past = past.New(past.Options{
		Image: v.img, Self: v.s.opt.ID, Log: v.pastLog, Records: v.log.Load, Wall: v.s.opt.Wall, Logger: v.logr, FreeSpace: v.pastRoom,
		Trim:    func() { v.in.call(func() { v.trim(v.past.Spared()) }) },
		Mixed:   func() record.Seq { return record.Seq(v.mixedSeq.Load()) },
		Scratch: v.scratch, Busy: func() bool { return v.s.BusyBeside(nil) },
		Gone: func(b *past.Bookmark, why string) {
			v.PostNote(&replica.Note{Text: "bookmark is gone from this server", Args: []any{"bookmark", b.Name, "seq", uint64(b.Seq), "reason", why}, Warn: true})
		},
	})
	if v.uuid.Load() == nil {
		return nil
	}
	log, err := v.pastLog()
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
		return fmt.Errorf("take up bookmarks: %w", err)
	}
	return nil
}

// Bookmarks returns the bookmarks that this server can read, oldest first.
func (v *Volume) Bookmarks() []past.Bookmark {
	if v.past == nil {
		return nil
	}
	return v.past.Bookmarks()
}

// pastLog opens the log of old contents. It discards a log whose end is damaged.
func (v *Volume) pastLog() (*journal.Log, error) {
	id := datadir.PastID(*v.uuid.Load())
	log, err := v.s.journal.Log(id)
	if c := (*journal.CorruptError)(nil); !errors.As(err, &c) {
		return log, err
	}
	v.logr.Warn("old contents are damaged in the journal: the volume's bookmarks are gone from this server", "err", err)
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

// pastReserves is how many journal reserves old contents must leave free for client writes, for records kept
// for absent servers, and often for the images.
const pastReserves = 8

// pastRoom returns the bytes still available to old contents.
func (v *Volume) pastRoom() int64 {
	free, reserve := v.s.journal.Space()
	return free - pastReserves*reserve
}

// tidying tracks a background job that the sweep starts.
type tidying struct {
	busy atomic.Bool
	at   replica.Time // of the last run; owned by the sweep
}

// tidyPast ages bookmarks and drives a pending rollback. It uses a goroutine, because the sweep must not
// block on a disk.
func (v *Volume) tidyPast() {
	v.autoBookmark()
	now := v.s.opt.Clock()
	v.held.release(now)
	passed := now.Sub(v.tidying.at)
	if v.past == nil || v.past.Idle() && v.PendingRollback() == nil || v.tidying.at == 0 {
		v.tidying.at = now
		return
	}
	if !v.tidying.busy.CompareAndSwap(false, true) {
		return
	}
	v.tidying.at = now
	v.wg.Go(func() {
		defer v.tidying.busy.Store(false)
		v.past.Tidy(passed)
		v.driveRollback()
	})
}
