package journal

import (
	"encoding/binary"
	"fmt"
	"io"
	"math/bits"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a volume's loop, one Batch at a time.
// Does: checks that it follows the log's end, and puts it into pebble's WAL.
// Goes to: Pending.Wait, which returns nil once the WAL is synced through the batch.

// MetaOp sets a key of the volume to a value, or deletes it when Value is nil.
type MetaOp struct {
	Key   string
	Value []byte
}

// Cut removes all records above After. With a Quarantine name they are set aside
// under it instead, in the same step, whatever their size.
type Cut struct {
	After      record.Pos // must be a position of the log, or its Begin
	Quarantine string     // a name not in use, 1..QuarantineNameMax bytes; "" deletes
	Reason     string     // informational; kept with the quarantine
	Time       int64      // wall clock, ns since 1970; informational
}

// Batch is one atomic change of a log: after a crash, either all of it is present or none.
//
// There are two exceptions. A Batch above BatchBytes is split, so a crash may leave its Cut or Reset and a prefix of
// its Records; Meta survives only with all of them. And a Batch with only Records, some of them large, may be reduced
// to a prefix.
type Batch struct {
	// Cut truncates the log. It is applied first, and Reset second, so records that Cut quarantines survive the Reset.
	// If the log's end is damaged, the log has no tail to set aside, and a Cut that accompanies a Reset does nothing.
	Cut *Cut
	// Reset drops all records, but keeps quarantines and meta. The log then begins after this position, to which
	// a resync has brought the image.
	Reset *record.Pos
	// Records are appended to the log. They must be sealed (numbered) and consecutive, and must continue from the log's
	// end.
	Records []*record.Record
	// Meta sets or deletes the volume's meta values, atomically with the rest of the batch.
	Meta []MetaOp
	// Urgent is for changes of state, and for records that this server must keep. Such a batch may use half of the
	// reserved space, or all of it if no record changes the image.
	Urgent bool
	// Lend stores large, aligned payloads in a form that Log.Lend can lend for a reflink.
	Lend bool
	// Pack stores the records in packed files, which suit records that are kept long and seldom read. Write then
	// waits until those files are synced. Once a log has packed files, it packs all later records too. Packed records
	// cannot be quarantined or replaced.
	Pack bool
	// ReflinkFrom, if not nil, is a file that holds the data of each write in Records, at the write's offset, until Write
	// returns. A packed file then shares the blocks of large payloads with that file where it can; see Log.Padding.
	// It must be an *os.File or a Reflinker.
	ReflinkFrom io.ReaderAt
}

// Pending is a Batch on its way to the disk.
type Pending struct {
	j     *Journal
	b     appliedBatch
	files *[]synced // the payload files that Wait must sync; a pointer, so that Pending stays comparable
	// err is the result of Wait. It is valid once b is nil.
	err error
}

// appliedBatch is a *pebble.Batch that pebble has accepted. dbOf says why Pending does not name that type.
type appliedBatch interface {
	SyncWait() error
	Close() error
}

// Wait returns nil when the batch and all earlier ones of this log are synced. An error wraps ErrFailed and is
// final. It must be called once, from one goroutine; a further call returns the same result.
func (p *Pending) Wait() error {
	if p.b == nil {
		return p.err
	}
	b := p.b
	p.b = nil
	if p.files != nil {
		for _, s := range *p.files { // sync the payload files while pebble syncs its WAL
			s.file.sync(s.upto)
		}
	}
	err := b.SyncWait()
	if err == nil {
		err = b.Close()
	}
	if err != nil {
		p.j.fail(fmt.Errorf("sync: %w", err))
	}
	// Check the journal's error too, because failStop hides disk errors from pebble.
	p.err = p.j.Err()
	return p.err
}

// Write applies a batch and returns without waiting for the disk (but see Batch.Pack). After an error, no part of the batch is
// applied. It returns a *GapError if the records do not follow the log's end, ErrNoSpace if free space is short,
// and ErrFailed if the journal has already failed.
func (l *Log) Write(b Batch) (*Pending, error) {
	if err := l.beginChange(); err != nil {
		return nil, err
	}
	defer l.endChange()
	p, err := l.writeLocked(&b)
	if err != nil {
		return nil, fmt.Errorf("write to journal of volume %s: %w", l.v, err)
	}
	return p, nil
}

func (l *Log) writeLocked(b *Batch) (*Pending, error) {
	if err := l.j.writable(); err != nil {
		return nil, err
	}
	if err := checkBatch(b); err != nil {
		return nil, err
	}
	if b.Reset == nil && l.bad != nil {
		return nil, l.bad
	}
	// Work on copies of the log's fields, and publish them only after pebble has accepted the batch.
	s := step{l: l, state: l.state, last: l.last, offset: l.offset, deleted: l.deleted, deletedOffset: l.deletedOffset}
	if err := s.begin(b); err != nil {
		return nil, err
	}
	size, err := s.check(b.Records)
	if err != nil {
		return nil, err
	}
	state := !slices.ContainsFunc(b.Records, func(r *record.Record) bool { return r.Kind.ChangesImage() })
	if err := l.j.space.take(need{size + metaSize(b.Meta), b.Urgent, state}); err != nil {
		return nil, err
	}
	if err := s.putInFiles(b); err != nil {
		return nil, err
	}
	if !recordsOnly(b) {
		l.large.sync()
	}
	if s.packs != nil {
		l.large.sync() // sync earlier payloads, because recovery does not check a log with packed files for torn payloads
		size = 0
	}
	if b.Cut != nil || b.Reset != nil {
		defer close(l.announceCut())
	}
	p, err := s.commit(b, size)
	if err != nil {
		return nil, err
	}
	l.mu.Lock()
	l.state, l.last, l.offset = s.state, s.last, s.offset
	if b.Reset != nil {
		l.bad = nil
		l.damage = nil
		l.released = 0
	}
	if b.Cut != nil {
		l.damage = slices.DeleteFunc(l.damage, func(d *CorruptError) bool { return d.Seq > b.Cut.After.Seq })
	}
	if s.packs != nil {
		s.packs.publishLocked(l)
	}
	l.mu.Unlock()
	l.deleted = s.deleted
	l.deletedOffset = s.deletedOffset
	l.dirty = false
	l.exists = true
	l.dropped(s.drop, s.dropBytes, true)
	l.large.settle()
	if b.Cut != nil || b.Reset != nil {
		l.leaveFiles()
	}
	return p, nil
}

// announceCut makes readers that miss a record wait until the caller closes the returned channel. Pebble deletes the
// records before the log's fields say so, and a reader in between would report them as damaged.
func (l *Log) announceCut() chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cutDone = make(chan struct{})
	return l.cutDone
}

