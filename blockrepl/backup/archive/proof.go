package archive

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: restore/compare.go. Does: keeps in the manifest when the archive last equalled the volume, and which moments may be
// wrong (rule E4). Goes to: the status, restores, and standbys, which compare themselves only with a proven base.

// differencesMax bounds the differences that a proof lists. Beyond it, the oldest are merged or dropped.
const differencesMax = 16

// Proof is the outcome of the comparisons of a volume with its archive. A copy shares its lists, so they are replaced
// and never changed in place.
type Proof struct {
	client.Proof
	// Serial grows with each change that is worth a new manifest.
	Serial int64 `json:"serial,string"`
	// Base names the base of the last comparison, whatever its result.
	Base string `json:"base,omitempty"`
	// Replaced is set if another base has been stored under that name since, as after damage to an idle volume's base.
	Replaced bool `json:"replaced,omitempty"`
	// Sum is the header checksum of the record Number, and Digest the total of the volume's digests after that record.
	Sum    uint64 `json:"sum,string"`
	Digest uint64 `json:"digest,string"`
	// Earliest is the lowest number that was ever proven.
	Earliest record.Seq `json:"earliest,omitempty"`
	// Unjudged is the newest break whose earlier bases could not be compared with the repaired volume, or 0.
	Unjudged record.Seq `json:"unjudged,omitempty"`
	// Snapshots lists the times of the snapshots whose own bases are proven, in Unix nanoseconds.
	Snapshots []int64 `json:"snapshots,omitempty"`
}

// BaseName returns the base of the last comparison, or false if there was none.
func (p *Proof) BaseName() (BaseName, bool) { return ParseBase(p.Base) }

// IsOf reports whether the last comparison began from this base.
func (p *Proof) IsOf(base BaseName) bool { return p.Base == base.ObjectName() && !p.Replaced }

// BeginsBy reports whether the state after the record seq, or an earlier state, is known to have been proven.
func (p *Proof) BeginsBy(seq record.Seq) bool { return p.Earliest != 0 && p.Earliest <= seq }

// Matches reports whether the archive was proven to have this digest at this position.
func (p *Proof) Matches(at record.Pos, digest uint64) bool {
	return !p.Differs() && at == record.Pos{Seq: record.Seq(p.Number), Sum: p.Sum} && digest == p.Digest
}

// HasSnapshot reports whether the snapshot's own base is proven.
func (p *Proof) HasSnapshot(s Snapshot) bool { return slices.Contains(p.Snapshots, s.Time.UnixNano()) }

// NoteVolume enters the result of comparing the volume at a position with a base and the records after it. Only another
// base ends a difference, because restores tell the wrong moments by their bases.
func (p *Proof) NoteVolume(base BaseName, at record.Pos, c *Comparison, now time.Time) {
	switch {
	case len(c.Differing) > 0:
		d := NewDifference(&p.Proof, at.Seq, c, now)
		if !p.IsOf(base) {
			d.First = min(d.First, uint64(base.At.Seq))
		}
		p.Differences = WithDifference(p.Differences, d)
	case !p.Differs() || !p.IsOf(base):
		p.Differences = WithRepair(p.Differences, "", base.At.Seq, now)
		p.Time = now
		p.Number = uint64(at.Seq)
		p.Sum = at.Sum
		p.Digest = c.Digests.Total()
		p.UncheckedBytes = c.UncheckedBytes
		p.Earliest = min(cmp.Or(p.Earliest, at.Seq), at.Seq) // the volume may have gone back
	}
	p.Base = base.ObjectName()
	p.Replaced = false
}

// NewDifference describes what a comparison at the record seq has found. last is the proof before that comparison.
func NewDifference(last *client.Proof, seq record.Seq, c *Comparison, now time.Time) client.Difference {
	return client.Difference{Found: now, Bytes: int64(len(c.Differing)) * sums.RangeBytes, Number: uint64(seq), First: min(last.Number+1, uint64(seq)), Since: last.Time}
}

