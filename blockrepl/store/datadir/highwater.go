package datadir

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/zeebo/xxh3"
)

// Comes from: the committers, after each durable batch. Does: records how far each volume's journal has
// reached, in a file outside the journal. Goes to: saved.Start.Forgot at the next start (see Forgotten).
//
// The high-water marks detect a journal that was restored from an old copy or silently lost its end (a flipped bit near
// the end of a live log looks like a torn tail). That works even for a volume with no peer to remember it.
// The log of a volume's old contents has a mark too, without epochs, if the file has space for it.
//
// The file DATA/marks has two slots of 64 KiB; the one with the older generation
// is written, so that a torn write leaves the other. Little-endian:
//
//	 0  u32  magic        'B' 'R' 'M' and the version, 1
//	 4  u32  count        entries, at most 1000: of volumes that are gone no longer
//	                      than there is space
//	 8  u64  generation   the higher valid one counts
//	16  count x 64 bytes, in any order:
//	      0  [16]  volume          uuid
//	     16  u64   durable number  and
//	     24  u64   its header sum
//	     32  u64   following counter, 40 [8] following server
//	     48  u64   promised counter,  56 [8] promised server
//	..  u64  XXH3-64 of all before it
//
// An entry keeps its place, and only the pages of a slot that differ are written. So the mark of one volume costs four
// pages at most: the head, the checksum, its own, and that of the mark which the other slot got last.

const (
	highWaterMagic = 'B' | 'R'<<8 | 'M'<<16 | 1<<24
	highWaterSlot  = 64 << 10
	highWaterPage  = 4 << 10
	highWaterHead  = 16
	highWaterSize  = 64
	// highWaterRefresh is the number of writes after which both slots of the file are rewritten in full, in case an
	// unchanged page was corrupted on disk.
	highWaterRefresh = 1024
	// HighWaterEvery is the minimum interval between writes of the file.
	HighWaterEvery = 200 * time.Millisecond
)

// VolumesMax bounds the volumes of one server, because the high-water file has space for that many. A further volume is
// refused when it is created, added or undeleted.
const VolumesMax = 1000

// HighWaterMark records how far one volume's journal had reached. All its fields were durable in the journal when the
// mark was set.
type HighWaterMark struct {
	Durable   record.Pos
	Following record.Epoch
	Promised  record.Epoch
}

// HighWaterFile owns the file DATA/marks, which holds the high-water mark of each volume's journal. Changes stay in
// memory until Write stores them.
type HighWaterFile struct {
	file File
	log  *slog.Logger
	kept bool // the file had a valid slot when it was opened
	// writing is a lock that Write holds. It guards slots and spare.
	writing chan struct{}
	// slots holds what Write has stored in each of the file's two slots, or nil if that is unknown. spare is the buffer
	// for the next Write.
	slots [2][]byte
	spare []byte

	mu    sync.Mutex
	byVol map[record.VolumeID]HighWaterMark
	order []record.VolumeID // the keys of byVol, in the order of the file
	// used ranks the volumes by their last Get or Set, for eviction. 0 means no use since startup, so the server no
	// longer has the volume. The marks of snapshot logs always have the rank usedBySnapshotLog.
	used  map[record.VolumeID]uint64
	uses  uint64
	dirty bool
	gen   uint64
	wake  func() // called when the marks need a Write; see Watch
}

// openHighWater reads the high-water marks from DATA/marks, or creates that file.
func openHighWater(o *Options) (*HighWaterFile, error) {
	path := filepath.Join(o.Dir, "marks")
	m := &HighWaterFile{log: o.Logger, byVol: map[record.VolumeID]HighWaterMark{}, used: map[record.VolumeID]uint64{}, wake: func() {}}
	m.writing = make(chan struct{}, 1)
	f, err := o.Files.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return m, m.create(o, path)
	}
	if err != nil {
		return nil, fmt.Errorf("open marks: %w", err)
	}
	m.file = f
	b, err := readFile(o.Files, path)
	if err != nil {
		f.Close()
		return nil, fmt.Errorf("open marks: %w", err)
	}
	valid := 0
	for at := 0; at < 2*highWaterSlot && at < len(b); at += highWaterSlot {
		gen, byVol, ok := decodeHighWater(b[at:min(len(b), at+highWaterSlot)])
		if ok && gen >= m.gen {
			m.gen = gen
			m.byVol = byVol
		}
		if ok {
			valid++
		}
	}
	m.order = sortedVolumes(m.byVol)
	m.kept = valid > 0
	if !m.kept {
		// Missing high-water marks are no reason to reject the journal, because the peers also remember how far this
		// server was. But a single crash cannot damage both slots, so warn.
		o.Logger.Warn("the marks file (which remembers how far each journal had come) is damaged; only the other servers can now tell whether this server has lost records", "file", path)
	}
	return m, nil
}

