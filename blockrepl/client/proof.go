package client

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// Proof says when a backup or a standby was last proven equal to its volume, and which differences were found. The
// methods accept a nil Proof, which servers before release 0.6.0 report.
type Proof struct {
	// Time is when a comparison last found no difference, or zero. Number is the volume's sequence number that it compared.
	Time   time.Time `json:"time,omitzero"`
	Number uint64    `json:"number"`
	// UncheckedBytes counts the blocks that this comparison left out: damaged ones, and some of those that were
	// overwritten in part after the last base (full backup).
	UncheckedBytes int64 `json:"unchecked_bytes,omitempty"`
	// Differences lists what comparisons have found, oldest first.
	Differences []Difference `json:"differences,omitempty"`
	// SourceMended is set only for a standby. It is the Mended of the last repair of the source's backup that the
	// comparison has covered.
	SourceMended time.Time `json:"source_mended,omitzero"`
	// Failure is why the reporting server could not finish its last comparison, or "".
	Failure string `json:"failure,omitempty"`
	// Overdue is set if equality has not been proven for more than a day.
	Overdue bool `json:"overdue,omitempty"`
}

// Difference describes the moments at which a backup or a standby differed from its volume.
type Difference struct {
	Found  time.Time `json:"found"`           // when a comparison found the difference
	Mended time.Time `json:"mended,omitzero"` // zero until a comparison has confirmed the repair
	Bytes  int64     `json:"bytes"`           // the size of the ranges of 4 MiB in which at least one block differed
	// Snapshot is set if only the backup or the copy of this snapshot differed. Once that is mended, no moment is wrong.
	Snapshot string `json:"snapshot,omitempty"`
	// Lost is set if that snapshot is lost, so that its backup cannot be mended.
	Lost bool `json:"lost,omitempty"`
	// Number is the sequence number that was compared, and so is known to have been wrong.
	Number uint64 `json:"number"`
	// The numbers from First up to, but not including, RightFrom may be wrong too, and a repair does not change them.
	// RightFrom is 0 until the difference is mended. Since is the time of the last proof before First, or zero.
	First     uint64    `json:"first"`
	RightFrom uint64    `json:"right_from,omitempty"`
	Since     time.Time `json:"since,omitzero"`
}

// IsOpen reports whether the difference has yet to be mended.
func (d Difference) IsOpen() bool { return d.Mended.IsZero() }

// String describes the difference. The text follows a subject, such as "the backup".
func (d Difference) String() string {
	what := "its volume"
	if d.Snapshot != "" {
		what = "snapshot " + d.Snapshot
	}
	found := fmt.Sprintf("from %s at number %d, within %d MiB", what, d.Number, d.Bytes>>20)
	text := fmt.Sprintf("differed %s, and was mended at %s", found, FormatTime(d.Mended))
	if d.Lost {
		text = fmt.Sprintf("differs %s, and cannot be mended, because the snapshot is lost; restore what you need of it, and then remove the snapshot", found)
	} else if d.IsOpen() {
		text = fmt.Sprintf("differs %s, and is being mended", found)
	}
	since := ""
	if !d.Since.IsZero() {
		since = ", after " + FormatTime(d.Since) + ","
	}
	switch {
	case d.Snapshot != "":
	case d.IsOpen():
		text += fmt.Sprintf("; the moments from number %d on%s may be wrong", d.First, since)
	case d.First < d.RightFrom:
		text += fmt.Sprintf("; the moments from number %d to %d%s may be wrong", d.First, d.RightFrom-1, since)
	}
	return text
}

// Differs reports whether the newest state is known to be wrong.
func (p *Proof) Differs() bool {
	return p != nil && slices.ContainsFunc(p.Differences, func(d Difference) bool { return d.IsOpen() && d.Snapshot == "" })
}

// Unmended reports whether the newest state or a snapshot is known to be wrong.
func (p *Proof) Unmended() bool {
	return p != nil && slices.ContainsFunc(p.Differences, Difference.IsOpen)
}

// isBeingMended reports whether waiting can end a difference.
func (p *Proof) isBeingMended() bool {
	return p != nil && slices.ContainsFunc(p.Differences, func(d Difference) bool { return d.IsOpen() && !d.Lost })
}

// Trouble returns why subject, such as "the backup", needs attention, or "".
func (p *Proof) Trouble(subject string) string {
	switch {
	case p.Unmended():
		return subject + " " + p.Differences[slices.IndexFunc(p.Differences, Difference.IsOpen)].String()
	case p != nil && p.Overdue:
		return subject + " has not been proven equal to its volume for more than a day: " + cmp.Or(p.Failure, "no comparison has ended; see `blockrepl jobs`")
	}
	return ""
}
