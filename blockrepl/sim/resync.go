package sim

import (
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// copying models a resync. It compares windows of a few sectors with the master's image, and fsyncs and
// reports its progress every few windows.
type copying struct {
	task   replica.ResyncTask
	active bool
	ask    uint64 // the id of the current query to the master
	offset int64
	high   record.Seq
	saving bool // an fsync of the image, to save the progress, is wanted or running
	synced bool // that fsync began after the last window was written
	done   bool
	since  int // counts the windows since the last report of progress
}

const copyWindow = 4 * sectorBytes

func (n *node) submitResync(o *replica.ResyncTask) {
	ask := n.copying.ask
	n.copying = copying{ask: ask}
	if o.Stop || n.ill {
		return
	}
	if !n.s.cached {
		n.image.evict(n, true)
	}
	n.mixed++
	n.image.size = int(o.Size / sectorBytes)
	for i := n.image.size; i < sectorsMax; i++ {
		n.image.set(i, 0) // Clear the sectors left from an abandoned timeline, on which the volume was larger.
	}
	n.copying = copying{task: *o, active: true, ask: ask, offset: o.From, high: o.High}
	n.s.logf(n.i, "copies extents from %v at %d", o.To, o.From)
	n.copyNext()
}

func (n *node) copyNext() {
	n.copying.ask++
	n.after(exp(n.s.dice.disk, n.s.prof.copy), event{what: evCopy, a: n.copying.ask})
}

// copyStep sends the master the hashes of the resync's next window of sectors. After every few windows, and at the end,
// it fsyncs the image instead.
func (n *node) copyStep(ev *event) {
	c := &n.copying
	if !c.active || ev.a != c.ask || c.saving || n.ill {
		return
	}
	if n.paused {
		n.after(n.wakes(), *ev)
		return
	}
	if c.offset >= c.task.Size || c.since >= 3 {
		c.done = c.offset >= c.task.Size
		c.saving = true
		c.synced = false
		c.since = 0
		n.copySync()
		return
	}
	q := &wire.HashQuery{Epoch: c.task.Epoch, ID: c.ask, Offset: c.offset, Block: sectorBytes, Length: min(copyWindow, c.task.Size-c.offset)}
	if n.image.hasBadSector(int(q.Offset/sectorBytes), int(q.Length/sectorBytes)) {
		n.failImage(ntImageRead)
		return
	}
	for i := range q.Length / sectorBytes {
		q.Hashes = append(q.Hashes, n.image.val[c.offset/sectorBytes+i])
	}
	n.s.send(n, c.task.Session, q)
	n.after(int64(2*peerTimeout), event{what: evCopy, a: c.ask}) // ask again if no answer comes
}

// answer handles a resyncing server's query on the master. It replies with the sectors of the window that differ from
// the master's image. The applied sequence number in the reply is read after the data.
func (n *node) answer(from int8, session uint64, q *wire.HashQuery) {
	if n.epoch != q.Epoch || q.Epoch.Server != n.id || n.paused || n.ill || n.app.torn {
		return
	}
	if n.image.hasBadSector(int(q.Offset/sectorBytes), len(q.Hashes)) {
		n.s.coverage.note(ntBlind)
		return // the resyncing server will repeat the query
	}
	d := &wire.ExtentData{Epoch: q.Epoch, ID: q.ID, Offset: q.Offset, Length: q.Length, Applied: n.image.seq}
	for i, h := range q.Hashes {
		at := q.Offset + int64(i)*sectorBytes
		v := n.image.val[at/sectorBytes]
		if v == h {
			continue
		}
		k := wire.Chunk{Offset: at, Length: sectorBytes, Zero: v == 0}
		if v != 0 {
			k.Data = make([]byte, sectorBytes)
			putValue(k.Data, v)
		}
		d.Chunks = append(d.Chunks, k)
	}
	n.s.send(n, session, d)
}

// copied writes the sectors in the master's answer to the image of the resyncing server n, and moves on to the next
// window.
func (n *node) copied(session uint64, d *wire.ExtentData) {
	c := &n.copying
	if !c.active || session != c.task.Session || d.Epoch != c.task.Epoch || d.ID != c.ask || d.Offset != c.offset || c.saving || n.ill {
		return
	}
	for i := range d.Chunks {
		k := &d.Chunks[i]
		n.checkKnown(int(k.Offset / sectorBytes))
		v := uint64(0)
		if !k.Zero {
			v = getValue(k.Data)
		}
		if n.refuses(!k.Zero) && n.sick == sickFull {
			n.s.coverage.note(ntImageFull)
			return // the query is repeated after its timeout
		}
		if n.refuses(!k.Zero) {
			n.writeFails()
			return
		}
		n.image.set(int(k.Offset/sectorBytes), v)
	}
	c.high = max(c.high, d.Applied)
	c.offset += d.Length
	c.since++
	n.copyNext()
}

// checkKnown checks a sector that a resync has found to differ from the master's. If the resync knows the image's last
// state (its known state), the sector must have been written since that state. The model compares every sector, but a
// real resync would copy only those. Schedules that swap images are skipped, because the real server detects a swapped
// image outside the state machine.
func (n *node) checkKnown(sector int) {
	known := n.copying.task.Known
	l := n.s.truth.of[n.copying.task.Epoch]
	if known == nil || l == nil || n.s.prof.swap != 0 {
		return
	}
	n.s.coverage.note(ntKnown)
	if v := l.vers[sector]; len(v) == 0 || v[len(v)-1].seq <= known.Seq {
		n.s.fail("only changed sectors differ", "%v takes its image for the state after number %d, but its sector %d differs, which has not changed since", n.id, known.Seq, sector)
	}
}

// copySync fsyncs the image before progress is reported.
func (n *node) copySync() {
	y := &n.sync
	if n.ill {
		return
	}
	if y.busy {
		return // copySaved begins the fsync when the running one ends
	}
	y.busy = true
	n.copying.synced = true
	n.image.beginSync()
	n.after(n.diskTime(), event{what: evImgSync, a: uint64(n.app.applied), b: y.gen})
}

func (n *node) copySaved() {
	c := &n.copying
	if !c.synced {
		n.copySync()
		return
	}
	c.saving = false
	n.post(replica.ResyncProgress{Task: c.task.ID, Offset: c.offset, Applied: c.high, Done: c.done, Image: n.samples()})
	if c.done {
		c.active = false
		return
	}
	n.copyNext()
}