// SnapshotDifference describes what the comparison of a snapshot has found.
func SnapshotDifference(s Snapshot, c *Comparison, now time.Time) client.Difference {
	d := NewDifference(&client.Proof{Number: uint64(s.Number)}, s.Number, c, now)
	d.Snapshot = s.Name
	return d
}

// WithDifference returns list with d added. If list has an open difference of the same subject, d can only widen that one.
func WithDifference(list []client.Difference, d client.Difference) []client.Difference {
	list = slices.Clone(list)
	if i := slices.IndexFunc(list, func(old client.Difference) bool { return old.IsOpen() && old.Snapshot == d.Snapshot }); i >= 0 {
		if d.First < list[i].First {
			list[i].First = d.First
			list[i].Since = d.Since
		}
		return list
	}
	list = append(list, d)
	if len(list) <= differencesMax {
		return list
	}
	for i, old := range list {
		next := slices.IndexFunc(list[i+1:], func(d client.Difference) bool { return d.Snapshot == "" })
		switch {
		case old.IsOpen():
		case old.Snapshot != "":
			return slices.Delete(list, i, i+1)
		case next >= 0: // merge the two, so that no wrong moment is forgotten
			later := &list[i+1+next]
			later.First = min(later.First, old.First)
			later.Since = old.Since
			return slices.Delete(list, i, i+1)
		}
	}
	return list
}

// WithRepair returns list with the open difference of a snapshot ended, or that of the volume if snapshot is "".
func WithRepair(list []client.Difference, snapshot string, rightFrom record.Seq, now time.Time) []client.Difference {
	list = slices.Clone(list)
	for i, d := range list {
		if d.IsOpen() && d.Snapshot == snapshot {
			list[i].Mended = now
			list[i].RightFrom = uint64(rightFrom)
		}
	}
	return list
}

// WithoutExpired returns list without the differences of snapshots that are gone, and without those of the volume that
// were mended before oldest.
func WithoutExpired(list []client.Difference, snapshots []Snapshot, oldest time.Time) []client.Difference {
	return slices.DeleteFunc(slices.Clone(list), func(d client.Difference) bool {
		if d.Snapshot == "" {
			return !d.IsOpen() && d.Mended.Before(oldest)
		}
		return !slices.ContainsFunc(snapshots, func(s Snapshot) bool { return uint64(s.Number) == d.Number })
	})
}

// Doubt returns the difference because of which the state after the record seq may be wrong, if that state is restored
// from a base at the record base. It returns nil if there is none.
func Doubt(list []client.Difference, base, seq record.Seq) *client.Difference {
	for _, d := range list {
		if d.Snapshot == "" && d.First <= uint64(seq) && (d.IsOpen() || uint64(base) < d.RightFrom) {
			return &d
		}
	}
	return nil
}

// UnjudgedBreak returns the newest break whose earlier bases have not been compared with the repaired volume, or 0.
func (h *Manifest) UnjudgedBreak() record.Seq {
	if compared, _ := h.Proof.BaseName(); compared.From.Seq < h.Break {
		return h.Break
	}
	return min(h.Proof.Unjudged, h.Break) // the volume may have gone back to before Unjudged
}

// ErrUnproven means that a standby has nothing to compare itself with.
var ErrUnproven = errors.New("the source's servers have yet to prove their newest base (full backup)")

// Proof returns the newest proof that this server knows. Proof, AdoptProof and ChangeProof are safe for concurrent use.
func (u *Uploader) Proof() *Proof {
	u.mu.Lock()
	defer u.mu.Unlock()
	return new(u.proof)
}

// HasProven reports whether the last comparison has found no difference in base, or in a later base of this server's
// history. It is safe for concurrent use.
func (u *Uploader) HasProven(base BaseName) bool {
	p := u.Proof()
	compared, ok := p.BaseName()
	return !p.Differs() && !p.Replaced && (p.IsOf(base) || ok && compared.IsAfter(base) && !u.disowns(compared.At))
}

// IsAfter reports whether b is the base of a later record than other, or a later base of the same record.
func (b BaseName) IsAfter(other BaseName) bool {
	return cmp.Or(cmp.Compare(b.At.Seq, other.At.Seq), cmp.Compare(b.Time, other.Time), cmp.Compare(b.From.Seq, other.From.Seq)) > 0
}

