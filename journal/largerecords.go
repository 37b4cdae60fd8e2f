package journal

import (
	"errors"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: Write, with records that follow the log's end. Does: puts the large ones into payload files before pebble
// gets the batch, and tracks how far they are synced. Goes to: step.commit, which writes their locations; Pending.Wait,
// which syncs file and WAL concurrently.
//
// A crash may therefore leave a header without its payload. The log then ends before that record, as with any torn tail
// (beforeTorn). Meta, Cut and Reset cannot be undone that way, so they go to pebble only after all earlier payloads are
// synced.

// largeRecords tracks a log's payload files. Guarded by Log.write.
type largeRecords struct {
	files   []*payloadFile // oldest first
	filling *payloadFile   // the current file; if nil, the next record starts a new one
	open    []*payloadFile // files whose entries in the database may be stale
	recent  int64          // bytes written since the janitor last called shrinkFiles
	streak  int64          // bytes written since the log was last quiet, up to a file's full size; this much is allocated ahead
}

// synced tells a Pending to sync a payload file through the record number upto.
type synced struct {
	file *payloadFile
	upto uint64
}

// putLarge writes the batch's large records to payload files, and notes their locations in s.spots. A record for which
// no file has space is left to pebble.
func (s *step) putLarge(b *Batch) error {
	p := &s.l.j.payloads
	for i, r := range b.Records {
		bare := b.Lend && p.lendable(r)
		_, n := inFile(r, bare)
		if int64(r.Stored) < p.least || n > p.size {
			continue
		}
		f := s.l.large.fileFor(p, fileEntry{volume: s.l.v, segment: s.state.segmentOf(r.Seq), first: r.Seq}, n)
		if f == nil {
			continue
		}
		at, err := f.write(r, bare)
		if err != nil {
			return err
		}
		if s.spots == nil {
			s.spots = make([]spot, len(b.Records))
		}
		s.spots[i] = at
		s.format = max(s.format, at.format())
	}
	return nil
}

// fileFor returns a payload file that has n allocated bytes free at its end, or nil if no space can be allocated. If it
// starts a new file, that file gets the entry e.
func (g *largeRecords) fileFor(p *payloads, e fileEntry, n int64) *payloadFile {
	f := g.filling
	busy := g.streak >= p.busyBytes()
	fits := f != nil && f.segment == e.segment && f.used()+n <= p.size
	// A busy log takes a spare file rather than grow the file that it began while it was quiet.
	if !fits || busy && f.used()+n > f.size.Load() && p.hasSpare() {
		f = p.begin(e, p.sizeFor(n+g.streak), busy)
		if f == nil {
			return nil
		}
		g.filling, g.files, g.open = f, append(g.files, f), append(g.open, f)
	} else if end := f.used() + n; end > f.size.Load() && !f.grow(p.sizeFor(end+g.streak)) {
		return nil
	}
	g.streak = min(p.size, g.streak+n)
	g.recent += n
	return f
}

// sync makes all payloads durable.
func (g *largeRecords) sync() {
	for _, f := range g.open {
		f.sync(f.written.Load())
	}
}

// unsynced returns the payload syncs that a batch committed now must also wait for.
func (g *largeRecords) unsynced() (out []synced) {
	for _, f := range g.open {
		if n := f.written.Load(); f.synced.Load() < n {
			out = append(out, synced{f, n})
		}
	}
	return out
}

// putFileEntries adds the changed file entries to pb.
func putFileEntries(g *largeRecords, pb *pebble.Batch) error {
	for _, f := range g.open {
		e := f.entry()
		if e == f.saved {
			continue
		}
		if err := pb.Set(fileKey(f.number), e.encode(), nil); err != nil {
			return err
		}
		f.saved = e
	}
	return nil
}

// settle closes the payload files that take no more records, are fully synced, and have an up-to-date entry in the
// database.
func (g *largeRecords) settle() {
	g.open = slices.DeleteFunc(g.open, func(f *payloadFile) bool {
		done := f != g.filling && f.saved.whole == f.last && f.saved == f.entry()
		if done {
			f.close()
		}
		return done
	})
}

// forget removes the payload files in gone from the log's lists of files. It deletes nothing from the disk.
func (g *largeRecords) forget(gone []*payloadFile) {
	in := func(f *payloadFile) bool { return slices.Contains(gone, f) }
	g.files, g.open = slices.DeleteFunc(g.files, in), slices.DeleteFunc(g.open, in)
}

// leaveFiles releases the payload files that hold no live record according to the database. It keeps the file that is
// being filled until shrinkFiles finishes that file, because each record may be trimmed before the next arrives. The
// caller holds l.write.
func (l *Log) leaveFiles() {
	if len(l.large.files) == 0 || l.bad != nil {
		return
	}
	own := l.state.ranges(l.deleted+1, l.last.Seq)
	var gone []*payloadFile
	for _, f := range l.large.files {
		if f != l.large.filling && !f.aside && !f.within(own) {
			gone = append(gone, f)
		}
	}
	if len(gone) == 0 {
		return
	}
	aside, _, err := l.quarantinedRanges()
	if err != nil {
		return // keep the files, because a quarantine might need them
	}
	gone = slices.DeleteFunc(gone, func(f *payloadFile) bool {
		f.aside = f.within(aside)
		return f.aside
	})
	l.large.forget(gone)
	l.j.payloads.leave(gone)
	l.j.janitor.wake()
}

// within reports whether the file may hold a record in any of the ranges.
func (f *payloadFile) within(ranges []keyRange) bool {
	return f.first <= f.last && slices.ContainsFunc(ranges, func(r keyRange) bool {
		return r.Segment == f.segment && r.First <= f.last && f.first <= r.Last
	})
}

// beforeTorn returns the number of a segment's last intact record: last, or the number before the first payload that a
// crash left incomplete. It syncs the intact payloads, because after a process crash they may be only in the page
// cache.
func (l *Log) beforeTorn(segment uint32, last record.Seq) (record.Seq, error) {
	for _, f := range l.large.files {
		if f.segment != segment || f.saved.whole >= f.last {
			continue
		}
		for seq := max(f.saved.whole+1, f.first, l.state.begin.Seq+1); seq <= min(f.last, last); seq++ {
			r, _, err := l.j.getRecord(l.v, segment, seq)
			var c *CorruptError
			switch {
			case err == nil:
				r.Free()
			case torn(err):
				l.j.o.Logger.Info("journal ends before a record whose payload a crash cut short; that incomplete record and any later ones are dropped", "volume", l.v, "seq", seq)
				last = seq - 1
			case !errors.As(err, &c):
				return 0, err
			}
		}
		f.last = min(f.last, last)
		if !l.j.readOnly {
			if err := f.syncFound(); err != nil {
				return 0, err
			}
			l.large.open = append(l.large.open, f)
		}
	}
	return last, nil
}

// syncFound syncs a payload file that an earlier process wrote.
func (f *payloadFile) syncFound() error {
	if f.last < f.first {
		return nil
	}
	file, err := f.all.fs.OpenReadWrite(f.all.path(f.number), vfs.WriteCategoryUnspecified)
	if err == nil {
		err = errors.Join(file.SyncData(), file.Close())
	}
	f.synced.Store(f.written.Load())
	return err
}

// persistFiles syncs the payloads, and records in the database that they are synced.
func (l *Log) persistFiles() error {
	l.write.Lock()
	defer l.write.Unlock()
	l.large.sync()
	l.large.filling = nil
	b := dbOf(l.j).NewBatch()
	err := putFileEntries(&l.large, b)
	if err == nil && !b.Empty() {
		_, err = commitBatch(l.j, b, false)
	}
	l.leaveFiles()
	return err
}
