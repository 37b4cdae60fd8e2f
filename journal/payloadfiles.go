package journal

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/journal/record"
)

// A payload file's life:
//
//	made or a spare ─► filled by one log ─► full ─► nothing in it counts ─► idle ─► spare, or removed
//	                   (fileEntry says whose)       (Log.leaveFiles)        (recycle)
//
// A file grows as it is filled (payloadspace.go) and never changes its number. It may be reused only after the deletion
// that made it idle is durable, because trimmed records that a power cut brings back must be intact. A file that has
// lent a payload (lend.go) is never reused.

// payloads are the payload files of a journal.
type payloads struct {
	fs    vfs.FS // the failStop wrapper: a failed write or sync fails the journal
	plain vfs.FS // the raw file system, for allocating space, which may fail without harm
	dir   string
	size  int64       // the size of a full payload file, in bytes
	least int64       // the smallest stored payload that goes to a payload file, in bytes
	lends int64       // the smallest payload that is lent (reflinked), in bytes
	tight func() bool // reports whether disk space is short; then nothing is allocated, and no spare files are kept
	spent func(int64) // reports allocated bytes to the space check
	log   *slog.Logger

	format   atomic.Int32 // the journal's format version as stored in pebble; 0 if the database is new or the stored name is damaged
	formatMu sync.Mutex   // held over a commit that raises format, so that a commit of a lower format cannot overtake it

	sparesMax int       // how many files are kept for reuse
	busyAt    time.Time // when the janitor last found a busy log; owned by the janitor

	mu     sync.Mutex // no I/O under it
	files  map[uint32]*payloadFile
	idle   []*payloadFile // files without live records, which wait for recycle; the database may still have their entries
	spare  []uint32
	last   uint32 // the highest file number ever used
	hidden bool   // some files' entries in pebble are unreadable, so a file without an entry may still be in use
	retry  time.Time
}

// payloadFile is a payload file with live records.
type payloadFile struct {
	all    *payloads
	number uint32

	// fileEntry is guarded by Log.write. Its field whole is not kept up to date; synced has the current value.
	fileEntry
	saved fileEntry // as stored in the database
	aside bool      // only quarantined records still need the file

	size atomic.Int64 // bytes on disk

	own    bool // this process began to fill the file, so its payloads may be lent
	shared bool // an image may share some of its blocks; guarded by all.mu

	written atomic.Uint64 // number of the last record written
	synced  atomic.Uint64 // the records through this number are durable. Invariant: synced <= written

	mu   sync.Mutex // held over a sync; guards the fields below, together with Log.write
	file vfs.File   // nil: closed and fully synced
}

func (p *payloads) init(j *Journal) {
	p.fs = j.fs
	p.plain = j.o.FS
	p.dir = j.o.Dir
	p.log = j.o.Logger
	p.size = j.fileBytes
	p.sparesMax = int(j.o.Pool.share(payloadSpares, 1))
	p.files, p.tight, p.spent = map[uint32]*payloadFile{}, j.space.short.Load, j.space.spent
	switch n := j.o.LargeBytes; {
	case n == 0:
		p.least = largeBytes
		p.lends = LendBytes
	case n < 0:
		p.least = math.MaxInt64
		p.lends = math.MaxInt64
	default:
		p.least = max(n, payloadLeast)
		p.lends = n
	}
}

func (p *payloads) path(number uint32) string {
	return p.fs.PathJoin(p.dir, fmt.Sprintf("%s%06d", payloadPrefix, number))
}

// findPayloads loads the payload files' entries from pebble. It removes the files that have no entry, and frees the
// unused space at the end of the others.
func (j *Journal) findPayloads() error {
	p := &j.payloads
	var damage error
	err := j.scan([]byte{keyPayload}, func(k, b []byte) error {
		f := &payloadFile{all: p, shared: p.format.Load() >= 3}
		if err := f.decode(b); err != nil || len(k) != len(fileKey(0)) {
			damage = errors.Join(record.ErrCorrupt, err)
			return nil // other entries may be intact
		}
		f.number = binary.BigEndian.Uint32(k[1:])
		f.saved = f.fileEntry
		f.written.Store(uint64(f.last))
		f.synced.Store(uint64(f.whole))
		p.files[f.number] = f
		p.last = max(p.last, f.number)
		return nil
	})
	if pebble.IsCorruptionError(err) {
		damage = errors.Join(damage, err)
		err = nil
	}
	p.hidden = damage != nil
	if p.hidden {
		j.o.Logger.Error("the list of payload files is damaged, so none is removed; to free them, give this server an empty data directory", "dir", j.o.Dir, "err", damage)
	}
	if err != nil {
		return fmt.Errorf("read which volumes own the payload files: %w", err)
	}
	names, err := j.fs.List(j.o.Dir)
	if err != nil {
		return fmt.Errorf("list directory: %w", err)
	}
	for _, name := range names {
		n, err := strconv.ParseUint(strings.TrimPrefix(name, payloadPrefix), 10, 32)
		if err != nil || !strings.HasPrefix(name, payloadPrefix) {
			continue
		}
		p.last = max(p.last, uint32(n))
		if f := p.files[uint32(n)]; f != nil {
			if i, err := j.fs.Stat(p.path(f.number)); err == nil {
				f.size.Store(i.Size())
			}
			if !j.readOnly && !p.hidden {
				f.cutTail() // do this now, because the janitor visits only the logs that get opened
			}
		} else if !j.readOnly && !p.hidden {
			if err := j.fs.Remove(p.path(uint32(n))); err != nil {
				return fmt.Errorf("remove a payload file: %w", err)
			}
		}
	}
	return nil
}

