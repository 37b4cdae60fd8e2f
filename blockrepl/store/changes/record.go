package changes

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/store/logfile"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the applier, a checkpoint, a scrub and the end of a resync. Does: collects the changed extents of one
// volume, and tracks the range of record numbers for which that list is complete. Goes to: log.go.

// Options tells Store.Open which volume's record of changes to open.
type Options struct {
	// ID returns the volume's id. The id must not change after the first Note.
	ID func() record.VolumeID
	// Applied is the number of the last journal record that the image has, and Last that of the journal's last record.
	// The stored changes are used only if they end between these two numbers. Otherwise tracking starts afresh at
	// Applied.
	Applied, Last record.Seq
	// Due is called when Merge has work. It must not block, and may be nil.
	Due    func()
	Logger *slog.Logger // may be nil
}

// span is a range of journal record numbers: all changes by the records after origin, up to and including through, are
// known.
type span struct{ origin, through record.Seq }

// Record tracks which blocks of one copy of a volume have changed, and when. It is safe for concurrent use, and needs
// no Close.
type Record struct {
	home  atomic.Pointer[Store] // a Move changes it, under filesMu
	o     Options
	bytes atomic.Int64 // the size of the runs

	// mu guards span and pending. It is never held over I/O, because the applier needs it.
	mu sync.Mutex
	span
	pending []Entry // entries that are not on disk yet, in any order

	// filesMu guards the fields below, and is held over their I/O. It is taken before mu.
	filesMu  clock.Mutex
	saved    span        // the span in the log's last frame
	log      logfile.End // zero if there is no valid log
	runs     []run       // the oldest first
	lastRun  uint64      // the highest file number given to a run so far
	building map[string]bool
	named    bool // the log's directory entry is known to be durable
	failed   bool // the last Sync has failed or a run was deleted, so the next Sync replaces the log
}

// Open opens a volume's record of changes, or starts an empty one. It writes nothing. The caller must not have the same
// record open already.
func (s *Store) Open(o Options) *Record {
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	r := &Record{o: o, span: span{o.Applied, o.Applied}, building: map[string]bool{}}
	r.home.Store(s)
	r.saved = r.span
	found, err := r.readLog(logBytesMax)
	if err == nil && (found.through < o.Applied || found.through > o.Last) {
		err = fmt.Errorf("the record of changed blocks ends at record number %d, the image is at %d, and the journal ends at %d", found.through, o.Applied, o.Last)
	}
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		r.failed = true
		o.Logger.Info("the record of changes begins anew, without the earlier changed blocks", "seq", uint64(o.Applied), "reason", err)
	default:
		r.origin = found.origin
		r.saved = found.span
		r.log = found.end
		r.runs = found.runs
		r.measureLocked()
		for _, x := range r.runs {
			r.lastRun = max(r.lastRun, x.number)
		}
	}
	return r
}

// Note adds the extents that the consecutive journal records recs change. Call it before they are applied to the image.
// size is at least the volume's size before recs. If records were skipped since the last call, queries for changes
// since before the gap fail from now on.
func (r *Record) Note(recs []*record.Record, size int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if before := recs[0].Seq - 1; before > r.through {
		r.origin = max(r.origin, before)
	}
	r.through = recs[len(recs)-1].Seq
	for _, rec := range recs {
		switch {
		case rec.Kind.ChangesImage() && rec.Length > 0:
			r.addLocked(entryOf(rec.Extent(), rec.Seq))
		case rec.Kind == record.KindResize:
			if rec.Length < size { // the cut-off blocks are zeroes if the volume grows again
				r.addLocked(entryOf(record.Extent{Lo: rec.Length, Hi: record.MaxSize}, rec.Seq))
			}
			size = rec.Length
		}
	}
}

func (r *Record) addLocked(entries ...Entry) {
	r.pending = append(r.pending, entries...)
	if limit := r.store().Limits.Pending; len(r.pending) > limit {
		r.pending = coarsen(r.pending, limit/2)
	}
}

