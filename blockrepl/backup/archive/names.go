package archive

import (
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Sum names a chunk by its content.
type Sum [32]byte

func (s Sum) String() string { return hex.EncodeToString(s[:]) }

// MarshalText implements encoding.TextMarshaler.
func (s Sum) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (s *Sum) UnmarshalText(text []byte) error {
	sum, ok := parseSum(string(text))
	if !ok {
		return fmt.Errorf("%.80q is no sum", text)
	}
	*s = sum
	return nil
}

// LogSegment identifies an object that holds the records (From, To].
type LogSegment struct {
	From, To record.Pos
	Time     int64 // the time of the last record, in Unix nanoseconds
}

func (p LogSegment) name() string {
	return posName(p.To) + "-" + posName(p.From) + "-" + hex16(uint64(p.Time))
}

func parseSegment(name string) (p LogSegment, ok bool) {
	n, ok := parseHex(name, 5)
	if !ok {
		return p, false
	}
	p = LogSegment{To: record.Pos{Seq: record.Seq(n[0]), Sum: n[1]}, From: record.Pos{Seq: record.Seq(n[2]), Sum: n[3]}, Time: int64(n[4])}
	return p, p.From.Seq < p.To.Seq
}

// BaseName identifies a base (full backup). Replaying the records after From on the base yields the volume at any
// record number from At on.
type BaseName struct {
	At, From record.Pos
	Time     int64 // the time of record At, in Unix nanoseconds
}

func (b BaseName) name() string {
	return posName(b.At) + "-" + posName(b.From) + "-" + hex16(uint64(b.Time))
}

func parseBase(name string) (b BaseName, ok bool) {
	n, ok := parseHex(name, 5)
	if !ok {
		return b, false
	}
	b = BaseName{At: record.Pos{Seq: record.Seq(n[0]), Sum: n[1]}, From: record.Pos{Seq: record.Seq(n[2]), Sum: n[3]}, Time: int64(n[4])}
	return b, b.From.Seq <= b.At.Seq
}

func hex16(n uint64) string { return fmt.Sprintf("%016x", n) }

func posName(p record.Pos) string { return hex16(uint64(p.Seq)) + "-" + hex16(p.Sum) }

// parseHex parses count dash-separated numbers. It returns false for any other name, such as that of a stray
// file.
func parseHex(name string, count int) (list []uint64, ok bool) {
	words := strings.Split(name, "-")
	if len(words) != count {
		return nil, false
	}
	for _, w := range words {
		n, err := strconv.ParseUint(w, 16, 64)
		if err != nil || len(w) != 16 {
			return nil, false
		}
		list = append(list, n)
	}
	return list, true
}

func parseSum(name string) (s Sum, ok bool) {
	b, err := hex.DecodeString(name)
	if err != nil || len(b) != len(s) {
		return s, false
	}
	return Sum(b), true
}
