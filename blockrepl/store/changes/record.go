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

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the applier, a checkpoint, a scrub and the end of a resync. Does: collects the entries of one volume,
// and knows for which numbers they are complete. Goes to: log.go.

// Options selects the record to open.
type Options struct {
	// ID returns the volume's id. The id must not change after the first Note.
	ID func() record.VolumeID
	// Applied is the number after which the applier begins, and Last the journal's end. The files count only if they end
	// between the two. Otherwise the record begins anew, at Applied.
	Applied, Last record.Seq
	// Due is called when Merge has work. It must not block, and may be nil.
	Due    func()
	Logger *slog.Logger // may be nil
}

// span says that a record has all changes of the records after origin, up to through.
type span struct{ origin, through record.Seq }

// Record is the record of changes of one copy. It is safe for concurrent use, and needs no Close.
type Record struct {
	store *Store
	o     Options

	// mu guards span and pending. It is never held over I/O, because the applier needs it.
	mu sync.Mutex
	span
	pending []Entry // not in the files yet, in any order

	// filing guards the fields below, and is held over their I/O. It is taken before mu.
	filing   sync.Mutex
	saved    span   // of the log's last frame
	log      logEnd // zero if there is no valid log
	runs     []run  // the oldest first
	lastRun  uint64 // the highest number that a run has got
	building map[string]bool
	named    bool // the log's name is known to be durable
	failed   bool // the last Sync has failed, so the next one replaces the log
}

// Open opens a volume's record, or begins one. It writes nothing. The caller must not have the record open already.
func (s *Store) Open(o Options) *Record {
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	r := &Record{store: s, o: o, span: span{o.Applied, o.Applied}, building: map[string]bool{}}
	r.saved = r.span
	found, err := r.readLog(logBytesMax)
	if err == nil && (found.through < o.Applied || found.through > o.Last) {
		err = fmt.Errorf("it ends at number %d, the image is at %d, and the journal ends at %d", found.through, o.Applied, o.Last)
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
		for _, x := range r.runs {
			r.lastRun = max(r.lastRun, x.number)
		}
	}
	return r
}

// Note adds the changes of consecutive records, before the image gets them. size is the volume's size before the
// records, or more. If records were skipped since the last call, the record vouches for no number before them.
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
			if rec.Length < size { // if the volume grows again, it has zeroes there
				r.addLocked(entryOf(record.Extent{Lo: rec.Length, Hi: record.MaxSize}, rec.Seq))
			}
			size = rec.Length
		}
	}
}

func (r *Record) addLocked(entries ...Entry) {
	r.pending = append(r.pending, entries...)
	if limit := r.store.Limits.Pending; len(r.pending) > limit {
		r.pending = coarse(r.pending, limit/2)
	}
}

// Alter durably adds a change that no record makes, before the image gets it. It counts as a change by the next record.
func (r *Record) Alter(x record.Extent) error {
	r.mu.Lock()
	r.addLocked(entryOf(x, r.through+1))
	r.mu.Unlock()
	return r.Sync()
}

// Sync makes all that was noted before the call durable. After an error the record still answers from memory, and the
// next Sync tries again. A checkpoint may go ahead even so, because Open discards files that end below it.
func (r *Record) Sync() error {
	r.filing.Lock()
	defer r.filing.Unlock()
	return r.syncLocked(false)
}

// syncLocked appends to the log. It replaces the log if that is full or in doubt, or if the runs have changed.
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
	if packed := Pack(entries); runsChanged || r.failed || r.log.bytes == 0 || r.log.bytes+frameHead+int64(len(packed)) > r.store.Limits.LogBytes {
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
	r.filing.Lock()
	defer r.filing.Unlock()
	r.resetLocked(span{at, at})
	r.saved = span{at, at}
	if err := r.store.removeLog(r.dir()); err != nil {
		return err
	}
	r.removeUnusedLocked()
	return nil
}

func (r *Record) resetLocked(to span) {
	r.log = logEnd{}
	r.runs = nil
	r.mu.Lock()
	defer r.mu.Unlock()
	r.span = to
	r.pending = nil
}

// Inheritance is another copy's record, for an image that is being replaced by that copy's state at number Through.
type Inheritance struct {
	// Entries ascend, do not overlap, and hold all changes after Since, up to Through at least.
	Entries        iter.Seq2[Entry, error]
	Since, Through record.Seq
	// Continues says that the image was that of the same history at Since, so that its own entries stay valid.
	Continues bool
}

// Inherit durably takes over another copy's entries. After an error the caller must call it again, or Restart.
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

// loseLocked gives up the files, because one is damaged. It returns the first number that the record still vouches for.
func (r *Record) loseLocked(why error) record.Seq {
	r.o.Logger.Warn("the record of changes is damaged, and begins anew; a copy that is absent now will be compared whole", "dir", r.dir(), "err", why)
	r.log = logEnd{}
	r.runs = nil
	r.mu.Lock()
	defer r.mu.Unlock()
	r.origin = max(r.origin, r.through+1) // Alter has used that number
	return r.origin
}

func (r *Record) dir() string { return r.store.dirOf(r.o.ID()) }