func (m *HighWaterFile) create(o *Options, path string) error {
	f, err := o.Files.Create(path)
	if err != nil {
		return fmt.Errorf("create marks: %w", err)
	}
	m.file = f
	if err := m.Write(); err != nil {
		f.Close()
		return err
	}
	if err := o.Files.SyncDir(o.Dir); err != nil {
		f.Close()
		return fmt.Errorf("create marks: %w", err)
	}
	return nil
}

// IsNew reports whether the file was missing or damaged at this start.
func (m *HighWaterFile) IsNew() bool { return !m.kept }

// Get returns a volume's high-water mark, or the zero value.
func (m *HighWaterFile) Get(v record.VolumeID) HighWaterMark {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.useLocked(v)
	return m.byVol[v]
}

func (m *HighWaterFile) useLocked(v record.VolumeID) {
	m.uses++
	m.used[v] = usedBySnapshotLog + m.uses
}

// usedBySnapshotLog is the eviction rank of a snapshot log's high-water mark. It is lower than that of any volume in
// use, so a full file drops these marks before a volume's.
const usedBySnapshotLog = 1

// SnapshotLog returns the high-water mark of volume v's snapshot log (its old contents), as a record number, or 0 if
// there is none.
func (m *HighWaterFile) SnapshotLog(v record.VolumeID) record.Seq {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.used[SnapshotLogID(v)] = usedBySnapshotLog
	return m.byVol[SnapshotLogID(v)].Durable.Seq
}

// SetSnapshotLog sets the high-water mark of volume v's snapshot log to the log's durable end. It does no I/O.
func (m *HighWaterFile) SetSnapshotLog(v record.VolumeID, end record.Pos) {
	m.mu.Lock()
	defer m.mu.Unlock()
	id := SnapshotLogID(v)
	k := HighWaterMark{Durable: end}
	m.used[id] = usedBySnapshotLog
	if m.byVol[id] != k {
		m.putLocked(id, k)
	}
}

// Set updates volume v's high-water mark in memory. Within an epoch, the durable position moves back only if lower is
// true. The server passes that if it knows that it lost data or is being resynced. Otherwise the first fsync of a
// truncated journal would erase the evidence of the loss.
func (m *HighWaterFile) Set(v record.VolumeID, k HighWaterMark, lower bool) {
	m.mu.Lock()
	m.useLocked(v)
	old := m.byVol[v]
	if k.Following == old.Following && k.Durable.Seq < old.Durable.Seq && !lower {
		k.Durable = old.Durable
	}
	if old != k {
		m.putLocked(v, k)
	}
	m.mu.Unlock()
}

// Drop forgets a high-water mark.
func (m *HighWaterFile) Drop(v record.VolumeID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, had := m.byVol[v]; had {
		m.touchLocked()
	}
	m.dropLocked(v)
}

// Reset durably forgets the marks of a volume that begins anew under its uuid. Its epochs and record numbers start again, so
// the new log would seem to have lost its end.
func (m *HighWaterFile) Reset(v record.VolumeID) error {
	if m.Get(v) == (HighWaterMark{}) {
		return nil
	}
	m.Drop(SnapshotLogID(v))
	m.Drop(v)
	return m.Write()
}

func (m *HighWaterFile) putLocked(v record.VolumeID, k HighWaterMark) {
	if _, had := m.byVol[v]; !had {
		m.order = append(m.order, v)
	}
	m.byVol[v] = k
	m.touchLocked()
}

