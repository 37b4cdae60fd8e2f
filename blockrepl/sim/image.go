package sim

import (
	"encoding/binary"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// image models a volume's backing file. val is the page cache, and durable the fsynced content. since has the values
// that each sector has had since the last fsync, any of which may survive a power cut.
type image struct {
	size    int // in sectors
	val     [sectorsMax]uint64
	durable [sectorsMax]uint64
	since   [sectorsMax][]uint64
	disk    uint64     // identifies the disk
	seq     record.Seq // the last record applied
	sum     uint64     // the header checksum of the last record applied
	clean   uint64     // bitmap of sectors whose writeback failed, so val will never become durable
	bad     uint64     // bitmap of sectors that are unreadable until rewritten

	// While an fsync is running, snap is the content that it will make durable, and snapped counts the values of since
	// that it covers.
	snap    [sectorsMax]uint64
	snapped [sectorsMax]int
}

func (m *image) init(sectors int) { *m = image{size: sectors} }

func (m *image) set(i int, v uint64) {
	m.bad &^= 1 << i
	if m.val[i] == v && m.clean>>i&1 == 0 {
		return
	}
	m.clean &^= 1 << i
	m.val[i] = v
	m.since[i] = append(m.since[i], v)
}

// value returns the value that rec writes to the k-th sector of its extent.
func value(rec *record.Record, k int) uint64 {
	if rec.Kind != record.KindWrite {
		return 0
	}
	return binary.LittleEndian.Uint64(rec.Raw[record.HeaderSize+k*sectorBytes:])
}

// apply writes a record to the image. If part is not negative, it writes only that many sectors, like a torn write.
func (m *image) apply(rec *record.Record, part int) {
	if rec.Kind == record.KindResize {
		m.size = int(rec.Length / sectorBytes)
		return
	}
	if !rec.Kind.ChangesImage() {
		return
	}
	lo := int(rec.Offset / sectorBytes)
	k := int(rec.Length / sectorBytes)
	if part >= 0 {
		k = min(k, part)
	}
	for i := range k {
		m.set(lo+i, value(rec, i))
	}
}

func (m *image) beginSync() {
	m.snap = m.val
	for i := range m.since {
		if m.clean>>i&1 != 0 {
			m.snap[i] = m.durable[i]
		}
		m.snapped[i] = len(m.since[i])
	}
}

func (m *image) endSync() {
	m.durable = m.snap
	for i := range m.since {
		m.since[i] = append(m.since[i][:0], m.since[i][m.snapped[i]:]...)
	}
}

// powerCut leaves in each sector its durable value or one written since.
func (m *image) powerCut(r *rand.Rand) {
	m.clean = 0
	for i := range m.val {
		v := m.durable[i]
		if k := len(m.since[i]); k > 0 {
			if j := r.IntN(k + 1); j < k {
				v = m.since[i][j]
			}
		}
		m.val[i] = v
		m.durable[i] = v
		m.since[i] = m.since[i][:0]
	}
}

// applier models the goroutine that applies committed records to the image, a few at a time.
type applier struct {
	target, applied record.Seq
	busy            bool
	from, to        record.Seq   // the sequence numbers of the batch being applied
	early           bool         // the batch is already in the image, but not yet reported as applied
	stuck           bool         // it waits for the repair of a record that cannot be read
	torn            bool         // the batch ran out of space, and is retried; the image is not read meanwhile
	missed          []record.Seq // records that were unreadable at startup
	gen             uint64
}

func (a *applier) reset(seq record.Seq) {
	*a = applier{target: seq, applied: seq, gen: a.gen + 1}
}

// syncing is the state of a node's checkpoints, each of which fsyncs the image.
type syncing struct {
	busy, armed bool
	want        record.Seq
	gen         uint64 // counts resets of the journal
	highWater   bool   // the high-water file is dirty
}

func (n *node) applyTo(seq record.Seq) {
	n.app.target = max(n.app.target, seq)
	n.applyMore()
}

// applyMore starts the next batch. Half of the batches reach the image at their start and half at their end,
// so readers see both timings.
func (n *node) applyMore() {
	a := &n.app
	if a.busy || a.stuck || n.ill || n.dead && n.s.prof.weight[fRot] > 0 || a.target <= a.applied {
		return
	}
	a.from = a.applied + 1
	a.to = min(a.target, a.applied+1+record.Seq(n.s.dice.disk.IntN(applyMax)))
	if p := n.unreadable(a.from, a.to); p != nil {
		a.stuck = true
		n.mend(p, p.Seq, forImage)
		return
	}
	a.busy = true
	a.early = n.s.dice.disk.Uint32()&1 == 0
	if a.early {
		n.applyBatch(a.from, a.to)
		if n.ill {
			return
		}
	}
	n.after(n.s.dice.disk.Int64N(int64(400*time.Microsecond)), event{what: evApplied, a: a.gen})
}

func (n *node) applyBatch(from, to record.Seq) {
	for q := from; q <= to; q++ {
		rec := n.journal.os.get(q)
		if !n.s.applying(n, q, rec) {
			return
		}
		if rec.Kind.ChangesImage() && n.refuses(takesSpace(rec)) {
			n.image.apply(rec, n.s.dice.sick.IntN(int(rec.Length/sectorBytes)+1))
			n.writeFails()
			return
		}
		n.image.apply(rec, -1)
		n.image.seq = q
		n.image.sum = rec.Sum
	}
	n.app.torn = false
}

func (n *node) applyEnd(gen uint64) {
	a := &n.app
	if gen != a.gen || !a.busy {
		return
	}
	if !a.early {
		n.applyBatch(a.from, a.to)
		if n.ill {
			return
		}
		if a.torn {
			n.after(int64(peerTimeout/8), event{what: evApplied, a: a.gen})
			return
		}
	}
	for q := a.from; q <= a.to && len(a.missed) > 0; q++ {
		if slices.Contains(a.missed, q) {
			n.in.missed = append(n.in.missed, n.journal.os.get(q))
		}
	}
	a.busy = false
	a.applied = a.to
	n.in.applied = max(n.in.applied, a.to)
	n.kick()
	if y := &n.sync; !y.armed {
		y.armed = true
		n.after(exp(n.s.dice.disk, n.s.prof.checkpoint), event{what: evCheck})
	}
	n.checkpoint(true)
	n.applyMore()
}

// checkpoint begins an fsync of the image. asked is false for a periodic checkpoint. If it is true, the fsync begins
// only if the state machine has requested one, and the image has reached the requested record.
func (n *node) checkpoint(asked bool) {
	y := &n.sync
	if asked && (y.want == 0 || n.app.applied < y.want) {
		return
	}
	if !asked {
		y.armed = false
	}
	if y.busy || n.ill {
		return
	}
	if asked {
		y.want = 0
	}
	y.busy = true
	n.image.beginSync()
	n.after(n.diskTime(), event{what: evImgSync, a: uint64(n.app.applied), b: y.gen})
}

func (n *node) imageSynced(seq, gen uint64) {
	y := &n.sync
	y.busy = false
	if n.sick == sickSync {
		n.syncFails()
		return
	}
	n.image.endSync()
	if gen == y.gen {
		n.in.synced = max(n.in.synced, record.Seq(seq))
		n.kick()
	}
	if n.copying.saving {
		n.copySaved()
	}
	n.checkpoint(true)
}

// crashImage applies a random part of the batch in progress, as a crash would.
func (n *node) crashImage(power bool) {
	a := &n.app
	if a.busy && !a.early {
		r := n.s.dice.disk
		part := a.from + record.Seq(r.IntN(int(a.to-a.from)+2))
		for q := a.from; q < part && q <= a.to; q++ {
			rec := n.journal.os.get(q)
			if !n.s.applying(n, q, rec) {
				return
			}
			torn := -1
			if q+1 == part {
				torn = r.IntN(int(rec.Length/sectorBytes) + 2)
			}
			n.image.apply(rec, torn)
		}
	}
	if power {
		n.image.powerCut(n.s.dice.disk)
	}
}
