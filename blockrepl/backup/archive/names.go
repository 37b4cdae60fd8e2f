package archive

import (
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Sum names a chunk by its content.
type Sum [32]byte

// counterAt is the offset of the bytes in which the names of one content differ.
const counterAt = 28

// next returns the name that the content gets if s is retired.
func (s Sum) next() Sum {
	binary.BigEndian.PutUint32(s[counterAt:], binary.BigEndian.Uint32(s[counterAt:])+1)
	return s
}

func (s Sum) String() string { return hex.EncodeToString(s[:]) }

// MarshalText implements encoding.TextMarshaler.
func (s Sum) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (s *Sum) UnmarshalText(text []byte) error {
	sum, ok := ParseSum(string(text))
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

// ObjectName returns the segment's name within its directory.
func (p LogSegment) ObjectName() string {
	return posName(p.To) + "-" + posName(p.From) + "-" + Hex16(uint64(p.Time))
}

// ParseSegment is the inverse of LogSegment.ObjectName.
func ParseSegment(name string) (p LogSegment, ok bool) {
	n, ok := ParseHex(name, 5)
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

// ObjectName returns the base's name within its directory.
func (b BaseName) ObjectName() string {
	return posName(b.At) + "-" + posName(b.From) + "-" + Hex16(uint64(b.Time))
}

// ParseBase is the inverse of BaseName.ObjectName.
func ParseBase(name string) (b BaseName, ok bool) {
	n, ok := ParseHex(name, 5)
	if !ok {
		return b, false
	}
	b = BaseName{At: record.Pos{Seq: record.Seq(n[0]), Sum: n[1]}, From: record.Pos{Seq: record.Seq(n[2]), Sum: n[3]}, Time: int64(n[4])}
	return b, b.From.Seq <= b.At.Seq
}

// Hex16 formats a number as it stands in the names of objects.
func Hex16(n uint64) string { return fmt.Sprintf("%016x", n) }

func posName(p record.Pos) string { return Hex16(uint64(p.Seq)) + "-" + Hex16(p.Sum) }

// ParseHex parses count dash-separated numbers. It returns false for any other name, such as that of a stray
// file.
func ParseHex(name string, count int) (list []uint64, ok bool) {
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

// ParseSum parses the name of a chunk within its directory.
func ParseSum(name string) (s Sum, ok bool) {
	b, err := hex.DecodeString(name)
	if err != nil || len(b) != len(s) {
		return s, false
	}
	return Sum(b), true
}

// SnapshotNumber returns the record number of the snapshot whose own base has the name b.
func (b BaseName) SnapshotNumber() record.Seq { return record.Seq(b.At.Sum) }

// BaseName returns the name of the snapshot's own base, which is stored among the volume's other bases. The name has
// the highest possible record number and time, which no other base can have.
func (s Snapshot) BaseName() BaseName {
	return BaseName{At: record.Pos{Seq: math.MaxUint64, Sum: uint64(s.Number)}, From: record.Pos{Seq: math.MaxUint64 - 1, Sum: uint64(s.Time.UnixNano())}, Time: math.MaxInt64}
}

// OfSnapshot reports whether b is the base of a named snapshot.
func (b BaseName) OfSnapshot() bool { return b.At.Seq == math.MaxUint64 }
