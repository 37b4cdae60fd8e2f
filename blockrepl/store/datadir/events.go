package datadir

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"path/filepath"
	"strconv"
)

// Comes from: package events. Does: appends lines to a file of bounded size, and keeps one rotated file. Goes
// to: the next start.
//
//	blockrepl events 1 LF
//	CRC-32C of the rest, 8 hexadecimal digits  SP  text LF
//	…
//
// The file is human-readable. Damaged or incomplete lines are skipped, since nothing depends on them.

const (
	eventsHeader = "blockrepl events 1\n"
	// eventsMax bounds each of the two files, in bytes.
	eventsMax = smallFileMax - EventLineMax
	// EventLineMax bounds the text of a line, in bytes; a longer one is not written.
	EventLineMax = 4 << 10
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// EventFile writes DATA/events and rotates it to DATA/events.old. Its methods block on the disk and are not
// safe for concurrent use.
type EventFile struct {
	Rotations int // since the file was opened; the second one after a line was written deletes that line

	path  string
	files Files
	file  File  // nil until the next write opens the file
	end   int64 // offset of the next line; 0 means that a new file is created
}

// OpenEventFile opens the files and returns their lines, oldest first. f is usable even if err reports an
// unreadable file.
func OpenEventFile(data string, files Files) (f *EventFile, lines [][]byte, err error) {
	f = &EventFile{path: filepath.Join(data, "events"), files: files}
	for _, path := range []string{f.old(), f.path} {
		text, rerr := readFile(files, path)
		if rerr != nil && !errors.Is(rerr, fs.ErrNotExist) {
			err = errors.Join(err, rerr)
		}
		var good [][]byte
		good, f.end = eventLines(text)
		lines = append(lines, good...)
	}
	return f, lines, err
}

func (f *EventFile) old() string { return f.path + ".old" }

// eventLines returns a file's valid lines and the offset after the last.
func eventLines(text []byte) (lines [][]byte, end int64) {
	rest, ok := bytes.CutPrefix(text, []byte(eventsHeader))
	if !ok {
		return nil, 0 // no file, or a file of another version
	}
	end = int64(len(eventsHeader))
	at := end
	for line := range bytes.Lines(rest) {
		at += int64(len(line))
		sum, text, _ := bytes.Cut(line, []byte(" "))
		text, whole := bytes.CutSuffix(text, []byte("\n"))
		if n, err := strconv.ParseUint(string(sum), 16, 32); whole && err == nil && uint32(n) == crc32.Checksum(text, castagnoli) {
			lines = append(lines, text)
			end = at
		}
	}
	return lines, end
}

// Append durably writes lines. A retry after an error may duplicate some.
func (f *EventFile) Append(lines [][]byte) error {
	var b []byte
	for _, line := range lines {
		if len(line) == 0 || len(line) > EventLineMax || bytes.ContainsRune(line, '\n') {
			continue
		}
		line := fmt.Appendf(nil, "%08x %s\n", crc32.Checksum(line, castagnoli), line)
		if f.end+int64(len(b)+len(line)) > eventsMax {
			if err := f.write(b); err != nil {
				return err
			}
			if err := f.rotate(); err != nil {
				return err
			}
			b = nil
		}
		b = append(b, line...)
	}
	return f.write(b)
}

// rotate renames the file to events.old.
func (f *EventFile) rotate() error {
	if err := f.Close(); err != nil {
		return err
	}
	if err := f.files.Rename(f.path, f.old()); err != nil {
		return fmt.Errorf("rename %s: %w", f.path, err)
	}
	f.end = 0
	f.Rotations++
	return nil
}

func (f *EventFile) write(b []byte) error {
	if len(b) == 0 {
		return nil
	}
	open := f.files.Open
	made := f.end == 0
	if made {
		open = f.files.Create
		b = append([]byte(eventsHeader), b...)
	}
	if f.file == nil {
		file, err := open(f.path)
		if err != nil {
			return fmt.Errorf("open %s: %w", f.path, err)
		}
		f.file = file
	}
	_, err := f.file.WriteAt(b, f.end)
	if err == nil {
		err = f.file.Sync()
	}
	if err == nil && made {
		err = f.files.SyncDir(filepath.Dir(f.path))
	}
	if err != nil {
		return errors.Join(fmt.Errorf("write %s: %w", f.path, err), f.Close()) // the next attempt reopens it
	}
	f.end += int64(len(b))
	return nil
}

// Close closes the file. A later Append reopens it.
func (f *EventFile) Close() error {
	if f.file == nil {
		return nil
	}
	file := f.file
	f.file = nil
	if err := file.Close(); err != nil {
		return fmt.Errorf("close %s: %w", f.path, err)
	}
	return nil
}
