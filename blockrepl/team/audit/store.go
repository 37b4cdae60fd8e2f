package audit

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/logfile"
)

// Comes from: the job that writes the trail. Does: appends lines to files, deletes the oldest files, and keeps an index
// of the rest. Goes to: queries, and the servers that copy the trail.

const (
	headerPrefix = "blockrepl audit "
	header       = headerPrefix + "1\n"

	// ageMax is how long an entry is kept.
	ageMax = 366 * 24 * time.Hour
	// fileBytes and fileSpan say when a lane begins a new file.
	fileBytes = 1 << 20
	fileSpan  = 7 * 24 * time.Hour
	// fileReadMax bounds the bytes that are read of a file. No batch makes a file that long.
	fileReadMax = 64 << 20
	// blockBytes is the length of a file's parts in the index. A reader of the newest lines reads about that much.
	blockBytes = 32 << 10
)

// laneBytesMax bounds the files of each lane. Beyond it a team's oldest lines are deleted, or the oldest file.
var laneBytesMax = [laneCount]int64{changes: 128 << 20, refusals: 16 << 20, beginnings: 8 << 20}

// store is the directory DATA/audit. One goroutine at a time may call load, append and prune. The other methods are
// safe for concurrent use.
type store struct {
	dir      string
	fs       datadir.Files
	log      *slog.Logger
	bytesMax [laneCount]int64

	files [laneCount][]*file // the oldest first; only the writing goroutine uses them

	mu     sync.Mutex // guards the fields below; never held during I/O
	blocks [laneCount][]*block
	last   position
	open   map[string]beginning // the beginnings that no line has closed, by their ids
}

// file is one file of a lane.
type file struct {
	serial         int
	size           int64          // the end of the last intact line
	dirty          int64          // a failed write may have left bytes up to this offset
	oldest, newest int64          // among the numbers of its lines
	sealed         bool           // nothing may be appended, because the file cannot be read or is of another version
	bytesOf        map[string]int // the length of its lines, by team
	thinned        atomic.Bool    // its lines have moved, so the offsets of its blocks are void
}

// block describes consecutive lines of a file. It is immutable once it is in the index.
type block struct {
	path     string
	off, end int64
	// before holds the field previous of each stream's first line in the block, and last the number of its last line.
	before, last position
	file         *file
}

// beginning is the first line of a command.
type beginning struct {
	line
	ended bool // the trail has the command's entry
}

func (s *store) path(in lane, f *file) string {
	return filepath.Join(s.dir, fmt.Sprintf("%s.%06d", laneNames[in], f.serial))
}