// withdrawProof makes a comparison due if a new base has the name of the proven one, and reports whether it has.
func (u *Uploader) withdrawProof(base BaseName) bool {
	if p := u.Proof(); !p.IsOf(base) || p.Differs() {
		return false
	}
	u.ChangeProof(u.About().Written, func(p *Proof) { p.Replaced = true })
	return true
}

// AdoptProof replaces the proof by p, if p is newer.
func (u *Uploader) AdoptProof(p *Proof) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if p != nil && cmp.Or(cmp.Compare(p.Serial, u.proof.Serial), p.Time.Compare(u.proof.Time)) > 0 {
		u.proof = *p
	}
}

// ChangeProof changes the proof. The next Send stores it.
func (u *Uploader) ChangeProof(now time.Time, change func(*Proof)) {
	u.mu.Lock()
	defer u.mu.Unlock()
	change(&u.proof)
	u.proof.Serial = max(u.proof.Serial+1, now.UnixNano())
}

// Forgets is Manifest.Forgets of the stored manifest. It and OwesProof are safe for concurrent use.
func (u *Uploader) Forgets(seq record.Seq) bool { return u.lastStored.Load().Forgets(seq) }

// OwesProof reports whether the stored manifest was rebuilt, and lacks a proof without which restores refuse a state.
func (u *Uploader) OwesProof() bool {
	h, p := u.lastStored.Load(), u.Proof()
	return h != nil && h.Rebuilt != 0 && (h.Proof.Earliest != p.Earliest || !slices.Equal(h.Proof.Snapshots, p.Snapshots))
}

// HasUnstoredVerdicts reports whether the stored manifest lacks a difference, the repair of one, or an owed proof.
func (u *Uploader) HasUnstoredVerdicts() bool {
	p := u.Proof()
	if u.stored == nil {
		return len(p.Differences) > 0
	}
	isNew := func(d client.Difference) bool {
		return !slices.ContainsFunc(u.stored.Proof.Differences, func(old client.Difference) bool {
			return old.Snapshot == d.Snapshot && old.First == d.First && old.Found.Equal(d.Found) && old.Mended.Equal(d.Mended)
		})
	}
	return u.stored.Proof.Serial < p.Serial && (slices.ContainsFunc(p.Differences, isNew) || u.OwesProof())
}

// Mending tells a new base what a comparison has found wrong in the last one.
type Mending struct {
	Base   BaseName // zero for a snapshot
	Ranges []int64  // as in Comparison.Differing
	// Anew makes the base inherit nothing, because an earlier repair has not helped.
	Anew bool
}

// distrust returns p with the wrong ranges added to the changed blocks, or nil. m and p may be nil.
func (m *Mending) distrust(p *parent) *parent {
	if m == nil || p == nil {
		return p
	}
	if m.Anew {
		return nil
	}
	for _, i := range m.Ranges {
		p.changed.Add(RangeExtent(i, record.MaxSize))
	}
	return p
}

// nameAfter returns name, with a time that sorts it after the other bases of the same record. A base that mends an idle
// volume so gets a name of its own, one nanosecond later, and every release prefers it. m may be nil.
func (m *Mending) nameAfter(name BaseName, others []BaseName) BaseName {
	for _, b := range others {
		if b.At == name.At {
			name.Time = max(name.Time, b.Time)
		}
	}
	if m != nil && m.Base.At == name.At {
		name.Time = max(name.Time, m.Base.Time+1)
	}
	return name
}

// Comparison is the result of Plan.Compare.
type Comparison struct {
	// Digests describes what the archive holds.
	Digests sums.Digests
	// Differing lists the ranges that differ, as keys of Digests, in ascending order.
	Differing      []int64
	UncheckedBytes int64
}

// RangeExtent returns the bytes of the range with that key in sums.Digests, in a volume of size bytes. It may be empty.
func RangeExtent(i, size int64) record.Extent {
	return record.Extent{Lo: min(i*sums.RangeBytes, size), Hi: min((i+1)*sums.RangeBytes, size)}
}
