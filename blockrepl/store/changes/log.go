package changes

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/atomicfile"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: Sync. Does: appends to a record's log, reads it, and replaces it when it is full. Goes to: run.go.

const (
	logName   = "log"
	logStart  = "BRCHANGE\x01\x00\x00\x00"
	frameHead = 24
)

var (
	le         = binary.LittleEndian
	castagnoli = crc32.MakeTable(crc32.Castagnoli)

	// errDamaged marks an error as damage to a file, which a retry would not fix.
	errDamaged = errors.New("damaged")
)

// logEnd is the offset at which a log's last frame ends, and that frame's checksum. The next frame continues from both.
type logEnd struct {
	bytes int64
	sum   uint32
}

// logContent is the valid part of a log.
type logContent struct {
	span
	end     logEnd
	runs    []run
	entries []Entry
}

func startOf(id record.VolumeID) logEnd {
	return logEnd{int64(len(logStart)), crc32.Checksum(append(id[:], logStart...), castagnoli)}
}

// appendFrame encodes the log's next frame, appends it to b, and advances end past the new frame.
func (end *logEnd) appendFrame(b []byte, s span, content []byte) []byte {
	frame := le.AppendUint32(make([]byte, 4, frameHead+len(content)), uint32(frameHead-8+len(content)))
	frame = le.AppendUint64(le.AppendUint64(frame, uint64(s.origin)), uint64(s.through))
	frame = append(frame, content...)
	end.sum = crc32.Update(end.sum, castagnoli, frame[4:])
	end.bytes += int64(len(frame))
	le.PutUint32(frame, end.sum)
	return append(b, frame...)
}

// parseLog decodes the log file b. It stops at the first frame that is incomplete or has a wrong checksum.
func parseLog(id record.VolumeID, b []byte) (c logContent, err error) {
	if !bytes.HasPrefix(b, []byte(logStart)) {
		return c, errors.New("the log of changed blocks does not begin like a log of version 1")
	}
	start := startOf(id)
	for c.end = start; err == nil; {
		rest := b[c.end.bytes:]
		if len(rest) < frameHead {
			break
		}
		n := 8 + int64(le.Uint32(rest[4:]))
		if n < frameHead || n > int64(len(rest)) || crc32.Update(c.end.sum, castagnoli, rest[4:n]) != le.Uint32(rest) {
			break
		}
		if c.end == start {
			c.runs, err = unpackRuns(rest[frameHead:n])
		} else {
			c.entries, err = Unpack(c.entries, rest[frameHead:n])
		}
		c.span = span{record.Seq(le.Uint64(rest[8:])), record.Seq(le.Uint64(rest[16:]))}
		c.end = logEnd{c.end.bytes + n, le.Uint32(rest)}
	}
	if c.end == start {
		return c, errors.New("the first frame of the log of changed blocks is incomplete")
	}
	return c, err
}

// readLog reads and decodes at most the first n bytes of the log file.
func (r *Record) readLog(n int64) (c logContent, err error) {
	file, err := r.store().files.Open(filepath.Join(r.dir(), logName))
	if err != nil {
		return c, missingIsDamage(err)
	}
	defer file.Close()
	b, err := io.ReadAll(io.NewSectionReader(file, 0, n))
	if err == nil {
		c, err = parseLog(r.o.ID(), b)
	}
	if err != nil {
		return c, fmt.Errorf("the log is %w: %w", errDamaged, err)
	}
	return c, nil
}

// missingIsDamage wraps err in errDamaged if err says that a file does not exist. It returns other errors unchanged,
// because they may be temporary, such as a lack of file descriptors.
func missingIsDamage(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%w: %w", errDamaged, err)
	}
	return err
}