// dropLocked deletes volume v's high-water mark. The last mark in the file takes its place, so that the other marks
// need not be rewritten.
func (m *HighWaterFile) dropLocked(v record.VolumeID) {
	if at := slices.Index(m.order, v); at >= 0 {
		last := len(m.order) - 1
		m.order[at] = m.order[last]
		m.order = m.order[:last]
	}
	delete(m.byVol, v)
	delete(m.used, v)
}

func (m *HighWaterFile) touchLocked() {
	if !m.dirty {
		m.dirty = true
		m.wake()
	}
}

// Watch registers wake, which is called whenever the high-water marks have changed and need a Write. wake must not
// block.
func (m *HighWaterFile) Watch(wake func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.wake = wake
	if m.dirty {
		wake()
	}
}

// Write stores the high-water marks if they have changed. The caller must retry after an error.
func (m *HighWaterFile) Write() error {
	m.writing <- struct{}{}
	defer func() { <-m.writing }()
	m.mu.Lock()
	if !m.dirty && m.gen > 0 {
		m.mu.Unlock()
		return nil
	}
	m.dirty = false
	m.gen++
	gen := m.gen
	gone := m.evictLocked()
	b := appendHighWater(m.spare[:0], gen, m.order, m.byVol)
	m.mu.Unlock()
	for _, v := range gone {
		m.log.Warn("the marks file (which remembers how far each journal had come) is full; only the other servers can tell whether this server has lost records of a volume", "volume", v.String())
	}

	slot := gen % 2
	if gen%highWaterRefresh < 2 {
		m.slots[slot] = nil
	}
	err := m.writeDiffering(int64(slot)*highWaterSlot, m.slots[slot], b)
	if err == nil {
		err = m.file.Sync()
	}
	m.spare = m.slots[slot]
	m.slots[slot] = b
	if err != nil {
		// The slot may be torn. Reset the generation, so that the next write replaces all of this slot and leaves the
		// intact one alone.
		m.slots[slot] = nil
		m.mu.Lock()
		m.gen = gen - 1
		m.dirty = true
		m.mu.Unlock()
		return fmt.Errorf("write marks: %w", err)
	}
	return nil
}

// writeDiffering updates the slot at offset from the content was to the content now. It writes only the pages that
// differ.
func (m *HighWaterFile) writeDiffering(offset int64, was, now []byte) error {
	differs := func(at int) bool {
		end := min(at+highWaterPage, len(now))
		return end > len(was) || !bytes.Equal(was[at:end], now[at:end])
	}
	for at := 0; at < len(now); at += highWaterPage {
		from := at
		for at < len(now) && differs(at) {
			at += highWaterPage
		}
		if at == from {
			continue
		}
		if _, err := m.file.WriteAt(now[from:min(at, len(now))], offset+int64(from)); err != nil {
			return err
		}
	}
	return nil
}

// evictLocked evicts the least recently used high-water marks that do not fit the file. It returns their volumes' ids,
// but omits snapshot logs.
func (m *HighWaterFile) evictLocked() (gone []record.VolumeID) {
	if len(m.byVol) <= VolumesMax {
		return nil
	}
	vols := slices.SortedFunc(maps.Keys(m.byVol), func(a, b record.VolumeID) int {
		return cmp.Or(cmp.Compare(m.used[a], m.used[b]), bytes.Compare(a[:], b[:]))
	})
	for _, v := range vols[:len(vols)-VolumesMax] {
		if m.used[v] != usedBySnapshotLog {
			gone = append(gone, v)
		}
		m.dropLocked(v)
	}
	return gone
}

func (m *HighWaterFile) close() error { return m.file.Close() }

func sortedVolumes(byVol map[record.VolumeID]HighWaterMark) []record.VolumeID {
	return slices.SortedFunc(maps.Keys(byVol), func(a, b record.VolumeID) int { return bytes.Compare(a[:], b[:]) })
}