// Alter durably adds a change of extent x that no journal record makes. Call it before the image changes. The change is
// attributed to the next journal record.
func (r *Record) Alter(x record.Extent) error {
	r.mu.Lock()
	r.addLocked(entryOf(x, r.through+1))
	r.mu.Unlock()
	return r.Sync()
}

// Sync makes all changes that were noted before the call durable. After an error, queries are still answered from
// memory, and the next Sync tries again. A checkpoint may go ahead despite an error, because Open discards files that
// end below the checkpoint.
func (r *Record) Sync() error {
	r.filesMu.Lock()
	defer r.filesMu.Unlock()
	return r.syncLocked(false)
}

// syncLocked appends the pending entries to the log file. It rewrites the log instead if the log is full or missing, if
// the last attempt failed, or if the list of runs has changed.
func (r *Record) syncLocked(runsChanged bool) error {
	r.mu.Lock()
	now := r.span
	entries := r.pending
	r.pending = nil
	r.mu.Unlock()
	if len(entries) == 0 && now == r.saved && !r.failed && !runsChanged {
		return nil
	}
	var err error
	if packed := Pack(entries); runsChanged || r.failed || r.log.Off == 0 || r.log.Off+logfile.FrameHead+spanBytes+int64(len(packed)) > r.store().Limits.LogBytes {
		err = r.replaceLogLocked(now, entries)
	} else {
		err = r.appendLocked(now, packed)
	}
	if err != nil {
		err = fmt.Errorf("store the record of changes in %s: %w", r.dir(), err)
		if !r.failed {
			r.o.Logger.Warn("the record of changes is only in memory; each checkpoint tries again to store it", "err", err)
		}
		r.mu.Lock()
		r.addLocked(entries...)
		r.mu.Unlock()
	}
	r.failed = err != nil
	return err
}

// Restart durably forgets all changes, because the image is being replaced by the state at number at.
func (r *Record) Restart(at record.Seq) error {
	r.filesMu.Lock()
	defer r.filesMu.Unlock()
	r.resetLocked(span{at, at})
	r.saved = span{at, at}
	if err := r.store().removeLog(r.dir()); err != nil {
		return err
	}
	r.removeUnusedLocked()
	return nil
}

func (r *Record) resetLocked(to span) {
	r.log = logfile.End{}
	r.runs = nil
	r.mu.Lock()
	defer r.mu.Unlock()
	r.span = to
	r.pending = nil
}

// Inheritance holds the changes that another copy has tracked. It is for an image that is being replaced by that copy's
// state at record number Through.
type Inheritance struct {
	// Entries ascend, do not overlap, and hold all changes after record Since, at least up to record Through.
	Entries        iter.Seq2[Entry, error]
	Since, Through record.Seq
	// Continues is set if the local image had the same history as the other copy at record Since. The local entries
	// then stay valid.
	Continues bool
}

// Inherit durably adopts the changes that another copy has tracked. After an error the caller must call Inherit again,
// or Restart.
func (r *Record) Inherit(ctx context.Context, from Inheritance) error {
	return r.build(ctx, from.Entries, nil, func(inherited []run) {
		r.mu.Lock()
		continues := from.Continues && r.through >= from.Since
		r.span = span{min(r.origin, from.Since), from.Through}
		r.mu.Unlock()
		if !continues {
			r.resetLocked(span{from.Since, from.Through})
		}
		r.runs = slices.Concat(r.runs, inherited)
	})
}

// discardFilesLocked abandons the log and all runs, because one of these files is damaged. It returns the new origin: the
// lowest record number that queries may still ask about.
func (r *Record) discardFilesLocked(why error) record.Seq {
	r.o.Logger.Warn("the record of changes is damaged, and begins anew; a copy that is absent now will be compared in full", "dir", r.dir(), "err", why)
	r.log = logfile.End{}
	r.runs = nil
	r.mu.Lock()
	defer r.mu.Unlock()
	r.origin = max(r.origin, r.through+1) // Alter may have used through+1
	return r.origin
}

func (r *Record) store() *Store { return r.home.Load() }

func (r *Record) dir() string { return r.store().dirOf(r.o.ID()) }