// loggedLocked reads the entries of the log file. It reports damage unless the file ends with the last frame that was
// written.
func (r *Record) loggedLocked() ([]Entry, error) {
	if r.log.bytes == 0 {
		return nil, nil
	}
	c, err := r.readLog(r.log.bytes)
	if err == nil && c.end != r.log {
		err = fmt.Errorf("the log is %w after byte %d", errDamaged, c.end.bytes)
	}
	return c.entries, err
}

// appendLocked appends a frame with the packed entries to the log file, and fsyncs it.
func (r *Record) appendLocked(now span, packed []byte) error {
	file, err := r.store().files.Open(filepath.Join(r.dir(), logName))
	if err != nil {
		return err
	}
	defer file.Close()
	end := r.log
	if _, err := file.WriteAt(end.appendFrame(nil, now, packed), r.log.bytes); err != nil {
		return err
	}
	if err := file.Sync(); err != nil {
		return err
	}
	if !r.named { // a killed process may have left the log's directory entry unsynced
		if err := r.store().files.SyncDir(r.dir()); err != nil {
			return err
		}
	}
	r.named = true
	r.log = end
	r.saved = now
	return nil
}

// replaceLogLocked replaces the log file by a new one, which has the old log's entries and the given ones. If they
// would fill more than half of the log, they go to a new run instead.
func (r *Record) replaceLogLocked(now span, entries []Entry) error {
	logged, err := r.loggedLocked()
	if errors.Is(err, errDamaged) {
		now.origin = r.discardFilesLocked(err)
		logged = nil
	} else if err != nil {
		return err
	}
	if err := r.store().files.MkdirAll(r.dir()); err != nil {
		return err
	}
	r.yieldLocked()
	now.origin = max(now.origin, r.forgetOldestLocked())
	runs := slices.DeleteFunc(slices.Clone(r.runs), func(x run) bool { return x.newest <= now.origin })
	entries = sorted(newerThan(now.origin, append(logged, entries...)))
	packed := Pack(entries)
	if int64(len(packed)) > r.store().Limits.LogBytes/2 {
		x, err := r.writeRun(context.Background(), r.nextRunLocked(), entriesOf(streamOf(entries), new(error)), nil)
		if err != nil {
			return err
		}
		runs = append(runs, x)
		packed = nil
	}
	end := startOf(r.o.ID())
	// The first frame holds only the list of runs. It claims an empty span of record numbers, because it lacks the
	// changes, which follow in the second frame.
	content := end.appendFrame([]byte(logStart), span{now.origin, now.origin}, packRuns(runs))
	content = end.appendFrame(content, now, packed)
	if err = atomicfile.Write(r.store().files, filepath.Join(r.dir(), logName), content); err == nil {
		r.named = true
		r.log = end
		r.saved = now
		r.runs = runs
	}
	if err == nil || len(packed) == 0 && len(entries) > 0 { // also after a failure, or each retry on a full disk would leave a run
		r.removeUnusedLocked()
	}
	if err == nil && r.o.Due != nil && r.toMergeLocked() != nil {
		r.o.Due()
	}
	return err
}

// forgetOldestLocked enforces Limits.Runs: it raises the origin (the lowest number that queries may ask about) until
// the oldest runs are obsolete. It returns the origin.
func (r *Record) forgetOldestLocked() record.Seq {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, x := range r.runs[:max(0, len(r.runs)+1-r.store().Limits.Runs)] {
		r.origin = max(r.origin, x.newest)
	}
	return r.origin
}

// newerThan filters list in place, and returns the entries whose record number is above seq.
func newerThan(seq record.Seq, list []Entry) []Entry {
	return slices.DeleteFunc(list, func(e Entry) bool { return e.Seq <= seq })
}

// removeUnusedLocked deletes the run files that are neither in r.runs nor being written.
func (r *Record) removeUnusedLocked() {
	wanted := maps.Clone(r.building)
	wanted[logName] = true
	for _, x := range r.runs {
		wanted[x.name()] = true
	}
	r.store().removeOthers(r.dir(), wanted)
	r.measureLocked()
}
