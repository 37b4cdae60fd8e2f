// Package saved defines the persistent state of a replica. The state machine shares these types with the code
// that stores and loads them.
package saved

import (
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Start is the state loaded at startup. The zero value describes a server that never had the volume.
type Start struct {
	Hard      Hard
	First     record.Seq // the oldest record that the journal keeps; Last.Seq+1 if it keeps none
	Last      record.Pos // the journal's end
	ClientMap writers.ClientMap
	Memory    []wire.Memory
	// Marks are the journal's records above ClientMap.AsOf that do not change the image, in ascending order. The client
	// map takes every other record for a write.
	Marks []*record.Record
	// Missed lists the unreadable records above ClientMap.AsOf, in ascending order. Their effect on the client map is
	// reported when they are applied.
	Missed []record.Seq
	// Sums are the header checksums of the last records, and end with Last.Sum. They cover at least the records above
	// Hard.Checkpoint that the journal still keeps.
	Sums []uint64
	// DistrustReason is the evidence from this server's high-water file that its journal once held more, or "".
	DistrustReason string
	// ImageMismatch explains why the image does not belong to the journal, or is "". It is not persisted and the
	// samples stay unchanged, so the next start accepts the correct image if it is back.
	ImageMismatch string
	// Bytes is the total size of records First..Last.
	Bytes int64
	// Free is the number of bytes available for journal and image.
	Free int64
	// Image is the share of Free that the image may take.
	Image wire.ImageSpace
}

// Store is one atomic journal batch. The journal first truncates to Cut, then performs Reset, then appends Records, and
// writes those of the other fields that are not nil.
type Store struct {
	ID        uint64 // each batch has the previous batch's ID plus one
	Cut       *record.Pos
	Reset     *record.Pos // drop all records and restart the journal after this position
	Records   []*record.Record
	Hard      *Hard
	ClientMap *writers.ClientMap
	// Memory is the complete list of the peers' remembered positions. It is set only if the list has changed enough to
	// be written.
	Memory []wire.Memory
	// Accepts is set if the operator has declared a distrusted image to be the volume, whatever it holds.
	Accepts bool
}

// Hard is the small durable state of a volume on a server, always written whole.
//
// Invariant: Following <= State.Epoch <= Promised.
type Hard struct {
	State    wire.State   // holds the newest accepted roster
	Promised record.Epoch // this server rejects all older epochs
	// Following is the epoch of the journal's tail.
	// Invariant: Following <= State.Epoch <= Promised.
	Following record.Epoch
	// Epochs lists where each epoch of the journal began.
	// Invariant: the epochs ascend.
	Epochs []wire.EpochStart `json:"History"`
	// Life is a random value drawn when this server finds that it lost acknowledged records or promises. It
	// changes the server's Incarnation.
	Life uint64 `json:",omitempty"`
	// Checkpoint is the record number through which the image is fsynced. Invariant: Checkpoint <= applied <=
	// committed.
	Checkpoint record.Seq
	Resync     *Resync
	// Match is the last record that this server had in common with the master when it joined. The journal reached at
	// least that far.
	Match record.Seq
	// Vow is the epoch in which this server stopped gracefully, or zero. That epoch's master may serve reads
	// without this server's lease (Leaving.Vow).
	// Invariant: Vow <= Promised.
	Vow record.Epoch
	// Lease bounds the length of any unexpired lease that this server has granted; 0: none. After a restart
	// it waits this long before a promotion.
	Lease time.Duration `json:",omitempty"`
	// Image holds checksums of some image blocks as of Checkpoint. Package volume compares them at startup to detect a
	// swapped image.
	Image []Sample
	// DistrustReason explains why this server is distrusted, or is "". It is persisted so that a second restart does
	// not hide the loss.
	DistrustReason string `json:"Forgot"`
	// KeptOut lists the responsive servers that the operator excluded, from the newest members record, so
	// that the next master does not readmit them at once.
	KeptOut []record.ServerID `json:"Held,omitempty"` // the JSON key is the field's older name
}

// Sample is the checksum of one image block. Package volume computes and compares the samples.
type Sample struct {
	Off, Len int64 // bytes
	Sum      uint64
	// Stamp identifies the state of the image's checksums. Only the first sample has it.
	Stamp uint64 `json:",omitempty"`
}

// Resync is the saved progress of a resync. The image is inconsistent until all records through Target are applied.
type Resync struct {
	Base   record.Seq // S0: the journal restarts after this record; 0 if the resync has not begun
	Target record.Seq // S1: the record that makes the image consistent; 0 until the last extent was read
	Offset int64      // the image is copied and fsynced below this byte offset
	// High is the highest number applied at the master when any extent so far was read.
	// Invariant: Base <= High, and Target is 0 or High.
	High record.Seq
	// Known is nil if every block must be compared.
	Known *Known `json:",omitempty"`
}

// Known is the known state of a returning copy: its image differs from the master's only in the blocks that have
// changed after record Seq. A Known is never modified.
type Known struct {
	Seq record.Seq
	// Last is the last record that the old journal shared with the master according to their epochs, or zero.
	Last record.Pos
	// Image holds the image's sample checksums as of record Seq, until the copy is complete.
	Image []Sample `json:",omitempty"`
	// Copied is the byte offset that an earlier attempt at the resync has reached. Most blocks below it are right
	// already.
	Copied int64 `json:",omitempty"`
	// Reopened means that the server was restarted during the copy, and could not check the image's samples then.
	Reopened bool `json:",omitempty"`
}

// After returns a copy of k for the next attempt at a resync, given that the last attempt reached offset. It returns
// nil if k is nil.
func (k *Known) After(offset int64) *Known {
	if k == nil {
		return nil
	}
	next := *k
	next.Copied = max(k.Copied, offset)
	return &next
}

// Clone copies the state, so that the copy may be written while the state changes.
func (h *Hard) Clone() *Hard {
	c := *h
	c.Epochs = slices.Clone(h.Epochs)
	if h.Resync != nil {
		m := *h.Resync
		c.Resync = &m
	}
	return &c
}

// Incarnation returns the server's incarnation for this volume: the data directory's incarnation i, mixed with Life.
func (h *Hard) Incarnation(i record.Incarnation) record.Incarnation {
	for k := range 8 {
		i[8+k] ^= byte(h.Life >> (8 * k))
	}
	return i
}

// AwaitsItsData reports whether the volume's only member is distrusted. No resync can follow. The operator either accepts
// this data or puts the right data back, so the data directory must keep its record of the right data.
func (h *Hard) AwaitsItsData() bool { return h.DistrustReason != "" && len(h.State.Members) == 1 }

// Lost returns the evidence in h that the journal of server self once extended beyond last, or the zero
// Reason. The evidence is a higher Match or Checkpoint, or an epoch of self that begins later: its record was
// stored in the same batch as h.
func (h *Hard) Lost(self record.ServerID, last record.Seq) health.Reason {
	if h.Match > last {
		return health.Fact(health.WhyHeldMore, last, h.Match, h.Following)
	}
	if h.Checkpoint > last {
		return health.Fact(health.WhyImageHolds, h.Checkpoint, last)
	}
	if n := len(h.Epochs); n > 0 && h.Following.Server == self && h.Epochs[n-1].Epoch == h.Following && h.Epochs[n-1].First.Seq > last {
		return health.Fact(health.WhyBeginsAfter, h.Following, h.Epochs[n-1].First.Seq, last)
	}
	return health.Reason{}
}

// Restart makes the resync compare every extent again; equal extents are only read. A server restart during
// the copy does this too, because the image may have been swapped, for example by mounting a disk.
func (m *Resync) Restart() {
	m.Offset = 0
	m.High = m.Base
	m.Target = 0
}
