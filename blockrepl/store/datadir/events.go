package datadir

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/blockrepl/blockrepl/blockrepl/store/logfile"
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

// EventFile writes DATA/events and rotates it to DATA/events.old. Its methods block on the disk and are not
// safe for concurrent use.
type EventFile struct {
	Rotations int // since the file was opened; the second one after a line was written deletes that line

	path  string
	files Files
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
		if text, ok := logfile.CRCLines.Parse(line); ok {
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
		line := logfile.CRCLines.Append(nil, line)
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
	if err := f.files.Rename(f.path, f.old()); err != nil && !errors.Is(err, fs.ErrNotExist) {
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
	if f.end == 0 {
		b = append([]byte(eventsHeader), b...)
	}
	err := logfile.Append(f.files, f.path, f.end, b)
	if err == nil {
		f.end += int64(len(b))
	} else if errors.Is(err, fs.ErrNotExist) { // somebody has deleted the file, so the next attempt creates it
		f.end = 0
	}
	return err
}
