package snapshot

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"runtime"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the applier, before each batch of changes. Does: saves the blocks that change for the first time since
// the newest snapshot. Goes to: the log of old contents; the applier continues once they are durable there.

const (
	// pieceBytes bounds the content of one record, because even a 4 KiB read decompresses all of it.
	pieceBytes = 256 << 10
	// batchBytes is how many bytes of old contents are collected before they are written to the journal. It bounds the
	// memory used for a large change.
	batchBytes = 4 << 20
	// yieldEvery is the number of extents that are read before other goroutines get the CPU.
	yieldEvery = 32
	// listMax and listBytes bound the count and the size of the old contents between two lists. A list is a record that
	// indexes the contents before it. At startup, the contents after the newest list must be looked up in the journal's
	// index.
	listMax   = 4096
	listBytes = 16 << 20
)

// content describes one saved extent of old data, and the record in the log of old contents that holds it.
type content struct {
	piece
	From record.Seq // the sequence number of the volume's first record that overwrote it
}

// weight estimates the size of the content's record, in bytes.
func (c *content) weight() int64 { return 160 + min(c.Len(), pieceBytes) }

// Keep saves the image data that changes will overwrite, and returns once it is durable. The changes come
// from the records starting at from, which must not span a snapshot. After an error, from the journal or the
// image, the caller must not apply them.
func (p *Store) Keep(from record.Seq, changes []image.Change) error {
	if p.idle.Load() {
		return nil
	}
	p.changeLock <- struct{}{}
	defer p.unlockChanges()
	err := p.keep(from, changes)
	p.batch = nil
	p.bytes = 0
	if err != nil {
		p.setSince(blocks{}) // Forget which blocks are saved, because some may not be. Saving a block twice is harmless.
	}
	return err
}

func (p *Store) keep(from record.Seq, changes []image.Change) error {
	if !p.snapshots.below(from) {
		return p.awaitDurable()
	}
	p.noteSavingAgain()
	fresh := p.fresh(changes)
	if len(fresh) == 0 {
		return p.awaitDurable()
	}
	bytes, err := p.dataBytes(fresh)
	if err == nil {
		err = p.makeSpace(bytes)
	}
	if err != nil || !p.snapshots.below(from) {
		return errors.Join(err, p.awaitDurable())
	}
	p.borrow(changes)
	defer p.endLoan()
	at := p.log.Load().Last().Seq
	kept := make([]content, 0, len(fresh))
	for i, x := range fresh {
		if i%yieldEvery == yieldEvery-1 {
			runtime.Gosched() // on a single CPU this loop would delay client writes
		}
		if err := p.read(x, func(rec *record.Record) error {
			if p.pad(rec) {
				at++
			}
			at++
			// Save the extent without warning about unreadable blocks during the redo (journal replay) after a crash. A
			// block may then be unreadable only because it is newer than its checksum, and its old content was saved
			// before the crash. If the block is really damaged, a reader of the snapshot finds that out.
			kept = append(kept, content{piece{rec.Extent(), at}, from})
			if rec.Kind == record.KindTrim && !p.o.Image.Redoing() {
				p.suspect(at, ErrLost)
			}
			return p.add(rec, from)
		}); err != nil {
			return err
		}
	}
	if err := p.flush(); err != nil {
		return err
	}
	if err := p.awaitDurable(); err != nil || len(p.snapshots.List) == 0 {
		return err
	}
	return p.publish(kept)
}

// WillSave reports whether a change of x would now make Keep read old contents. It never waits for a disk. The answer
// is only a hint, because a snapshot or another change may be applied first.
func (p *Store) WillSave(x record.Extent) bool {
	if p.idle.Load() {
		return false
	}
	p.mu.Lock()
	hasSnapshot := len(p.snapshots.List) > 0
	p.mu.Unlock()
	p.sinceMu.Lock()
	defer p.sinceMu.Unlock()
	end := (x.Hi + blockBytes - 1) / blockBytes
	return hasSnapshot && p.since.next(x.Lo/blockBytes, end, false) < end
}

// setSince replaces the set of blocks that were saved since the newest snapshot. The caller holds changeLock.
func (p *Store) setSince(saved blocks) {
	p.sinceMu.Lock()
	defer p.sinceMu.Unlock()
	p.since = saved
}

