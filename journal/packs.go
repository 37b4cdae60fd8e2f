package journal

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: Open, and trims, cuts and drops of logs with packed files. Does: knows all packed files and their
// sizes, and frees what no log needs. Goes to: the file system.
//
// Space is freed only after the change of the log is durable, because records that a power cut brings back must be
// intact.

// packs are the packed files of a journal.
type packs struct {
	fs    vfs.FS // the raw file system: its errors do not fail the journal by themselves
	dir   string
	limit int64  // a file is full once its records have that many bytes
	wake  func() // wakes the janitor

	reflinkLeast int64 // the smallest payload that is reflinked, in bytes

	mu      sync.Mutex // no I/O under it
	files   map[uint32]packSpace
	pending []release
	last    uint32 // the highest file number in use
	hidden  bool   // some files' entries in pebble are unreadable, so a file without an entry may still be in use
}

// packSpace holds the volume to which a packed file belongs, and the byte range of the file that still takes disk
// space.
type packSpace struct {
	volume record.VolumeID
	record.Extent
}

// release is a request to free the bytes of a packed file that lie outside keep. If keep is empty, the file is removed.
type release struct {
	number uint32
	keep   record.Extent
}

func (p *packs) init(j *Journal) {
	p.fs = j.o.FS
	p.dir = j.o.Dir
	p.limit = min(j.fileBytes, packBytesMax)
	p.reflinkLeast = largeBytes
	if j.o.LargeBytes > 0 {
		p.reflinkLeast = j.o.LargeBytes
	}
	p.wake = j.janitor.wake
	p.files = map[uint32]packSpace{}
}

func (p *packs) path(number uint32) string {
	return p.fs.PathJoin(p.dir, fmt.Sprintf("%s%06d", packPrefix, number))
}

// findPacks learns the owners and sizes of the packed files, and removes the files that have no entry.
func (j *Journal) findPacks() error {
	p := &j.packs
	err := j.scan([]byte{keyPack}, func(k, _ []byte) error {
		if len(k) == volumeKeyLen+4 {
			number := binary.BigEndian.Uint32(k[volumeKeyLen:])
			p.files[number] = packSpace{volume: record.VolumeID(k[1:])}
			p.last = max(p.last, number)
		}
		return nil
	})
	if err != nil && !pebble.IsCorruptionError(err) {
		return fmt.Errorf("list the packed files: %w", err)
	}
	p.hidden = err != nil
	if p.hidden {
		j.o.Logger.Error("the list of packed files is damaged, so unused ones are not removed; to free them, give this server an empty data directory", "dir", j.o.Dir, "err", err)
	}
	names, err := j.fs.List(j.o.Dir)
	if err != nil {
		return fmt.Errorf("list directory: %w", err)
	}
	for _, name := range names {
		digits, isPack := strings.CutPrefix(name, packPrefix)
		n, err := strconv.ParseUint(digits, 10, 32)
		if !isPack || err != nil {
			continue
		}
		if err := j.foundPack(uint32(n)); err != nil {
			return err
		}
	}
	return nil
}

func (j *Journal) foundPack(number uint32) error {
	p := &j.packs
	p.last = max(p.last, number)
	space, known := p.files[number]
	if !known && !p.hidden {
		if !j.readOnly {
			_ = p.fs.Remove(p.path(number)) // if this fails, the next Open tries again
		}
		return nil
	}
	info, err := p.fs.Stat(p.path(number))
	if err != nil {
		return fmt.Errorf("look at a packed file: %w", err)
	}
	space.Hi = info.Size()
	p.files[number] = space
	return nil
}

// openPacks loads the list of a log's packed files, and takes the log's end from it. It replaces findEnd and checkEnds
// for such a log. It opens no packed file, unless a crash has left bytes after a file's last record.
func (l *Log) openPacks() error {
	var files []*packFile
	err := l.j.scanInside(volumeKey(keyPack, l.v), func(k, b []byte) error {
		f, err := decodePackFile(k, b)
		if err == nil && len(files) > 0 && files[len(files)-1].last != f.before {
			err = fmt.Errorf("%w: the packed file before record %d is not listed", record.ErrCorrupt, f.before.Seq+1)
		}
		files = append(files, f)
		return err
	})
	if err == nil && (len(files) == 0 || files[len(files)-1].last.Seq < l.state.begin.Seq) {
		err = fmt.Errorf("%w: its last packed file is not listed", record.ErrCorrupt)
	}
	if errors.Is(err, record.ErrCorrupt) {
		return &CorruptError{l.v, 0, err}
	}
	if err != nil {
		return readError(l.v, 0, err)
	}
	l.packs = files
	l.last = files[len(files)-1].last
	l.offset = files[len(files)-1].lastOffset
	l.deleted = l.state.begin.Seq
	l.deletedOffset = l.state.beginOffset
	for _, f := range files[l.packsThrough(l.state.begin.Seq):] {
		l.checkPackSize(f)
	}
	return nil
}

