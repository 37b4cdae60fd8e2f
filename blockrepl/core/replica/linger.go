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
}

// hurry makes committed writes go to the image at once for the next lingerPause, because one read or comparison is
// usually followed by more.
func (r *Replica) hurry() { r.linger.promptUntil = r.now.Add(lingerPause) }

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
	return reads > 0 || r.now < r.linger.promptUntil || forwarded || r.linger.urgent > r.applyTo || r.redo.pending || r.hard.Resync != nil
}

// commitDelay returns how long the master may delay its commit number for slave p, in the hope that a frame of records
// will carry it. The delay is minimal after a change of state, because a slave that has not seen the end of a rollback,
// for example, refuses clients. It is also minimal after hurry, because a scrub needs both images current.
func (r *Replica) commitDelay(p *peer) time.Duration {
	if r.linger.urgent > p.commitSent || r.now < r.linger.promptUntil {
		return commitDelayMin
	}
	return max(commitDelayMin, r.cfg.Linger)
}
