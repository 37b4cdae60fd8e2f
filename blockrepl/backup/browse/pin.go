package browse

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/journal/record"
)

// pin identifies one state of one archived volume. Its text is UUID~NUMBER~SUM or UUID~NUMBER~SNAPSHOT, followed by
// ~TIME if the bucket is read as of an earlier time.
//
// The record's sequence number alone would not do, because a volume that has abandoned records uses their numbers
// again. A snapshot is pinned by its name instead of the checksum SUM, because the archive may lack the snapshot's
// records.
type pin struct {
	volume   record.VolumeID
	at       record.Pos // at.Sum is zero for a snapshot
	snapshot string
	asOf     int64 // the time as of which the bucket is read, in Unix nanoseconds; 0 is the present
}

// pinSeparator occurs in no time and in no snapshot's name, and a URL needs no escape for it.
const pinSeparator = "~"

func (p pin) String() string {
	last := cmp.Or(p.snapshot, strconv.FormatUint(p.at.Sum, 10)) // unambiguous, because no snapshot's name begins with a digit
	fields := []string{p.volume.String(), strconv.FormatUint(uint64(p.at.Seq), 10), last}
	if p.asOf != 0 {
		fields = append(fields, strconv.FormatInt(p.asOf, 10))
	}
	return strings.Join(fields, pinSeparator)
}

// asOfTime returns the time as of which the bucket is read, or zero for the present.
func (p pin) asOfTime() time.Time {
	if p.asOf == 0 {
		return time.Time{}
	}
	return time.Unix(0, p.asOf)
}

// moment returns the snapshot name or record number with which a restore of p.volume selects the pinned state.
func (p pin) moment() string {
	if p.snapshot != "" || p.at.Seq == 0 { // only a volume that was never written has number 0
		return p.snapshot
	}
	return strconv.FormatUint(uint64(p.at.Seq), 10)
}

func isPin(at string) bool { return strings.Contains(at, pinSeparator) }

func parsePin(at string) (p pin, _ error) {
	bad := fmt.Errorf("%q: want the name that a server has given to an open backup, UUID~NUMBER~SUM", at)
	fields := strings.Split(at, pinSeparator)
	if len(fields) == 4 {
		p.asOf, _ = strconv.ParseInt(fields[3], 10, 64) // a bad number leaves 0, which is refused below
	}
	if len(fields) != 3 && p.asOf <= 0 {
		return p, bad
	}
	noID := p.volume.UnmarshalText([]byte(fields[0]))
	number, noNumber := strconv.ParseUint(fields[1], 10, 64)
	sum, noSum := strconv.ParseUint(fields[2], 10, 64)
	if client.ValidSnapshot(fields[2]) {
		p.snapshot = fields[2]
		noSum = nil
	}
	if cmp.Or(noID, noNumber, noSum) != nil {
		return pin{}, bad
	}
	p.at = record.Pos{Seq: record.Seq(number), Sum: sum}
	return p, nil
}