// load builds the index. After an error it may be called again.
func (s *store) load() error {
	names, err := s.fs.List(s.dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	s.files = [laneCount][]*file{}
	for _, name := range names {
		prefix, digits, _ := strings.Cut(name, ".")
		serial, err := strconv.Atoi(digits)
		if in := slices.Index(laneNames[:], prefix); in >= 0 && err == nil {
			s.files[in] = append(s.files[in], &file{serial: serial})
		}
	}
	for _, in := range []lane{beginnings, changes, refusals} { // an entry can end only a beginning that is known
		slices.SortFunc(s.files[in], func(a, b *file) int { return cmp.Compare(a.serial, b.serial) })
		for i, f := range s.files[in] {
			if err := s.loadFile(in, f, i == len(s.files[in])-1); err != nil {
				f.sealed = true
				s.log.Warn("a file of the audit trail cannot be used", "err", err)
			}
		}
	}
	return nil
}

func (s *store) loadFile(in lane, f *file, newest bool) error {
	text, err := logfile.Read(s.fs, s.path(in, f), 0, fileReadMax)
	f.size = int64(len(text))
	if err != nil {
		return err
	}
	if first, _, whole := bytes.Cut(text, []byte("\n")); whole && bytes.HasPrefix(first, []byte(headerPrefix)) && !bytes.HasPrefix(text, []byte(header)) {
		return fmt.Errorf("%s begins with %.40q, and this version reads only %q", s.path(in, f), first, strings.TrimSpace(header))
	}
	if newest {
		f.dirty = f.size
		text = text[:intactLength(text)]
		f.size = int64(len(text))
	}
	s.index(in, f, 0, text)
	if f.dirty > f.size {
		return s.write(in, f, nil) // blank the torn part now, because later this file may not be the newest
	}
	return nil
}

// intactLength returns the length of a file without the torn part of its last batch. Lines behind a torn one must go
// too, so that they are copied again together with the torn line.
func intactLength(text []byte) int {
	end := bytes.LastIndex(bytes.TrimRight(text, "\n"), []byte("\n\n")) + 1
	for row := range bytes.Lines(text[end:]) {
		if _, ok := parseLine(row); !ok && string(row) != "\n" && string(row) != header {
			break
		}
		end += len(row)
	}
	return end
}

// linesOf returns the intact lines of a block. A block whose file was deleted meanwhile has none.
func (s *store) linesOf(b *block) (lines []line, err error) {
	text, err := logfile.Read(s.fs, b.path, b.off, b.end-b.off)
	thinned := b.file.thinned.Load() // after the read, during which the file may have been replaced
	if thinned {
		text, err = logfile.Read(s.fs, b.path, 0, fileReadMax)
	}
	for row := range bytes.Lines(text) {
		if l, ok := parseLine(row); ok && (!thinned || l.number > b.before[l.stream] && l.number <= b.last[l.stream]) {
			lines = append(lines, l)
		}
	}
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return lines, err
}

// append durably adds lines to a lane, but for those that it has already.
func (s *store) append(in lane, lines []line) error {
	last := s.position()
	batch := []byte("\n")
	var newest int64
	for i := range lines {
		if l := &lines[i]; l.number > last[l.stream] {
			last[l.stream] = l.number
			newest = max(newest, l.number)
			batch = l.appendTo(batch)
		}
	}
	if newest == 0 {
		return nil
	}
	f := s.fileFor(in, newest)
	if f.size == 0 {
		batch = append([]byte(header), batch...)
	}
	if err := s.write(in, f, batch); err != nil {
		return err
	}
	s.index(in, f, f.size, batch)
	f.size += int64(len(batch))
	return nil
}

// fileFor returns the file to which a lane appends a line with that number.
func (s *store) fileFor(in lane, number int64) *file {
	next := &file{serial: 1}
	if n := len(s.files[in]); n > 0 {
		f := s.files[in][n-1]
		filled := f.size >= fileBytes || f.oldest != 0 && number-f.oldest > fileSpan.Microseconds()
		if !f.sealed && (!filled || f.dirty > f.size) {
			return f
		}
		next.serial = f.serial + 1
	}
	s.files[in] = append(s.files[in], next)
	return next
}

// write durably writes batch at the end of f, and line breaks over the rest of what a failed write has left.
func (s *store) write(in lane, f *file, batch []byte) error {
	if f.size == 0 {
		f.dirty = 0
		if err := s.fs.MkdirAll(s.dir); err != nil {
			return err
		}
	}
	f.dirty = max(f.dirty, f.size+int64(len(batch)))
	blanks := bytes.Repeat([]byte("\n"), int(f.dirty-f.size)-len(batch))
	err := logfile.Append(s.fs, s.path(in, f), f.size, slices.Concat(batch, blanks))
	f.sealed = f.size > 0 && errors.Is(err, fs.ErrNotExist)
	if err == nil {
		f.dirty = 0
	}
	return err
}

// index adds the lines in text, which lies at the offset off of f.
func (s *store) index(in lane, f *file, off int64, text []byte) {
	path := s.path(in, f)
	s.mu.Lock()
	defer s.mu.Unlock()
	var b *block
	if n := len(s.blocks[in]); n > 0 && s.blocks[in][n-1].path == path {
		old := s.blocks[in][n-1] // readers may hold it, so continue a copy
		b = &block{path, old.off, old.end, maps.Clone(old.before), maps.Clone(old.last), f}
		s.blocks[in][n-1] = b
	}
	for row := range bytes.Lines(text) {
		start := off
		off += int64(len(row))
		l, ok := parseLine(row)
		if !ok || l.stream.lane() != in || l.number <= s.last[l.stream] {
			continue
		}
		if b == nil || b.end-b.off >= blockBytes {
			b = &block{path: path, off: start, before: position{}, last: position{}, file: f}
			s.blocks[in] = append(s.blocks[in], b)
		}
		if b.last[l.stream] == 0 {
			b.before[l.stream] = l.previous
		}
		b.end = off
		if f.bytesOf == nil {
			f.bytesOf = map[string]int{}
		}
		f.bytesOf[l.team()] += len(row)
		b.last[l.stream] = l.number
		f.oldest = min(cmp.Or(f.oldest, l.number), l.number)
		f.newest = max(f.newest, l.number)
		s.trackLocked(l)
		s.last[l.stream] = l.number
	}
}

// trackLocked updates the open beginnings for a new line.
func (s *store) trackLocked(l line) {
	if l.stream.lane() != beginnings {
		if b, ok := s.open[l.id]; ok {
			b.ended = true
			s.open[l.id] = b
		}
		return
	}
	if l.previous > s.last[l.stream] { // the missing lines may have closed any of the stream's beginnings
		maps.DeleteFunc(s.open, func(_ string, b beginning) bool { return b.stream == l.stream })
	}
	if string(l.entry) == closing {
		delete(s.open, l.id)
		return
	}
	l.entry = slices.Clone(l.entry)
	s.open[l.id] = beginning{line: l}
}

// prune deletes the oldest files of each lane while the lane is too long, or while all their numbers are below cutoff.
func (s *store) prune(cutoff int64) error {
	for in := range laneCount {
		var total int64
		for _, f := range s.files[in] {
			total += f.size
		}
		for len(s.files[in]) > 0 {
			f := s.files[in][0]
			if total <= s.bytesMax[in] && (f.newest == 0 || f.newest >= cutoff) {
				break
			}
			if f.newest >= cutoff {
				if freed := s.thinLargestTeam(in); freed > 0 {
					total -= freed
					continue
				}
			}
			if err := s.remove(in, f); err != nil {
				return err
			}
			total -= f.size
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.last, func(_ stream, number int64) bool { return number < cutoff })
	maps.DeleteFunc(s.open, func(_ string, b beginning) bool { return b.number < cutoff })
	return nil
}

// remove deletes a file.
func (s *store) remove(in lane, f *file) error {
	if err := s.fs.Remove(s.path(in, f)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	s.files[in] = slices.DeleteFunc(s.files[in], func(other *file) bool { return other == f })
	s.mu.Lock()
	defer s.mu.Unlock()
	s.blocks[in] = slices.DeleteFunc(s.blocks[in], func(b *block) bool { return b.file == f })
	return nil
}

// position returns the newest number of each stream.
func (s *store) position() position {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.last)
}

// snapshot returns the blocks of each lane, and the open beginnings in the order of their numbers.
func (s *store) snapshot() (blocks [laneCount][]*block, open []beginning) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for in := range laneCount {
		blocks[in] = slices.Clone(s.blocks[in])
	}
	return blocks, slices.SortedFunc(maps.Values(s.open), func(a, b beginning) int {
		return cmp.Or(cmp.Compare(a.number, b.number), cmp.Compare(a.id, b.id))
	})
}
