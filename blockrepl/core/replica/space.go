package replica

import (
	"iter"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// A change is numbered only when every in-sync server has disk space for it (rule M11). Until then it waits,
// as it would for an absent server, and the client sees no error.
//
// "Full" is one state, which the function full decides: it holds changes, and excludes the server or makes it hand
// over where the policy allows. A change that waited at another threshold would wait for ever, since a disk stops
// filling once changes wait.
//
// Comes from: Space of this server, Ack of the others. Does, in this order:
//
//	shed         drops records kept for out-of-sync servers
//	excludeFull  excludes a slave that stays full, or hands over if the master does
//	hasSpace     makes changes wait
//
// Goes to: floor.go, exclude.go, write.go. A full slave drops incoming records and requests them again once
// it has space.

// spare returns the free bytes of p (nil: this server) minus the records in flight to it. It returns false if
// p has not reported its space. A server that calls its disk full has less than the reserve, however much is free:
// a quota may refuse its writes.
func (r *Replica) spare(p *peer) (bytes int64, known bool) {
	bytes = r.journalSpare()
	known = true
	disk := &r.disk
	if p != nil {
		bytes = p.freeBytes - r.unstored(p.durable)
		known = p.freeBytes > 0
		disk = &p.disk
	}
	if disk.Short() {
		bytes = min(bytes, SpaceReserve-1)
	}
	return bytes, known
}

// journalSpare returns how many more bytes of records this server can store. It ignores the image's space: the server
// keeps storing records while its image waits for space, because one of them may remove the snapshot that takes that
// space.
func (r *Replica) journalSpare() int64 { return r.freeBytes - r.unstored(r.durable) }

// unstored estimates the bytes of the records above number durable, which a server has yet to store. It is exact when
// there are none, so that an idle master considers a server full only if that server says so itself.
func (r *Replica) unstored(durable record.Seq) int64 {
	if durable >= r.last.Seq {
		return 0
	}
	return r.keptBytes.Above(durable)
}

// short reports whether a server is known to have fewer than least spare bytes.
func (r *Replica) short(p *peer, least int64) bool {
	n, known := r.spare(p)
	return known && n < least
}

// linkedInSync yields nil, for this server, and then every joined in-sync peer.
func (r *Replica) linkedInSync() iter.Seq[*peer] {
	return func(yield func(*peer) bool) {
		if !yield(nil) {
			return
		}
		for _, p := range r.peers {
			if p.joined && inSync(r.state(), p.id) && !yield(p) {
				return
			}
		}
	}
}

func (r *Replica) idOf(p *peer) record.ServerID {
	if p == nil {
		return r.cfg.Self
	}
	return p.id
}

// hasSpace reports whether there is space to number rec. Trims and attach records take almost none and may
// bypass waiting writes, but only up to smallRecordsMax, since the disk may be completely full.
func (r *Replica) hasSpace(rec *record.Record) bool {
	if takesSpace(rec) {
		return r.lackingSpace(int64(len(rec.Raw))).IsZero()
	}
	return r.last.Seq < r.commit+smallRecordsMax || r.lackingSpace(0).IsZero()
}

// takesSpace reports whether a record may allocate space in the image.
func takesSpace(rec *record.Record) bool {
	return rec.Kind == record.KindWrite || rec.Kind == record.KindZero
}

// spaceFor returns the spare space that a server needs for a change of n bytes. That is SpaceReserve, below which a
// server reports its disk as full. A change so large that the journal could refuse it needs more. The image has a
// reserve of its own.
func spaceFor(n int64) int64 { return max(SpaceReserve, SpaceReserve/2+n) }

// full reports whether p (nil: this server) lacks the space for a change of n bytes.
func (r *Replica) full(p *peer, n int64) bool { return r.short(p, spaceFor(n)) }

// lackingSpace returns the first in-sync server that may lack space for a change of n bytes, or zero.
func (r *Replica) lackingSpace(n int64) record.ServerID {
	if r.full(nil, n) {
		return r.cfg.Self
	}
	for _, p := range r.peers {
		if p.joined && inSync(r.state(), p.id) && r.full(p, n) {
			return p.id
		}
	}
	id, _ := r.tightImage()
	return id
}

// imageSpaces yields the reported image space of each in-sync server.
func (r *Replica) imageSpaces() iter.Seq2[record.ServerID, wire.ImageSpace] {
	return func(yield func(record.ServerID, wire.ImageSpace) bool) {
		if r.imageSpace.Bytes > 0 && !yield(r.cfg.Self, r.imageSpace) {
			return
		}
		for _, p := range r.peers {
			if p.joined && p.imageSpace.Bytes > 0 && inSync(r.state(), p.id) && !yield(p.id, p.imageSpace) {
				return
			}
		}
	}
}

// tightImage returns the first in-sync server whose image may lack space for the numbered records, or zero, and the
// record number at which that server measured its space. Later records count uncompressed and as new allocations until
// the next measurement. If the measurement is current, one change of any size may proceed, and SpaceReserve plus the
// server's own margin must absorb it.
func (r *Replica) tightImage() (record.ServerID, record.Seq) {
	for id, at := range r.imageSpaces() {
		if n := r.bytesInFlight(at.At); n > 0 && at.Bytes >= SpaceReserve && at.Bytes-n < SpaceReserve {
			return id, at.At
		}
	}
	return record.ServerID{}, 0
}

// bytesInFlight returns how many bytes the records above seq write to an image.
func (r *Replica) bytesInFlight(seq record.Seq) int64 {
	if seq >= r.last.Seq {
		return 0
	}
	return r.plainBytes.Above(seq)
}

// onSpace records this server's free space. If it is low and records are kept only for crash recovery, it
// requests a checkpoint so that they can be trimmed.
func (r *Replica) onSpace(ev Space) {
	r.freeBytes = ev.Free
	r.imageSpace = ev.Image
	r.announceDisk(ev.Disk)
	r.trimPlain()
	if r.freeBytes < spaceLow && r.hard.Resync == nil && r.applied > r.hard.Checkpoint && r.keptBytes.Above(r.hard.Checkpoint) > r.freeBytes/4 {
		r.out.SyncImage = max(r.out.SyncImage, r.applied)
	}
}

// dropsForSpace reports whether this slave drops rec for lack of space. It then drops all later records too, which
// would pile up in memory.
func (r *Replica) dropsForSpace(rec *record.Record) bool {
	if !r.slave.full && takesSpace(rec) && !r.canStore(int64(len(rec.Raw))) {
		r.slave.full = true
		r.slave.window.Clear()
		r.count("records_refused", 1)
	}
	return r.slave.full
}

// canStore reports whether this slave has the space for a record of n bytes. A slave in sync uses half of its disk's
// reserve for the records in flight, because no later command can commit without them, not even one that frees space.
func (r *Replica) canStore(n int64) bool {
	return r.journalSpare() >= n || inSync(&r.hard.State, r.cfg.Self) && r.disk.Short() && r.disk.Free-r.unstored(r.durable)-n > r.disk.Need/2
}

// resume requests the dropped records once this slave has space again.
func (r *Replica) resume(master *peer) {
	if !r.slave.full || r.journalSpare() < SpaceReserve {
		return
	}
	r.slave.full = false
	r.slave.stalledSince = 0
	if h := r.slave.beat; h != nil && h.Last > r.last.Seq {
		r.count("requests_sent", 1)
		r.send(master, &wire.Request{Epoch: r.hard.Following, From: r.last.Seq + 1, To: h.Last})
	}
}

// ExcludedForDisk reports whether a master continues without this server, whose disk is full or hangs. Nothing is applied
// here then, so no request completes, and clients should use another server.
func (r *Replica) ExcludedForDisk() bool {
	if r.imageHangs && r.slave.joined && r.hard.State.OnDegraded == roster.Majority {
		return true // its journal may still be in sync
	}
	if r.role() != wire.RoleSlave || !r.slave.joined || inSync(&r.hard.State, r.cfg.Self) {
		return false
	}
	return r.slave.full || r.freeBytes < SpaceReserve || r.disk.Short() || r.diskHangs() > 0
}

// paused reports whether the stream to p is paused because p is full and no write waits for it.
func (r *Replica) paused(p *peer) bool {
	return p.freeBytes > 0 && p.freeBytes < SpaceReserve && !r.writesWaitFor(p.id)
}

// makeSpace tries on each tick of the master to unblock changes that wait for space.
func (r *Replica) makeSpace() {
	for _, p := range r.peers {
		p.excludedFull = p.excludedFull && (!p.joined || r.short(p, spaceAgain))
	}
	r.shed()
	if r.policy() == roster.Majority {
		r.excludeFull()
	}
}

// shed frees journal space when an in-sync server runs low, by dropping the records kept for out-of-sync servers: first
// for absent servers, then for those catching up. Those servers will need a resync.
func (r *Replica) shed() {
	least := int64(spaceLow)
	full := record.ServerID{}
	for p := range r.linkedInSync() {
		if n, known := r.spare(p); known && n < least {
			least = n
			full = r.idOf(p)
		}
	}
	if full.IsZero() {
		return
	}
	r.shedAbove(max(0, least/4), full, least < spaceLowJoined) // to free less is not worth a resync
}

func (r *Replica) onShed(ev Shed) {
	if r.master == nil || !r.master.serving {
		return
	}
	r.shedAbove(ev.AllowedBytes, ev.Full, false)
	if ev.JoinedBytes > 0 {
		r.shedAbove(ev.JoinedBytes, ev.Full, true)
	}
}

// shedAbove drops the records of each out-of-sync server for which more than allowedBytes are kept. Records for the
// other side of a split brain stay, since the operator may choose our side.
func (r *Replica) shedAbove(allowedBytes int64, full record.ServerID, evenJoined bool) {
	stays := func(p *peer) bool { return r.writesWaitFor(p.id) || p.id == r.splitBy }
	kept := r.hard.Checkpoint // records above this stay in any case
	for _, p := range r.peers {
		if stays(p) {
			kept = min(kept, r.needs(p))
		}
	}
	for _, p := range r.peers {
		need := r.needs(p)
		if p.recordsShed || stays(p) || need >= kept || p.joined && !evenJoined {
			continue
		}
		n := r.keptBytes.Above(need) - r.keptBytes.Above(kept)
		if n <= allowedBytes {
			continue
		}
		p.recordsShed = true
		r.master.trimNow = true
		r.warn(NoteShed,
			"server", p.id.String(), "bytes", n, "full", full.String())
		if p.joined {
			r.closeLink(p, health.Fact(health.WhyGivenUp))
		}
	}
}

// excludeFull handles an in-sync server that has stayed full for peer_timeout, although old records were dropped. If
// another server has space, a full slave is excluded and a full master hands over. Otherwise changes keep waiting. A
// former master that has just handed over for lack of space is excluded at once, because it has waited already.
// The time in which all servers are full does not count, because the removal of a snapshot frees one a moment before the others.
func (r *Replica) excludeFull() {
	any, waiting := false, r.largestPending()
	for p := range r.linkedInSync() {
		any = any || !r.full(p, waiting)
	}
	staysFull := func(p *peer, since *Time) bool {
		switch {
		case !r.full(p, waiting) || !any:
			*since = 0
		case p != nil && p.yieldedAt != 0 && r.now.Sub(p.yieldedAt) <= r.cfg.PeerTimeout:
			return true
		case *since == 0:
			*since = r.now
		}
		return *since != 0 && r.now.Sub(*since) > r.cfg.PeerTimeout
	}
	for _, p := range r.peers {
		if p.joined && inSync(r.state(), p.id) && staysFull(p, &p.fullSince) {
			p.excludedFull = true
			r.autoExclude(p, health.NoSpace(p.id, p.disk, spaceFor(waiting)-SpaceReserve))
		}
	}
	if (staysFull(nil, &r.master.fullSince) || r.imageHangs) && r.stopID == 0 && r.master.serving && r.master.handover == nil && r.master.lead.Settled() && r.now.Sub(r.master.offeredAt) > HungTimeouts*r.cfg.PeerTimeout {
		r.forgetRefusals()
		if r.nextSuccessor(r.hasSpaceToLead) == nil {
			return
		}
		m := r.master
		m.offeredAt = r.now
		r.saveHard(func() { // test that we can still store a promise; if not, excludeHung steps down
			if r.master == m && r.seeksSuccessor() {
				r.yield()
			}
		})
	}
}

// hasSpaceToLead reports whether p has the space to take over from a full master.
func (r *Replica) hasSpaceToLead(p *peer) bool { return !r.short(p, spaceAgain) && !p.resyncing }

// seeksSuccessor reports whether this master is looking for a successor because its disk is full or its image hangs.
// It returns false during a Stop, which searches for a successor itself.
func (r *Replica) seeksSuccessor() bool {
	return r.stopID == 0 && (r.master.fullSince != 0 && r.master.offeredAt > r.master.fullSince || r.imageHangs && r.policy() == roster.Majority)
}

// yield asks the next slave with space to take over from this master, whose disk is full or whose image hangs.
func (r *Replica) yield() {
	if p := r.nextSuccessor(r.hasSpaceToLead); p != nil {
		p.urged = p.declinedAt != 0
		if r.imageHangs {
			r.warn(NoteImageHangs, "server", p.id.String())
		} else {
			r.warn(NoteNoSpace, "server", p.id.String(), "reason", []health.Reason{health.NoSpace(r.cfg.Self, r.disk, spaceFor(r.largestPending())-SpaceReserve)})
		}
		r.send(p, &wire.TakeOver{Epoch: r.epoch()})
	}
}

// spaceToRejoin returns the spare space that p needs to be readmitted.
func (r *Replica) spaceToRejoin(p *peer) int64 {
	if p.excludedFull {
		return spaceAgain
	}
	return SpaceReserve
}

// largestPending returns the size of the largest queued change.
func (r *Replica) largestPending() (n int64) {
	for _, op := range r.pending {
		if takesSpace(op.Rec) {
			n = max(n, int64(len(op.Rec.Raw)))
		}
	}
	return n
}

// Each server announces the free and required space of its fullest file system, so that status on any server
// can name a full one.

// announceDisk records this server's disk usage and sends significant changes to the peers.
func (r *Replica) announceDisk(d wire.Disk) {
	if d == r.disk || !diskChangeMatters(&r.disk, &d) {
		return
	}
	r.disk = d
	for _, p := range r.peers {
		r.send(p, new(d))
	}
}

// diskChangeMatters reports whether a change of the disk's usage is worth sending to the peers: the free space moved by
// more than a sixteenth, the disk became or stopped being full, or its required space or path changed.
func diskChangeMatters(old, now *wire.Disk) bool {
	change := max(old.Free-now.Free, now.Free-old.Free)
	return old.Short() != now.Short() || old.Need != now.Need || old.Path != now.Path || change > now.Free/16
}
