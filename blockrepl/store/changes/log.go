package changes

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/atomicfile"
	"github.com/blockrepl/blockrepl/blockrepl/store/logfile"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: Sync. Does: appends to a record's log, reads it, and replaces it when it is full. Goes to: run.go.

const (
	logName   = "log"
	logStart  = "BRCHANGE\x01\x00\x00\x00"
	spanBytes = 16
)

var (
	le         = binary.LittleEndian
	castagnoli = crc32.MakeTable(crc32.Castagnoli)

	// errDamaged marks an error as damage to a file, which a retry would not fix.
	errDamaged = errors.New("damaged")
)

// logContent is the valid part of a log.
type logContent struct {
	span
	end     logfile.End
	runs    []run
	entries []Entry
}

func startOf(id record.VolumeID) logfile.End { return logfile.Start(id[:], logStart) }

// payload returns the payload of a frame that has the span s.
func (s span) payload(content []byte) []byte {
	return append(le.AppendUint64(le.AppendUint64(nil, uint64(s.origin)), uint64(s.through)), content...)
}

// parseLog decodes the log file b. It stops at the first frame that is incomplete or has a wrong checksum.
func parseLog(id record.VolumeID, b []byte) (c logContent, err error) {
	b, ok := bytes.CutPrefix(b, []byte(logStart))
	if !ok {
		return c, errors.New("the log of changed blocks does not begin like a log of version 1")
	}
	start := startOf(id)
	in, buf := bytes.NewReader(b), new(bytes.Buffer)
	for c.end = start; err == nil; {
		payload, next, ok := c.end.ReadFrame(in, 0, buf)
		if !ok || len(payload) < spanBytes {
			break
		}
		if c.end == start {
			c.runs, err = unpackRuns(payload[spanBytes:])
		} else {
			c.entries, err = Unpack(c.entries, payload[spanBytes:])
		}
		c.span = span{record.Seq(le.Uint64(payload)), record.Seq(le.Uint64(payload[8:]))}
		c.end = next
	}
	if c.end == start {
		return c, errors.New("the first frame of the log of changed blocks is incomplete")
	}
	return c, err
}

// readLog reads and decodes at most the first n bytes of the log file.
func (r *Record) readLog(n int64) (c logContent, err error) {
	b, err := logfile.Read(r.store().files, filepath.Join(r.dir(), logName), 0, n)
	if err != nil && !errors.Is(err, logfile.ErrRead) {
		return c, missingIsDamage(err)
	}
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
	if r.log.Off == 0 {
		return nil, nil
	}
	c, err := r.readLog(r.log.Off)
	if err == nil && c.end != r.log {
		err = fmt.Errorf("the log is %w after byte %d", errDamaged, c.end.Off)
	}
	return c.entries, err
}

// appendLocked appends a frame with the packed entries to the log file, and fsyncs it.
func (r *Record) appendLocked(now span, packed []byte) error {
	end := r.log
	frame := end.AppendFrame(nil, nil, now.payload(packed))
	if err := logfile.Append(r.store().files, filepath.Join(r.dir(), logName), r.log.Off, frame); err != nil {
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
	content := end.AppendFrame([]byte(logStart), nil, span{now.origin, now.origin}.payload(packRuns(runs)))
	content = end.AppendFrame(content, nil, now.payload(packed))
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
