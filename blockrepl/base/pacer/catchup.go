package pacer

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// CatchUp paces the journal records that a master sends to peers that are behind. The sender cannot block at a Gate,
// because its link carries other volumes too, so it calls Delay instead. A frame (a batch of records) is in flight
// until the peer acknowledges it.
//
// A peer catches up only if it receives faster than the clients write. So each byte that the clients write lets two
// bytes pass unpaced.
type CatchUp struct {
	v        *Volume
	credit   atomic.Int64 // bytes that may still be sent unpaced; at most about creditMax
	inFlight atomic.Int64 // frames in flight to all peers; at 0, Acknowledged skips the lock

	mu      sync.Mutex // lock order: before Gate.mu
	streams map[record.ServerID]*stream
}

// stream is the catch-up of one peer.
type stream struct {
	gate   *Gate
	frames []frame // in flight, ascending; at most framesMax
	booked bool    // the next frame has its share of the cap, from the time due on
	due    time.Duration
}

type frame struct {
	first record.Seq
	pass  Pass
}

// NewCatchUp returns the volume's CatchUp.
func (v *Volume) NewCatchUp() *CatchUp {
	return &CatchUp{v: v, streams: map[record.ServerID]*stream{}}
}

// Wrote notes that n bytes were written to the volume, which lets twice as many bytes of catch-up pass unpaced. Only
// one goroutine may call it.
func (c *CatchUp) Wrote(n int64) {
	if room := creditMax - c.credit.Load(); room > 0 {
		c.credit.Add(min(2*n, room))
	}
}

// Delay returns 0 if a frame of n bytes may be sent to the peer now, and otherwise how long to wait before asking
// again. first is the sequence number of the frame's first record.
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
	// Forget the oldest frames if there are too many, or if the sender has started over.
	for len(s.frames) == framesMax || len(s.frames) > 0 && s.frames[len(s.frames)-1].first >= first {
		c.endOldestLocked(s)
	}
	if !s.booked {
		s.booked, s.due = true, c.v.s.clock()+c.v.s.Reserve(n)
	}
	if early := s.due - c.v.s.clock(); early > 0 {
		return early
	}
	s.gate.SetRank(rank)
	s.gate.mu.Lock()
	pass, wait := s.gate.tryLocked(n)
	s.gate.mu.Unlock()
	switch {
	case wait == 0:
		s.booked = false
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
