package door

import (
	"fmt"
	"hash/crc32"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/nbd"
)

// Comes from: a QEMU without the export option `reconnects` that connects again while its old connection to this door
// still seems open. Does: recognizes a write on the old connection that QEMU has repeated on the new one (rule D7).
// Generations cannot tell the two apart, because a client's connections to one door share an attachment. Goes to: the
// old connection, which is closed.

// repeatsMax is how many of a new connection's first writes may be repeated ones. QEMU has at most 16 requests in
// flight, and new requests may get ahead of the repeated ones.
const repeatsMax = 64

// repeatedMax bounds the writes that an old connection remembers. Later ones are ignored.
const repeatedMax = 16 * repeatsMax

var errRepeated = fmt.Errorf("%w: it has repeated this write on a later connection", volume.ErrSuperseded)

// digest identifies the effect of a write.
type digest struct {
	op     nbd.Op
	off, n int64
	sum    uint32
}

// repeats is a Disk's state for rule D7. The mutex of its group guards it.
type repeats struct {
	elders   []*Disk  // the client's connections that were open when this one came
	told     int      // the writes that the elders have been told of
	repeated []digest // the first writes of later connections
	checks   int      // how many more of this connection's writes are compared with repeated
}

// watchRepeats makes a new Disk tell the group's other connections of its first writes. The caller holds Door.mu.
func (g *group) watchRepeats(d *Disk) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, elder := range g.disks {
		if d.request.Resends && elder.request.Resends && !d.request.Process { // no write lingers in a unix socket
			d.repeats.elders = append(d.repeats.elders, elder)
			elder.repeats.checks = repeatsMax
			elder.comparesWrites.Store(true)
			d.comparesWrites.Store(true)
		}
	}
}

// wasRepeated reports whether a later connection has sent w too.
func (d *Disk) wasRepeated(w *nbd.Write) bool {
	if !d.comparesWrites.Load() {
		return false
	}
	sum := digest{w.Op, w.Off, w.Len, crc32.ChecksumIEEE(w.Data)}
	d.group.mu.Lock()
	defer d.group.mu.Unlock()
	r := &d.repeats
	if slices.Contains(r.repeated, sum) {
		return true
	}
	for _, elder := range r.elders {
		if e := &elder.repeats; e.checks > 0 && len(e.repeated) < repeatedMax {
			e.repeated = append(e.repeated, sum)
		}
	}
	r.told++
	if r.told >= repeatsMax {
		r.elders = nil
	}
	r.checks--
	if r.checks <= 0 { // an abandoned connection cannot hold that many writes
		r.repeated = nil
	}
	d.comparesWrites.Store(r.checks > 0 || r.elders != nil)
	return false
}

// forgetElders lets the elders of a closed Disk be freed, because later connections may still point to that Disk.
func (g *group) forgetElders(d *Disk) {
	g.mu.Lock()
	defer g.mu.Unlock()
	d.repeats = repeats{}
}
