package audit

import (
	"bytes"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/store/logfile"
)

// lane is one of the three series of files.
type lane int

// The lanes, in the order in which they are written. The line that closes a beginning must not reach the disk before
// the command's entry.
const (
	changes lane = iota
	refusals
	beginnings
	laneCount
)

var laneNames = [laneCount]string{"changes", "refusals", "beginnings"}

// stream names a series of lines with ascending numbers: WRITER/KIND. A writer is SERVER/INCARNATION.
type stream string

// leftKind is the kind of the stream with the commands that a lost writer has left unfinished. The kinds of a writer's
// own streams are the first letters of their lanes.
const leftKind = "l"

var validStream = regexp.MustCompile(`^[a-z0-9-]{1,32}/[0-9a-f]{8}/[crbl]$`)

func streamOf(writer string, in lane) stream { return stream(writer + "/" + laneNames[in][:1]) }

func (s stream) server() string { return string(s[:strings.IndexByte(string(s), '/')]) }
func (s stream) writer() string { return string(s[:len(s)-2]) }

func (s stream) lane() lane {
	switch s[len(s)-1] {
	case 'r':
		return refusals
	case 'b':
		return beginnings
	}
	return changes
}

// closing is the entry of a line that closes a beginning.
const closing = "-"

// line is a line of a file. The package comment has its format.
type line struct {
	stream           stream
	number, previous int64
	id               string
	entry            []byte // an Entry as JSON, or closing
}

func (l *line) appendTo(b []byte) []byte {
	text := fmt.Appendf(nil, "%s %d %d %s %s", l.stream, l.number, l.previous, l.id, l.entry)
	return logfile.CRCLines.Append(b, text)
}

// parseLine parses a line with its line break. The entry of the result points into row.
func parseLine(row []byte) (l line, ok bool) {
	text, ok := logfile.CRCLines.Parse(row)
	if !ok {
		return l, false
	}
	fields := bytes.SplitN(text, []byte(" "), 5)
	if len(fields) != 5 || !validStream.Match(fields[0]) {
		return l, false
	}
	l = line{stream: stream(fields[0]), id: string(fields[3]), entry: fields[4]}
	var errNumber, errPrevious error
	l.number, errNumber = strconv.ParseInt(string(fields[1]), 10, 64)
	l.previous, errPrevious = strconv.ParseInt(string(fields[2]), 10, 64)
	return l, errNumber == nil && errPrevious == nil
}

// position holds a number for each stream. A stream that it lacks counts as 0.
type position map[stream]int64

// isAhead reports whether p has a higher number than other for any stream.
func (p position) isAhead(other position) bool {
	for s, number := range p {
		if number > other[s] {
			return true
		}
	}
	return false
}

// advance raises the numbers of p to those of other.
func (p position) advance(other position) {
	for s, number := range other {
		p[s] = max(p[s], number)
	}
}

func (p position) newest() (number int64) {
	for _, n := range p {
		number = max(number, n)
	}
	return number
}

// cursorPrefix begins every cursor, and gives its version.
const cursorPrefix = "1"

// cursor returns p as text: the prefix, and then ,STREAM=NUMBER for each stream, with the number in base 36.
func (p position) cursor() string {
	parts := []string{cursorPrefix}
	for _, s := range slices.Sorted(maps.Keys(p)) {
		parts = append(parts, string(s)+"="+strconv.FormatInt(p[s], 36))
	}
	return strings.Join(parts, ",")
}

// parseCursor is the inverse of position.cursor. "" is the position before all lines.
func parseCursor(text string) (position, error) {
	p := position{}
	if text == "" {
		return p, nil
	}
	parts := strings.Split(text, ",")
	valid := parts[0] == cursorPrefix
	for _, part := range parts[1:] {
		name, digits, _ := strings.Cut(part, "=")
		number, err := strconv.ParseInt(digits, 36, 64)
		valid = valid && err == nil && validStream.MatchString(name)
		p[stream(name)] = number
	}
	if !valid {
		return nil, fmt.Errorf("%w: %.40q; want the field cursor of an earlier answer", ErrCursor, text)
	}
	return p, nil
}
