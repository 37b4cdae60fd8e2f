package dirsync

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math"
	"path/filepath"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/atomicfile"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/logfile"
)

// Comes from: changes to the directory's metadata. Does: appends them to the file DATA/directory, whose format is in
// doc.go. Goes to: Open, at the server's next start.

// The formats differ only in their number, which stores the gate of an upgrade: the previous release refuses to start on
// the higher one. Each release has a gate of its own, so the number rises with the protocol's. Format 2 came with protocol 8.
const (
	format           = wire.Version - 6
	formatBeforeGate = format - 1
)

// Path returns the path of the file in a data directory.
func Path(data string) string { return filepath.Join(data, "directory") }

// line is one line of the file.
type line struct {
	Format int             `json:"format,omitempty"`
	Merged bool            `json:"merged,omitempty"`
	Entry  directory.Entry `json:"-"` // if it is set, it is the whole line
}

// file tracks the state of DATA/directory on disk.
type file struct {
	files  datadir.Files
	path   string
	size   int64 // bytes; 0: the next write replaces the file
	lines  int
	merged bool
	// upgraded is set if the file has the format behind the gate.
	upgraded bool
}

// Read returns the metadata that a data directory stores, for use while its server is not running. Damaged lines are
// skipped.
func Read(data string, files datadir.Files) (*directory.Metadata, error) {
	return (&file{files: files, path: Path(data)}).load(slog.New(slog.DiscardHandler))
}

// load returns the metadata in the file's intact lines. It fails only if a later release wrote the file.
func (f *file) load(log *slog.Logger) (*directory.Metadata, error) {
	var entries []directory.Entry
	later := 0
	err := f.scan(func(l line) {
		if l.Format > format {
			later = l.Format
			return
		}
		f.upgraded = f.upgraded || l.Format == format
		f.merged = f.merged || l.Merged
		if l.Entry != (directory.Entry{}) {
			entries = append(entries, l.Entry)
		}
	})
	if later != 0 {
		return nil, fmt.Errorf("%s has version %d, this program knows %d", f.path, later, format)
	}
	if err != nil {
		f.size = 0
		f.merged = false
		if !errors.Is(err, fs.ErrNotExist) {
			log.Warn("the file of the cluster's directory (its list of volumes and servers) is damaged; the other servers will refill it", "path", f.path, "err", err)
		}
	}
	metadata, _ := new(directory.Metadata).Merge(entries...)
	return metadata, nil
}

// scan passes every intact line to each, and returns an error if any line is damaged.
func (f *file) scan(each func(line)) error {
	text, err := logfile.Read(f.files, f.path, 0, math.MaxInt64)
	f.size = int64(len(text))
	for row := range bytes.Lines(text) {
		f.lines++
		if l, ok := parseLine(row); ok {
			each(l)
		} else if err == nil {
			err = fmt.Errorf("line %d is unreadable", f.lines)
		}
	}
	return err
}

func parseLine(row []byte) (l line, ok bool) {
	text, ok := logfile.XXH3Lines.Parse(row)
	ok = ok && json.Unmarshal(text, &l) == nil
	if ok && l == (line{}) {
		ok = l.Entry.UnmarshalJSON(text) == nil && l.Entry.Check() == nil
	}
	return l, ok
}

func appendLine(b []byte, l line) []byte {
	var content any = l
	if l.Entry != (directory.Entry{}) {
		content = l.Entry
	}
	return logfile.XXH3Lines.Append(b, datadir.CompactJSON(content))
}

// write makes t durable. Only the entries with the given keys have changed since the last call.
func (f *file) write(t *directory.Metadata, keys map[directory.Key]bool, merged, upgraded bool) (err error) {
	if t.Len() == 0 {
		return nil
	}
	var b []byte
	var entries []directory.Entry
	whole := f.size == 0 || upgraded != f.upgraded || f.lines > 2*t.Len()+outdatedMin
	if whole {
		f.size = 0
		f.lines = 0
		f.merged = false
		f.upgraded = upgraded
		first := line{Format: formatBeforeGate}
		if upgraded {
			first.Format = format
		}
		b = appendLine(b, first)
		entries = slices.Collect(t.All())
	} else {
		entries = entriesOf(t, keys)
	}
	for _, e := range entries {
		b = appendLine(b, line{Entry: e})
	}
	if merged && !f.merged {
		b = appendLine(b, line{Merged: true})
	}
	if whole {
		err = atomicfile.Write(f.files, f.path, b)
	} else if len(b) > 0 {
		err = logfile.Append(f.files, f.path, f.size, b)
	}
	f.size += int64(len(b))
	f.lines += len(entries)
	f.merged = merged
	if err != nil {
		f.size = 0 // rewrite the whole file next time: after a failed fsync, a later fsync may succeed without writing these pages
	}
	return err
}

// save writes the changes to the file. Those that arrive during one write share the next.
func (d *Directory) save(context.Context) error {
	d.mu.Lock()
	metadata := d.Metadata()
	merged := d.Merged()
	keys := d.unwritten
	flushed := d.flushed
	d.unwritten = map[directory.Key]bool{}
	d.flushed = nil
	d.mu.Unlock()
	err := d.file.write(metadata, keys, merged, d.Upgraded())
	for _, done := range flushed {
		done <- err
	}
	return err
}