// awaitCut returns once the log's fields show every Cut and Reset that pebble has applied.
func (l *Log) awaitCut() {
	l.mu.RLock()
	done := l.cutDone
	l.mu.RUnlock()
	if done != nil {
		<-done
	}
}

// putInFiles writes the batch's records to packed files, or its large records to payload files. It removes packed
// records from b, because pebble stores nothing for them.
func (s *step) putInFiles(b *Batch) (err error) {
	if len(b.Records) > 0 && (b.Pack || s.hasPacks()) {
		err = s.pack(b.Records, b.ReflinkFrom)
		b.Records = nil
	} else {
		err = s.putLarge(b)
	}
	if s.state.packed != s.hasPacks() {
		s.state.packed = s.hasPacks()
		s.dirty = true
	}
	return err
}

// recordsOnly reports whether the batch has no Cut, Reset or Meta. Only such a batch may be reduced to a prefix of its
// records if a crash tears a payload.
func recordsOnly(b *Batch) bool { return b.Cut == nil && b.Reset == nil && len(b.Meta) == 0 }

func checkBatch(b *Batch) error {
	if b.Reset != nil && b.Reset.Seq == 0 && b.Reset.Sum != 0 {
		return fmt.Errorf("cannot reset the log to %s, because record number 0 must have checksum 0", *b.Reset)
	}
	if b.Cut != nil && len(b.Cut.Quarantine) > QuarantineNameMax {
		return fmt.Errorf("quarantine name of %d bytes, at most %d are allowed", len(b.Cut.Quarantine), QuarantineNameMax)
	}
	for _, m := range b.Meta {
		if len(m.Key) == 0 || len(m.Key) > MetaKeyMax || len(m.Value) > MetaValueMax {
			return fmt.Errorf("metadata key %.40q of %d bytes with %d bytes of value: out of bounds", m.Key, len(m.Key), len(m.Value))
		}
	}
	return nil
}

