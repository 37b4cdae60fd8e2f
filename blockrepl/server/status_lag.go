package server

import (
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the record timestamps in the journal. Does: computes a peer's lag in time. Goes to: the status.

// ages caches one timestamp per peer, so that a stalled peer's record is read only once.
type ages struct {
	mu sync.Mutex // not held while the journal is read
	of map[record.ServerID]lacked
}

// lacked is a record that a server lacks.
type lacked struct {
	seq  record.Seq
	time int64 // when it was numbered, ns since 1970
}

// lag returns the age of the oldest record that p lacks, or a lower bound if that has been trimmed. It
// returns 0 if p is current or the age is unknown. If hangs is set, the journal is not read.
func (v *Volume) lag(p *replica.PeerView, hangs bool) time.Duration {
	log := v.log.Load()
	if p.LagRecords == 0 || log == nil {
		return 0
	}
	seq := max(p.Durable+1, log.First())
	v.ages.mu.Lock()
	known := v.ages.of[p.Server]
	v.ages.mu.Unlock()
	if known.seq != seq && !hangs {
		rec, err := log.Get(seq)
		if err != nil { // not written yet, just trimmed, or damaged: the next status looks again
			return 0
		}
		known = lacked{seq, rec.Time}
		v.ages.mu.Lock()
		if v.ages.of == nil {
			v.ages.of = map[record.ServerID]lacked{}
		}
		v.ages.of[p.Server] = known
		v.ages.mu.Unlock()
	}
	if known.seq == 0 {
		return 0
	}
	return max(0, v.s.opt.Wall().Sub(time.Unix(0, known.time))) // the clock may have been set back
}