// fresh returns the changed blocks that are not saved yet, as ascending extents, and marks them as saved.
func (p *Store) fresh(changes []image.Change) (list []record.Extent) {
	size := p.o.Image.Size()
	p.sinceMu.Lock()
	defer p.sinceMu.Unlock()
	for i := range changes {
		c := &changes[i]
		lo := c.Off / blockBytes
		hi := (c.Off + c.Len + blockBytes - 1) / blockBytes
		for {
			lo = p.since.next(lo, hi, false)
			if lo == hi {
				break
			}
			end := p.since.next(lo, hi, true)
			p.since.add(lo, end)
			list = append(list, record.Extent{Lo: lo * blockBytes, Hi: min(end*blockBytes, size)})
			lo = end
		}
	}
	slices.SortFunc(list, func(a, b record.Extent) int { return cmp.Compare(a.Lo, b.Lo) })
	joined := list[:0]
	for _, x := range list {
		if last := len(joined) - 1; last >= 0 && joined[last].Hi == x.Lo {
			joined[last].Hi = x.Hi
		} else {
			joined = append(joined, x)
		}
	}
	return joined
}

// dataBytes returns an upper bound on the bytes of the extents that are not holes.
func (p *Store) dataBytes(list []record.Extent) (sum int64, err error) {
	for _, x := range list {
		n, err := p.dataIn(x)
		if err != nil {
			return 0, err
		}
		sum += n
	}
	return sum, nil
}

func (p *Store) dataIn(x record.Extent) (n int64, err error) {
	if x.Len() <= pieceBytes {
		return x.Len(), nil
	}
	for x.Lo < x.Hi {
		to, hole, err := p.o.Image.SegmentBefore(x.Lo, x.Hi)
		if err != nil {
			return 0, err
		}
		if !hole {
			n += to - x.Lo
		}
		x.Lo = to
	}
	return n, nil
}

// read calls fn with records that hold the image's content in x.
func (p *Store) read(x record.Extent, fn func(*record.Record) error) error {
	for x.Lo < x.Hi {
		to := x.Hi
		hole := false
		if x.Len() > pieceBytes {
			var err error
			if to, hole, err = p.o.Image.SegmentBefore(x.Lo, x.Hi); err != nil {
				return err
			}
		}
		if hole {
			if err := fn(record.NewZero(x.Lo, to-x.Lo)); err != nil {
				return err
			}
			x.Lo = to
			continue
		}
		to = min(to, x.Lo+pieceBytes)
		if err := p.readPiece(record.Extent{Lo: x.Lo, Hi: to}, fn); err != nil {
			return err
		}
		x.Lo = to
	}
	return nil
}

// readPiece reads x, which has at most pieceBytes, from the image, and passes it to fn as a record. If blocks are damaged
// for good, it retries block by block, and passes each of them as a trim, which marks it as lost. The pending write then
// repairs that block of the image.
func (p *Store) readPiece(x record.Extent, fn func(*record.Record) error) error {
	b := record.Alloc(int(x.Len()))
	err := p.o.Image.ReadBefore(b, x.Lo)
	if err == nil {
		return fn(p.habit.NewWrite(x.Lo, b))
	}
	record.Free(b)
	if _, damaged := errors.AsType[*image.DamageError](err); !damaged || errors.Is(err, image.ErrFailed) {
		return err
	}
	if x.Len() <= blockBytes {
		if !p.o.Image.Redoing() { // A redo does not warn, because a block that is newer than its checksum was saved before the restart.
			p.o.Logger.Warn("old content cannot be read, and is missing from the snapshots on this server: a block was unreadable just before it was overwritten", "err", err)
		}
		return fn(record.NewTrim(x.Lo, x.Len()))
	}
	for x.Lo < x.Hi {
		end := min(x.Lo+blockBytes, x.Hi)
		if err := p.readPiece(record.Extent{Lo: x.Lo, Hi: end}, fn); err != nil {
			return err
		}
		x.Lo = end
	}
	return nil
}

// add adds a record of old contents to the batch, and writes the batch to the journal once it is large. from is the
// volume's first record that overwrites those contents.
func (p *Store) add(rec *record.Record, from record.Seq) error {
	record.Free(rec.TakePlain())
	rec.Attachment = uint64(from)
	p.batch = append(p.batch, rec)
	p.bytes += int64(len(rec.Raw))
	if p.bytes < batchBytes {
		return nil
	}
	return p.flush()
}

// flush writes the batch of old contents to the journal. If the journal is full, it drops history and automatic
// snapshots to make space, and discards the batch if no snapshot is left. It never drops a named snapshot, but returns
// ErrWaits, so that the change waits for space.
func (p *Store) flush() error {
	recs := p.batch
	p.batch = nil
	p.bytes = 0
	if len(recs) == 0 || len(p.snapshots.List) == 0 {
		return nil
	}
	p.sealIn(p.log.Load(), recs)
	for {
		err := p.store(recs)
		if !errors.Is(err, journal.ErrNoSpace) {
			for _, rec := range recs {
				rec.Free()
			}
			return err
		}
		if !p.shortenHistory() && !p.evict() {
			return ErrWaits
		}
		if len(p.snapshots.List) == 0 {
			return nil
		}
	}
}