func metaSize(ops []MetaOp) int64 {
	n := int64(256) // an allowance for keys, the log's state and batch headers
	for _, m := range ops {
		n += int64(len(m.Key) + len(m.Value) + recordKeyLen)
	}
	return n
}

// step holds the log's future state while a Batch is applied.
type step struct {
	l             *Log
	state         state
	last          record.Pos
	offset        uint64
	deleted       record.Seq
	deletedOffset uint64
	drop          []span // the record keys that this step deletes
	dropBytes     uint64
	quarantine    *quarantineInfo
	dirty         bool
	spots         []spot      // by record: its location in a payload file, or file 0 if it is small; nil if no record is large
	format        int32       // the journal format version that this step's payload files or packed files need
	packs         *packChange // nil: no packed file changes
}

// begin applies the batch's Cut (truncation) and Reset to s, the log's future state. Nothing is written yet.
func (s *step) begin(b *Batch) error {
	s.dirty = s.l.dirty
	if b.Cut != nil && s.l.bad == nil {
		if err := s.cut(b.Cut); err != nil {
			return err
		}
	}
	if b.Reset != nil {
		s.reset(*b.Reset)
	}
	return nil
}

func (s *step) reset(begin record.Pos) {
	if s.l.bad != nil {
		s.drop = s.l.unowned // the segments may be unknown, so delete everything except the quarantines
	} else {
		s.drop = append(s.drop, spans(s.l.v, s.state.ranges(s.deleted+1, s.last.Seq))...)
	}
	if len(s.l.packs) > 0 {
		s.packs = &packChange{}
	}
	s.dropBytes += s.offset - s.deletedOffset
	s.state.highest++
	s.state.begin, s.state.beginOffset = begin, s.offset
	s.state.segments = []segment{{s.state.highest, begin.Seq + 1}}
	s.last, s.deleted, s.deletedOffset, s.dirty = begin, begin.Seq, s.offset, true
}

func (s *step) cut(c *Cut) error {
	switch {
	case c.After.Seq > s.last.Seq:
		return fmt.Errorf("cannot cut (truncate) after %s, the log ends at %s: %w", c.After, s.last, ErrNotYet)
	case c.After.Seq < s.state.begin.Seq:
		return fmt.Errorf("cannot cut (truncate) after %s, the log begins after %s: %w", c.After, s.state.begin, ErrTrimmed)
	}
	at, offset, err := s.l.positionOrNext(c.After.Seq)
	if err != nil {
		return fmt.Errorf("cut after %s: %w", c.After, err)
	}
	if at != c.After {
		return fmt.Errorf("cut after %s: the log holds %s: %w", c.After, at, ErrProof)
	}
	if c.After.Seq == s.last.Seq {
		return nil
	}
	if len(s.state.segments) >= segmentsMax {
		return fmt.Errorf("cannot cut (truncate) after %s: more than %d cuts since the last trim", c.After, segmentsMax)
	}
	if c.Quarantine != "" && len(s.l.packs) > 0 {
		return fmt.Errorf("cannot cut (truncate) after %s: packed records cannot be quarantined", c.After)
	}
	if err := s.cutPacks(c.After.Seq); err != nil {
		return fmt.Errorf("cut after %s: %w", c.After, err)
	}
	tail := s.state.ranges(c.After.Seq+1, s.last.Seq)
	if c.Quarantine == "" {
		s.drop = spans(s.l.v, tail)
		s.dropBytes = s.offset - offset
	} else {
		s.quarantine, err = s.l.newQuarantine(c, s.last, tail, int64(s.offset-offset))
		if err != nil {
			return err
		}
	}
	s.state.cut(c.After.Seq)
	s.last = c.After
	s.offset = offset
	s.dirty = true
	return nil
}