// checkPackSize compares a packed file's size with its entry, and frees any bytes after the last record. If the file is
// too short, it lists the first and the last lost record as damaged.
func (l *Log) checkPackSize(f *packFile) {
	p := &l.j.packs
	p.mu.Lock()
	size := p.files[f.number].Hi
	p.mu.Unlock()
	if size > f.size() && !l.j.readOnly {
		p.apply(release{f.number, record.Extent{Hi: f.size()}})
	}
	if size < f.size() {
		err := fmt.Errorf("%w: %s has %d of its %d bytes", errPayload, p.path(f.number), size, f.size())
		l.j.o.Logger.Error("a packed file of the journal is missing or too short", "volume", l.v, "err", err)
		if first := max(f.firstBeyond(size), l.state.begin.Seq+1); first < f.last.Seq {
			l.note(&CorruptError{l.v, first, err})
		}
		l.note(&CorruptError{l.v, f.last.Seq, err})
	}
}

// hasTrimmedPacks reports whether the log has trimmed packed records that the janitor was not yet asked to free. The
// caller holds l.write.
func (l *Log) hasTrimmedPacks() bool {
	return len(l.packs) > 0 && l.packs[0].before.Seq < l.state.begin.Seq && l.released != l.state.begin.Seq
}

// releaseTrimmedLocked asks the janitor to free the trimmed packed records. Their deletion must already be committed to
// pebble. The caller holds l.write and l.mu.
func (l *Log) releaseTrimmedLocked() {
	if !l.hasTrimmedPacks() {
		return
	}
	begin := l.state.begin.Seq
	p := &l.j.packs
	gone := l.packsThrough(begin)
	for _, f := range l.packs[:gone] {
		p.release(release{number: f.number})
	}
	l.packs = slices.Delete(l.packs, 0, gone)
	l.released = begin
	if len(l.packs) > 0 && l.packs[0].before.Seq < begin {
		f := l.packs[0]
		first := int64(l.state.beginOffset-f.beforeOffset) + f.pageBytes(f.groupOf(begin+1))
		p.release(release{f.number, record.Extent{Lo: first / payloadBlock * payloadBlock, Hi: math.MaxInt64}})
	}
}

func (p *packs) nextNumber() uint32 {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.last++
	return p.last
}

// grown notes the size of a file after an append.
func (p *packs) grown(v record.VolumeID, f *packFile) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.files[f.number] = packSpace{v, record.Extent{Lo: p.files[f.number].Lo, Hi: f.size()}}
}

// release queues r for the janitor, which frees the space. The trim or cut that made the space unused must already be
// committed to pebble.
func (p *packs) release(r release) {
	p.mu.Lock()
	p.pending = append(p.pending, r)
	p.mu.Unlock()
	p.wake()
}

// releaseVolume queues the removal of all files of a volume.
func (p *packs) releaseVolume(v record.VolumeID) {
	p.mu.Lock()
	for number, space := range p.files {
		if space.volume == v {
			p.pending = append(p.pending, release{number: number})
		}
	}
	p.mu.Unlock()
	p.wake()
}

// freePacks carries out the queued releases. Only the janitor calls it, or Close after the janitor has stopped.
func (j *Journal) freePacks() {
	p := &j.packs
	p.mu.Lock()
	pending := p.pending
	p.pending = nil
	p.mu.Unlock()
	if len(pending) == 0 || j.syncAll() != nil {
		return
	}
	for _, r := range pending {
		p.apply(r)
	}
	_ = syncDir(p.fs, p.dir) // some file systems free the blocks only when the directory is synced
}

// apply carries out a release at once: it removes the packed file, truncates it, or punches a hole at its start. A
// failure only leaves the space in use until the next start tries again.
func (p *packs) apply(r release) {
	if r.keep.Len() == 0 {
		_ = p.fs.Remove(p.path(r.number))
		p.mu.Lock()
		delete(p.files, r.number)
		p.mu.Unlock()
		return
	}
	info, err := p.fs.Stat(p.path(r.number)) // check first, because OpenReadWrite would create a missing file
	if err != nil {
		return
	}
	file, err := p.fs.OpenReadWrite(p.path(r.number), vfs.WriteCategoryUnspecified)
	if err != nil {
		return
	}
	shortened := info.Size() > r.keep.Hi && truncate(file, r.keep.Hi) == nil
	punched := r.keep.Lo > 0 && punch(file, r.keep.Lo)
	_ = file.Close() // nothing was written
	p.mu.Lock()
	defer p.mu.Unlock()
	space, known := p.files[r.number]
	if shortened {
		space.Hi = r.keep.Hi
	}
	if punched {
		space.Lo = r.keep.Lo
	}
	if known {
		p.files[r.number] = space
	}
}

// punch frees the first n bytes of a file, and reports whether it could.
func punch(f vfs.File, n int64) bool {
	const mode = unix.FALLOC_FL_PUNCH_HOLE | unix.FALLOC_FL_KEEP_SIZE
	return f.Fd() != vfs.InvalidFd && withFd(f, func(fd int) error { return unix.Fallocate(fd, mode, 0, n) }) == nil
}

// bytes returns the space that the files take.
func (p *packs) bytes() (sum int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, space := range p.files {
		sum += max(0, space.Len())
	}
	return sum
}
