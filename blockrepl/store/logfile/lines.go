package logfile

import (
	"bytes"
	"fmt"
	"hash/crc32"
	"strconv"

	"github.com/zeebo/xxh3"
)

// Lines is a form of lines: the checksum of a text in hexadecimal, a space, the text, and a line break.
type Lines struct {
	digits int
	sum    func(text []byte) uint64
}

// CRCLines have a CRC-32C, and XXH3Lines an XXH3-64.
var (
	CRCLines  = Lines{8, func(text []byte) uint64 { return uint64(crc32.Checksum(text, castagnoli)) }}
	XXH3Lines = Lines{16, xxh3.Hash}
)

// Append appends the line of a text, which must have no line break, to b.
func (l Lines) Append(b, text []byte) []byte {
	return fmt.Appendf(b, "%0*x %s\n", l.digits, l.sum(text), text)
}

// Parse returns the text within a line, and false if the line is damaged or lacks its line break.
func (l Lines) Parse(line []byte) (text []byte, ok bool) {
	line, whole := bytes.CutSuffix(line, []byte("\n"))
	digits, text, _ := bytes.Cut(line, []byte(" "))
	sum, err := strconv.ParseUint(string(digits), 16, 64)
	return text, whole && err == nil && sum == l.sum(text)
}