// check verifies that the records follow the log's end and returns their size.
func (s *step) check(recs []*record.Record) (int64, error) {
	size := int64(0)
	last := s.last
	for _, r := range recs {
		if r.Volume != s.l.v || r.Sum == 0 || len(r.Raw) != record.HeaderSize+int(r.Stored) {
			return 0, fmt.Errorf("record %d of volume %s is not sealed (has no checksum), or is of another volume", r.Seq, r.Volume)
		}
		if r.Seq != last.Seq+1 || r.Prev != last.Sum {
			return 0, &GapError{s.l.v, last, record.Pos{Seq: r.Seq, Sum: r.Prev}}
		}
		last = r.Pos()
		size += int64(len(r.Raw))
	}
	return size, nil
}

// commit builds pebble's batches and hands them over in order. Waiting for the last one suffices, because
// pebble's WAL keeps their order.
func (s *step) commit(b *Batch, size int64) (*Pending, error) {
	l := s.l
	pb := newBatch(l.j, int(min(size, BatchBytes))+len(b.Records)*64+1024)
	err := s.putHead(pb)
	if err == nil {
		err = putFileEntries(&l.large, pb)
	}
	if err == nil && s.packs != nil {
		err = s.packs.put(pb, l)
	}
	all := &l.j.payloads
	if s.format > all.format.Load() {
		all.formatMu.Lock()
		defer all.formatMu.Unlock()
	}
	named := s.format <= all.format.Load()
	if err == nil && !named {
		err = pb.Set([]byte{keyFormat}, []byte(formatNames[s.format]), nil)
	}
	for i, r := range b.Records {
		if err != nil {
			break
		}
		at := spot{}
		if s.spots != nil {
			at = s.spots[i]
		}
		if at.file == 0 && pb.Len() > 1024 && pb.Len()+len(r.Raw) > BatchBytes {
			_, err = commitBatch(l.j, pb, false)
			pb = dbOf(l.j).NewBatch()
		}
		if err == nil {
			err = s.put(pb, r, at)
		}
	}
	for _, m := range b.Meta {
		if err != nil {
			break
		}
		if m.Value == nil {
			err = pb.Delete(nameKey(keyMeta, l.v, m.Key), nil)
		} else {
			err = pb.Set(nameKey(keyMeta, l.v, m.Key), m.Value, nil)
		}
	}
	if err == nil && pb.Empty() {
		err = pb.LogData([]byte{0}, nil) // write a dummy entry, so that Wait still syncs all earlier writes
	}
	if err != nil {
		return nil, err
	}
	p, err := commitWithPayloads(l, pb)
	if err == nil && !named {
		all.format.Store(s.format) // only after the commit, or another log's batch could reach pebble before the format's name
	}
	return p, err
}

// commitWithPayloads hands a batch to pebble, and adds the unsynced payload files to its Pending.
func commitWithPayloads(l *Log, pb *pebble.Batch) (*Pending, error) {
	p, err := commitBatch(l.j, pb, true)
	if err != nil {
		return nil, err
	}
	if files := l.large.unsynced(); len(files) > 0 {
		p.files = new(files)
	}
	return p, nil
}

// newBatch returns a batch with capacity for size bytes. It rounds up to a power of two, or pebble would do so
// with a second allocation. It retains larger batches than pebble's default, because large writes come in
// bursts.
func newBatch(j *Journal, size int) *pebble.Batch {
	return dbOf(j).NewBatchWithSize(1<<bits.Len(uint(size-1)), pebble.WithMaxRetainedSizeBytes(batchKeptBytes))
}

