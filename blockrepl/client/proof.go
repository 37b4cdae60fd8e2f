package client

import (
	"slices"
	"time"
)

// Proof says when a backup or a standby was last proven equal to its volume, and which differences were found. The
// methods accept a nil Proof.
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
