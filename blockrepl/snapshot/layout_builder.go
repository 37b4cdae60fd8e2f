package snapshot

import (
	"cmp"
	"context"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: View.layOut. Does: reads the records that a view needs in one sequential pass over a log, and sorts each
// batch by offset while the next batch is read. Goes to: the layout's file.

// layoutBuilder writes a layout: a file with the log data that a view needs, sorted by offset. One goroutine reads the
// log, and another writes the file.
type layoutBuilder struct {
	v   *View
	l   *layout
	own bool

	need blocks // numbers of the records to copy
	last record.Seq

	read writeBatch      // the batch that is being read
	full chan writeBatch // passes full batches to the writing goroutine
	ctx  context.Context // ends when a batch could not be written

	// Only the goroutine that writes the layout's file uses these fields.
	index pages
	batch []placed
	buf   []byte
}

// writeBatch is a batch of records that are written together.
type writeBatch struct {
	recs    []unpacked
	bytes   int
	through record.Seq
}

// placed is data with its offset in the layout's file.
type placed struct {
	at   int64
	data []byte
}

func (f *layoutBuilder) build() error {
	if err := f.plan(); err != nil {
		return err
	}
	log := f.v.p.log.Load()
	if f.own {
		log = f.v.p.o.Records()
	}
	var both *errgroup.Group
	both, f.ctx = errgroup.WithContext(context.Background())
	f.full = make(chan writeBatch)
	both.Go(func() error {
		defer close(f.full)
		return f.readLog(log)
	})
	both.Go(func() error {
		f.index = f.l.index.pages()
		defer f.index.free()
		gate := f.v.p.o.Pacer.NewGate(pacer.Restore)
		for {
			end, err := gate.Step(f.v.wanted, layStep) // the paced step includes the wait for the reading goroutine
			if err != nil {
				return errNoLayout
			}
			s, more := <-f.full
			if more {
				err = f.write(s)
			}
			end()
			if !more || err != nil {
				return err
			}
		}
	})
	return both.Wait()
}

// readLog reads the records whose numbers are in f.need from log, and passes them in batches to the writing goroutine.
func (f *layoutBuilder) readLog(log *journal.Log) error {
	end := int64(f.last) + 1
	for at := f.need.next(0, end, true); at < end; at = f.need.next(at, end, true) {
		to := f.need.next(at, end, false)
		for next := f.need.next(to, end, true); next < end && next-to < layGap; next = f.need.next(to, end, true) {
			to = f.need.next(next, end, false)
		}
		for at < to {
			next, err := log.Read(record.Seq(at), record.Seq(to-1), f.v.p.layStep, f.take)
			if err != nil {
				return err
			}
			at = int64(next)
		}
	}
	return f.sendBatch(f.last)
}

// plan finds the needed records and assigns their blocks consecutive places in the file.
func (f *layoutBuilder) plan() (err error) {
	for range 2 {
		file, err := f.v.p.o.Scratch()
		if err != nil {
			return err
		}
		f.l.files = append(f.l.files, file)
	}
	f.l.file = f.l.files[0]
	f.l.index = &index{file: f.l.files[1]}
	// size is the size of the layout's file so far, and last is the image block that the file ends with.
	size := int64(0)
	last := int64(-1)
	for e, err := range ascending(f.v.extentMap(f.own), 0) {
		if err != nil {
			return f.v.goneOr(err)
		}
		// Skip zeroes, which have no data, and layers, which are sorted already.
		if e.Seq == 0 || !f.own && e.Len() > pieceBytes || e.Seq > fetchedBase {
			continue
		}
		if f.l.index.count%pageBlocks == 0 && f.v.wanted.Err() != nil {
			return errNoLayout
		}
		f.last = max(f.last, e.Seq)
		f.need.add(int64(e.Seq), int64(e.Seq)+1)
		first := e.Lo / blockBytes
		if first == last { // Two pieces of the volume's own records may lie in one block, and then share its place in the file.
			size -= blockBytes
		}
		if err := f.l.index.add(e, size+e.Lo%blockBytes); err != nil {
			return err
		}
		last = (e.Hi - 1) / blockBytes
		size += (last - first + 1) * blockBytes
	}
	if err := f.l.index.flush(); err != nil {
		return err
	}
	if size > f.v.p.spareSpace()/2 {
		return errNoLayout
	}
	return f.l.file.Truncate(size) // unwritten parts read as zeroes
}

// take adds rec to the current batch if the layout needs it, and passes a full batch to the writing goroutine.
func (f *layoutBuilder) take(rec *record.Record) error {
	if seq := int64(rec.Seq); f.need.next(seq, seq+1, true) != seq || rec.Kind == record.KindZero {
		rec.Free()
		return nil
	}
	if rec.Kind == record.KindTrim {
		return ErrLost // Fail the build, because readers of lost content must get an error, and the layout would give them zeroes.
	}
	data, err := rec.Payload(nil)
	if err != nil {
		return err
	}
	f.read.recs = append(f.read.recs, unpacked{seq: rec.Seq, off: rec.Offset, data: data, rec: rec})
	f.read.bytes += len(data)
	if f.read.bytes < f.v.p.layStep {
		return nil
	}
	return f.sendBatch(rec.Seq)
}

// sendBatch passes the current batch, which ends at record through, to the writing goroutine.
func (f *layoutBuilder) sendBatch(through record.Seq) error {
	f.read.through = through
	select {
	case f.full <- f.read:
		f.read = writeBatch{}
		return nil
	case <-f.ctx.Done():
		return context.Cause(f.ctx)
	}
}

// write writes a batch of records to the layout's file, and makes it visible to readers.
func (f *layoutBuilder) write(s writeBatch) error {
	p := f.v.p
	if f.v.wanted.Err() != nil || p.spareSpace() < 2*layStep {
		return errNoLayout
	}
	if err := f.place(s.recs); err != nil {
		return err
	}
	slices.SortFunc(f.batch, func(a, b placed) int { return cmp.Compare(a.at, b.at) })
	for batch := f.batch; len(batch) > 0; {
		n := 1
		end := batch[0].at + int64(len(batch[0].data))
		for n < len(batch) && batch[n].at == end && end-batch[0].at < layJoined {
			end += int64(len(batch[n].data))
			n++
		}
		data := batch[0].data
		if n > 1 {
			f.buf = f.buf[:0]
			for _, b := range batch[:n] {
				f.buf = append(f.buf, b.data...)
			}
			data = f.buf
		}
		if _, err := f.l.file.WriteAt(data, batch[0].at); err != nil {
			return err
		}
		f.l.bytes.Add(int64(len(data)))
		batch = batch[n:]
	}
	clear(f.batch)
	f.batch = f.batch[:0]
	for i := range s.recs {
		s.recs[i].rec.Free()
	}
	f.l.through.Store(uint64(s.through))
	return nil
}

// place maps the needed parts of recs to file offsets. It sorts them first, to read each index page once.
func (f *layoutBuilder) place(recs []unpacked) error {
	slices.SortFunc(recs, func(a, b unpacked) int { return cmp.Compare(a.off, b.off) })
	for i := range recs {
		r := &recs[i]
		for e, err := range f.index.from(r.off) {
			if err != nil {
				return err
			}
			if e.Lo >= r.off+int64(len(r.data)) {
				break
			}
			if e.Seq == r.seq {
				f.batch = append(f.batch, placed{e.at, r.data[e.Lo-r.off : e.Hi-r.off]})
			}
		}
	}
	return nil
}
