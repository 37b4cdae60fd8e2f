package replica

import (
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// A committed write is safe in the journal. While nothing needs it in the image, a server lets writes gather
// for Config.Linger. The applier then wakes once for all of them, merges neighbours, and writes a block that
// changed several times only once. The master's commit number waits as long, so a slave's image may lag by twice
// that time. No promise depends on the delay.

// linger holds the state that decides whether committed writes may gather, or must be applied to the image at once.
type linger struct {
	due         Time       // when the gathered writes must be applied; 0: there are none
	promptUntil Time       // no writes gather before this time; hurry sets it
	urgent      record.Seq // the newest record that changes the volume's state instead of its image
	stopping    bool       // the server is stopping, so no writes gather

	// No writes through the number awaited gather before awaitedUntil. The time is bounded because that number may come
	// from a peer, and may never be committed here.
	awaited      record.Seq
	awaitedUntil Time
}

// hurry makes committed writes go to the image at once for the next lingerPause, because one read or comparison is
// usually followed by more.
func (r *Replica) hurry() { r.linger.promptUntil = r.now.Add(lingerPause) }

// onAwaited makes the awaited records go to the image at once. After a single wait, later writes gather as usual,
// because on a volume with a snapshot each applied batch costs two fsyncs for its old contents.
func (r *Replica) onAwaited(ev Awaited) {
	if ev.Repeats {
		r.hurry()
	}
	if !r.awaitedAbove(ev.Through) {
		r.linger.awaited = ev.Through
	}
	r.linger.awaitedUntil = r.now.Add(lingerPause)
}

// awaitedAbove reports whether a recent Awaited event has asked for a record above seq.
func (r *Replica) awaitedAbove(seq record.Seq) bool {
	return r.linger.awaited > seq && r.now < r.linger.awaitedUntil
}

// promptAbove reports whether the records above seq must go to the image without delay.
func (r *Replica) promptAbove(seq record.Seq) bool {
	return r.linger.urgent > seq || r.awaitedAbove(seq) || r.now < r.linger.promptUntil
}

// lingers reports whether the committed records through number to may wait before they are applied to the image. If so,
// it asks for a Tick when they are due.
func (r *Replica) lingers(to record.Seq) bool {
	if r.linger.due == 0 {
		r.linger.due = r.now.Add(r.cfg.Linger)
	}
	if r.now >= r.linger.due || r.linger.stopping || r.imageAwaited() || to-r.applyTo >= lingerRecords || r.plainBytes.Above(r.applyTo) >= lingerBytes {
		r.linger.due = 0
		return false
	}
	r.wake(r.linger.due)
	return true
}

// imageAwaited reports whether something waits for records to be applied, or soon will.
func (r *Replica) imageAwaited() bool {
	_, reads := r.reads.Next()
	forwarded := r.role() != wire.RoleMaster && len(r.underWay) > 0
	return reads > 0 || forwarded || r.promptAbove(r.applyTo) || r.redo.pending || r.hard.Resync != nil
}

// commitDelay returns how long the master may delay its commit number for slave p, in the hope that a frame of records
// will carry it. The delay is minimal after a change of state, because a slave that has not seen the end of a rollback,
// for example, refuses clients. It is also minimal for awaited records, because a scrub needs both images current.
func (r *Replica) commitDelay(p *peer) time.Duration {
	if r.promptAbove(p.commitSent) {
		return commitDelayMin
	}
	return max(commitDelayMin, r.cfg.Linger)
}
