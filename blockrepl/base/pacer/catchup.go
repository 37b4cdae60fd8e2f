package pacer

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// CatchUp paces the kept records that a master sends to peers that are behind. A link cannot wait at a gate, because
// it carries other volumes too, so it asks for a delay. A frame is in flight until the peer acknowledges it.
//
// A peer that does not gain on the clients never catches up. So each byte that they write lets two pass unpaced.
type CatchUp struct {
	v        *Volume
	credit   atomic.Int64 // bytes that pass unpaced; at most about creditMax
	inFlight atomic.Int64 // frames; spares most acknowledgements the lock

	mu      sync.Mutex // taken before a Gate's
	streams map[record.ServerID]*stream
}

// stream is the catch-up of one peer.
type stream struct {
	gate   *Gate
	frames []frame // in flight, ascending; at most framesMax
}

type frame struct {
	first record.Seq
	pass  Pass
}

// NewCatchUp returns the volume's CatchUp.
func (v *Volume) NewCatchUp() *CatchUp {
	return &CatchUp{v: v, streams: map[record.ServerID]*stream{}}
}

// Wrote notes that n bytes were written to the volume. It belongs to one goroutine.
func (c *CatchUp) Wrote(n int64) {
	if room := creditMax - c.credit.Load(); room > 0 {
		c.credit.Add(min(2*n, room))
	}
}

// Delay returns 0 if a frame of n bytes that begins with the record first may be sent now. Otherwise it returns the
// time after which to ask again.
func (c *CatchUp) Delay(to record.ServerID, rank Rank, first record.Seq, n int64) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.credit.Load() >= n {
		c.credit.Add(-n)
		return 0
	}
	s := c.streams[to]
	if s == nil {
		s = &stream{gate: c.v.NewGate(rank)}
		c.streams[to] = s
	}
	for len(s.frames) == framesMax || len(s.frames) > 0 && s.frames[len(s.frames)-1].first >= first { // the latter: it starts over
		c.endOldestLocked(s)
	}
	s.gate.SetRank(rank)
	s.gate.mu.Lock()
	pass, wait := s.gate.tryLocked(n)
	s.gate.mu.Unlock()
	switch {
	case wait == 0:
		s.frames = append(s.frames, frame{first, pass})
		c.inFlight.Add(1)
	case len(s.frames) > 0:
		wait = min(wait, ackPoll)
	}
	return wait
}

// Acknowledged notes that a peer has stored all records through seq.
func (c *CatchUp) Acknowledged(from record.ServerID, seq record.Seq) {
	if c.inFlight.Load() == 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for s := c.streams[from]; s != nil && len(s.frames) > 0 && s.frames[0].first <= seq; {
		c.endOldestLocked(s)
	}
}

func (c *CatchUp) endOldestLocked(s *stream) {
	s.frames[0].pass.Leave()
	s.frames = s.frames[1:]
	c.inFlight.Add(-1)
}