// appendHighWater encodes one slot of the high-water file into the empty buffer b. vols lists the keys of byVol, in the
// order to write them.
func appendHighWater(b []byte, gen uint64, vols []record.VolumeID, byVol map[record.VolumeID]HighWaterMark) []byte {
	le := binary.LittleEndian
	b = le.AppendUint32(b, highWaterMagic)
	b = le.AppendUint32(b, uint32(len(vols)))
	b = le.AppendUint64(b, gen)
	for _, v := range vols {
		k := byVol[v]
		b = append(b, v[:]...)
		b = le.AppendUint64(b, uint64(k.Durable.Seq))
		b = le.AppendUint64(b, k.Durable.Sum)
		for _, e := range []record.Epoch{k.Following, k.Promised} {
			b = le.AppendUint64(b, e.Counter)
			b = append(b, e.Server[:]...)
		}
	}
	return le.AppendUint64(b, xxh3.Hash(b))
}

// decodeHighWater decodes one slot of the high-water file. ok is false if the slot is damaged in any way.
func decodeHighWater(b []byte) (gen uint64, byVol map[record.VolumeID]HighWaterMark, ok bool) {
	le := binary.LittleEndian
	if len(b) < highWaterHead+8 || le.Uint32(b) != highWaterMagic || le.Uint32(b[4:]) > VolumesMax {
		return 0, nil, false
	}
	n := int(le.Uint32(b[4:]))
	end := highWaterHead + n*highWaterSize
	if len(b) < end+8 || le.Uint64(b[end:]) != xxh3.Hash(b[:end]) {
		return 0, nil, false
	}
	byVol = make(map[record.VolumeID]HighWaterMark, n)
	for at := highWaterHead; at < end; at += highWaterSize {
		e := b[at : at+highWaterSize]
		k := HighWaterMark{Durable: record.Pos{Seq: record.Seq(le.Uint64(e[16:])), Sum: le.Uint64(e[24:])}}
		for i, ep := range []*record.Epoch{&k.Following, &k.Promised} {
			ep.Counter = le.Uint64(e[32+16*i:])
			copy(ep.Server[:], e[40+16*i:])
		}
		byVol[record.VolumeID(e[:16])] = k
	}
	return le.Uint64(b[8:]), byVol, true
}

// describeLoss compares a high-water mark with the journal's state h and its last record. It describes what the journal has
// lost, or returns "". sumAt returns the header checksum of a record that the journal still has.
//
// A journal is truncated only in a batch that also moves it to a newer epoch. So it may be shorter than the mark if it
// follows a newer epoch, but not if it follows the same. If it follows or has promised an older epoch, it has lost a
// batch.
func (k HighWaterMark) describeLoss(h *saved.Hard, last record.Pos, sumAt func(record.Seq) (uint64, bool)) string {
	switch {
	case k == HighWaterMark{}:
		return ""
	case h.Promised.Less(k.Promised):
		return fmt.Sprintf("the journal promised epoch (a master's term) %s, the marks file remembers a promise of %s", h.Promised, k.Promised)
	case h.Following.Less(k.Following):
		return fmt.Sprintf("the journal follows epoch (a master's term) %s, the marks file remembers %s", h.Following, k.Following)
	case k.Following.Less(h.Following) || h.Resync != nil:
		return ""
	case last.Seq < k.Durable.Seq:
		return fmt.Sprintf("the journal ends at record number %d, the marks file remembers %d", last.Seq, k.Durable.Seq)
	}
	if sum, ok := sumAt(k.Durable.Seq); ok && sum != k.Durable.Sum {
		return fmt.Sprintf("record %d of the journal has checksum %016x, the marks file remembers %016x", k.Durable.Seq, sum, k.Durable.Sum)
	}
	return ""
}

// Forgotten describes what a volume's journal has lost since its high-water mark was set, or returns "" if nothing is
// lost. The call counts as a use, which protects the mark from eviction.
func (m *HighWaterFile) Forgotten(l *journal.Log, s *saved.Start) string {
	k := m.Get(s.Hard.State.UUID)
	return k.describeLoss(&s.Hard, s.Last, func(seq record.Seq) (uint64, bool) {
		if sum, ok := sumOf(s, seq); ok {
			return sum, true
		}
		pos, err := l.Position(seq)
		return pos.Sum, err == nil
	})
}