// putHead adds to pb the log's state if it has changed, the deletions of a Cut, Reset or Trim, and a new quarantine.
func (s *step) putHead(pb *pebble.Batch) error {
	if !s.dirty && s.l.exists {
		return nil
	}
	if err := pb.Set(volumeKey(keyState, s.l.v), s.state.encode(), nil); err != nil {
		return err
	}
	for _, d := range s.drop {
		if err := pb.DeleteRange(d.lo, d.hi, nil); err != nil {
			return err
		}
	}
	if s.quarantine != nil {
		return putQuarantine(s.quarantine, pb, s.l.v)
	}
	return nil
}

// put adds a record to pb, or only the header and location of a large one.
func (s *step) put(pb *pebble.Batch, r *record.Record, at spot) error {
	s.offset += uint64(len(r.Raw))
	size := len(r.Raw)
	if at.file != 0 {
		size = record.HeaderSize + placeLen
	}
	d := pb.SetDeferred(recordKeyLen, offsetLen+size)
	putRecordKey(d.Key, s.l.v, s.state.segmentOf(r.Seq), r.Seq)
	binary.LittleEndian.PutUint64(d.Value, s.offset)
	if at.file != 0 {
		at.putLarge(d.Value[offsetLen:], r)
	} else {
		copy(d.Value[offsetLen:], r.Raw)
	}
	s.last = r.Pos()
	return d.Finish()
}

// writable returns an error unless the journal accepts writes.
func (j *Journal) writable() error {
	if j.readOnly {
		return ErrReadOnly
	}
	if err := j.usable(); err != nil {
		return err
	}
	return j.Err()
}

// commitBatch hands a batch to pebble, in order, and blocks only if pebble does. With sync, the Pending's Wait
// reports the outcome; without it, a later batch's Wait does.
func commitBatch(j *Journal, pb *pebble.Batch, sync bool) (p *Pending, err error) {
	made := &Pending{j: j, b: pb} // allocate before locking, or all volumes might wait for the garbage collector
	j.apply.Lock()
	defer j.apply.Unlock()
	if err := j.Err(); err != nil { // writable() would be too strict: Close commits too, and the other callers have already called it
		return nil, err
	}
	defer func() {
		if r := recover(); r != nil {
			// Pebble panics when it can neither close the old WAL nor open the next, with its commit lock
			// held. It must not be called again.
			j.crash(fmt.Errorf("pebble: %v", r))
			err = j.Err()
			p = nil
			if j.logger.contain.Load() == nil {
				j.logger.die(fmt.Sprint(r))
			}
		}
	}()
	if sync {
		err = dbOf(j).ApplyNoSyncWait(pb, pebble.Sync)
	} else if err = dbOf(j).Apply(pb, pebble.NoSync); err == nil {
		err = pb.Close()
	}
	if err != nil {
		j.fail(fmt.Errorf("apply: %w", err))
		return nil, j.Err()
	}
	return made, nil
}

// fail notes the first failure. Nothing succeeds after it.
func (j *Journal) fail(cause error) {
	err := fmt.Errorf("%w: %w: restart the server; what it acknowledged before is kept", ErrFailed, cause)
	if j.o.Abandonable { // its owner opens it again without a restart
		err = fmt.Errorf("%w: %w", ErrFailed, cause)
	}
	if j.failure.CompareAndSwap(nil, &err) {
		close(j.failed)
		// The caller of Abandon knows the cause, which need not be a fault. So does the caller of Open, which may try again.
		if !j.givenUp.Load() && j.stop.opened.Load() {
			j.o.Logger.Error("journal failed", "dir", j.o.Dir, "err", err)
		}
	}
}

// syncAll makes everything written so far durable.
func (j *Journal) syncAll() error {
	b := dbOf(j).NewBatch()
	if err := b.LogData([]byte{0}, nil); err != nil {
		return fmt.Errorf("sync: %w", err)
	}
	return await(commitBatch(j, b, true))
}

// await takes the two results of a call of commitBatch, and waits until that batch is durable.
func await(p *Pending, err error) error {
	if err != nil {
		return err
	}
	return p.Wait()
}