// sealIn gives recs the sequence numbers and checksums that make them the next records of log.
func (p *Store) sealIn(log *journal.Log, recs []*record.Record) {
	last := log.Last()
	now := p.o.Wall().UnixNano()
	for _, rec := range recs {
		rec.Volume = log.Volume()
		rec.Origin = p.o.Self
		rec.Seal(record.Epoch{Counter: 1, Server: p.o.Self}, last, now)
		last = rec.Pos()
	}
}

// publish passes newly durable contents to the views, and writes a list once enough have accumulated.
func (p *Store) publish(kept []content) error {
	p.change(func() {
		for _, c := range kept {
			p.tail = append(p.tail, c)
			p.tailBytes += c.weight()
		}
		for v := range p.views {
			v.onSaved(kept)
		}
	})
	if len(p.tail) < p.listMax && p.tailBytes < listBytes {
		return nil
	}
	return p.makeList()
}

// makeList writes a list: a record that indexes the old contents saved since the previous list, so that they can be
// located without reading them.
func (p *Store) makeList() error {
	for len(p.tail) > 0 && len(p.snapshots.List) > 0 {
		n := min(len(p.tail), record.MaxState/contentBytes-1)
		p.batch = []*record.Record{record.NewState(record.KindMembers, encodeList(p.snapshots.Lists, p.tail[:n]))}
		if err := p.flush(); err != nil || len(p.snapshots.List) == 0 {
			return err
		}
		p.change(func() {
			p.snapshots.Lists = p.log.Load().Last().Seq
			p.tail = slices.Clone(p.tail[n:])
			p.tailBytes = 0
		})
	}
	if len(p.snapshots.List) == 0 {
		return nil
	}
	// Store the list of snapshots, which now points to the new index record, without waiting for the disk. It becomes
	// durable with the next write. If the server restarts before that, it finds the newest old contents through the
	// journal's index.
	return p.store(nil)
}

// contentBytes is the size of one entry in a list of old contents.
const contentBytes = 32

// encodeList returns the payload of a record that lists old contents. before is the record number of the previous list.
func encodeList(before record.Seq, list []content) []byte {
	le := binary.LittleEndian
	b := make([]byte, 0, 8+len(list)*contentBytes)
	b = le.AppendUint64(b, uint64(before))
	for _, c := range list {
		b = le.AppendUint64(b, uint64(c.Seq))
		b = le.AppendUint64(b, uint64(c.Lo))
		b = le.AppendUint64(b, uint64(c.Len()))
		b = le.AppendUint64(b, uint64(c.From))
	}
	return b
}

func decodeList(b []byte) (before record.Seq, list []content, err error) {
	if len(b) < 8 || (len(b)-8)%contentBytes != 0 {
		return 0, nil, fmt.Errorf("%w: a snapshot's list of old contents has the impossible length of %d bytes", record.ErrCorrupt, len(b))
	}
	le := binary.LittleEndian
	before = record.Seq(le.Uint64(b))
	for b = b[8:]; len(b) > 0; b = b[contentBytes:] {
		lo := int64(le.Uint64(b[8:]))
		n := int64(le.Uint64(b[16:]))
		if lo < 0 || n <= 0 || n > record.MaxSize || lo > record.MaxSize-n {
			return 0, nil, fmt.Errorf("%w: old content of %d bytes at %d", record.ErrCorrupt, n, lo)
		}
		list = append(list, content{piece{record.Extent{Lo: lo, Hi: lo + n}, record.Seq(le.Uint64(b))}, record.Seq(le.Uint64(b[24:]))})
	}
	return before, list, nil
}

// loadTail fills p.tail at startup with the old contents that were saved after the newest list, and that no list
// indexes yet.
func (p *Store) loadTail() error {
	log := p.log.Load()
	from := max(log.First(), p.snapshots.Lists+1)
	if from > log.Last().Seq {
		return nil
	}
	err := log.Outlines(from, log.Last().Seq, func(o journal.Outline) error {
		if o.Kind.ChangesImage() {
			c := contentOf(o)
			p.tail = append(p.tail, c)
			p.tailBytes += c.weight()
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("list the newest old contents: %w", err)
	}
	return nil
}

func contentOf(o journal.Outline) content {
	return content{piece{o.Extent, o.Seq}, record.Seq(o.Attachment)}
}