// of returns a volume's files in the order in which they were started.
func (p *payloads) of(v record.VolumeID) (out []*payloadFile) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, f := range p.files {
		if f.volume == v {
			out = append(out, f)
		}
	}
	slices.SortFunc(out, func(a, b *payloadFile) int {
		return cmp.Or(cmp.Compare(a.segment, b.segment), cmp.Compare(a.first, b.first))
	})
	return out
}

// begin starts a payload file of at least size bytes, with the entry e. If reuse is set, it takes a spare file if there
// is one. It returns nil if it gets no file, and the payload then goes through pebble.
func (p *payloads) begin(e fileEntry, size int64, reuse bool) *payloadFile {
	p.mu.Lock()
	var n uint32
	reuse = reuse && len(p.spare) > 0
	if reuse {
		n = p.spare[0]
		p.spare = p.spare[1:]
		size = p.size
	} else if p.mayAllocateLocked() {
		p.last++
		n = p.last
	}
	p.mu.Unlock()
	if n == 0 || !reuse && !p.create(n, size) {
		return nil
	}
	file, err := p.fs.OpenReadWrite(p.path(n), vfs.WriteCategoryUnspecified)
	if err != nil {
		return nil // the error has failed the journal
	}
	f := &payloadFile{all: p, number: n, fileEntry: e, file: file, own: true}
	f.size.Store(size)
	p.mu.Lock()
	p.files[n] = f
	p.mu.Unlock()
	return f
}

// leave moves payload files that hold no live record to the idle list. Journal.recycle later removes them, or keeps
// them for reuse.
func (p *payloads) leave(files []*payloadFile) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, f := range files {
		delete(p.files, f.number)
	}
	p.idle = append(p.idle, files...)
}

// recycle durably deletes the database entries of the payload files without live records. It then removes those files,
// or keeps them for reuse.
func (j *Journal) recycle() {
	p := &j.payloads
	p.mu.Lock()
	idle := p.idle
	p.idle = nil
	p.mu.Unlock()
	if len(idle) == 0 || j.Err() != nil {
		return
	}
	b := dbOf(j).NewBatch()
	for _, f := range idle {
		if err := b.Delete(fileKey(f.number), nil); err != nil {
			return // the next Open frees the files
		}
	}
	if err := await(commitBatch(j, b, true)); err != nil {
		return
	}
	for _, f := range idle {
		p.free(f)
	}
}

// free keeps an unused payload file as a spare for reuse, or removes it.
func (p *payloads) free(f *payloadFile) {
	f.close()
	i, err := p.fs.Stat(p.path(f.number))
	p.mu.Lock()
	keep := err == nil && !f.shared && i.Size() == p.size && len(p.spare) < p.sparesMax && !p.tight()
	if keep {
		p.spare = append(p.spare, f.number)
	}
	p.mu.Unlock()
	if !keep {
		_ = p.fs.Remove(p.path(f.number)) // if this fails, the next Open tries again
	}
}

// drop removes the spare payload files that were kept for reuse.
func (p *payloads) drop() {
	p.mu.Lock()
	spare := p.spare
	p.spare = nil
	p.mu.Unlock()
	for _, n := range spare {
		_ = p.plain.Remove(p.path(n)) // if this fails, the next Open tries again
	}
}

// bytes returns the total size of the files.
func (p *payloads) bytes() (sum int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, f := range p.files {
		sum += f.size.Load()
	}
	for _, f := range p.idle {
		sum += f.size.Load()
	}
	return sum + int64(len(p.spare))*p.size
}

// inFile returns the bytes of a record that go to a payload file, and their length in whole blocks.
func inFile(r *record.Record, bare bool) (b []byte, padded int64) {
	b = r.Raw
	if bare {
		b = r.StoredPayload()
	}
	return b, (int64(len(b)) + payloadBlock - 1) / payloadBlock * payloadBlock
}

// write appends a record to the file, or only its payload if bare is set, and returns its location.
func (f *payloadFile) write(r *record.Record, bare bool) (spot, error) {
	at := spot{f.number, f.blocks, bare}
	b, n := inFile(r, bare)
	off := f.used()
	whole := len(b) / payloadBlock * payloadBlock
	_, err := f.file.WriteAt(b[:whole], off)
	if err == nil && whole < len(b) {
		var block [payloadBlock]byte
		copy(block[:], b[whole:])
		_, err = f.file.WriteAt(block[:], off+int64(whole))
	}
	f.blocks += uint32(n / payloadBlock)
	f.last = r.Seq
	f.written.Store(uint64(r.Seq))
	return at, err
}

// sync makes the file's payloads durable through the record number upto. An error fails the journal.
func (f *payloadFile) sync(upto uint64) {
	if f.synced.Load() >= upto {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.syncLocked(upto)
}

func (f *payloadFile) syncLocked(upto uint64) {
	if f.file == nil || f.synced.Load() >= upto {
		return // another caller has synced it
	}
	written := f.written.Load()
	if f.file.SyncData() == nil {
		f.synced.Store(written)
	}
}

func (f *payloadFile) close() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.file == nil {
		return
	}
	f.syncLocked(f.written.Load())
	_ = f.file.Close() // failStop turns an error into a failure of the journal
	f.file = nil
}

// entry returns the file's current database entry.
func (f *payloadFile) entry() fileEntry {
	e := f.fileEntry
	e.whole = min(e.last, record.Seq(f.synced.Load()))
	return e
}

// close closes the files after the last write.
func (p *payloads) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, f := range p.files {
		f.close()
	}
	for _, f := range p.idle {
		f.close()
	}
}
