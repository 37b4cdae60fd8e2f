package peertest

import (
	"slices"
	"sync"
	"time"
)

// A segment is what a connection sends before the others have their turn. It holds the bytes of segmentTime, but at
// least one packet, and at most segmentBytesMax.
const (
	segmentTime     = 4 * time.Millisecond
	packetBytes     = 1460
	segmentBytesMax = 16 << 10
)

// shaper is one direction of a host's link. Connections put segments into its queue in turns, while that has room, and
// the segments leave the queue in order.
type shaper struct {
	mu     *sync.Mutex   // the network's
	rate   int64         // bytes a second; 0: any
	holds  time.Duration // the length of the queue; it always has room for one segment
	passed int64         // bytes so far

	turns       []feeder // that wait for room
	queue       []segment
	queuedBytes int64
	busy        bool // the first segment of the queue is leaving
}

// feeder is a connection at the entrance of a shaper.
type feeder interface {
	// nextLocked returns the connection's next segment, or nil if it has none that may go now.
	nextLocked() []byte
	// passedLocked takes a segment back that has passed the shaper.
	passedLocked([]byte)
}

type segment struct {
	data []byte
	of   feeder
}

// segmentBytes returns the size of a segment that suits the shaper's rate.
func (s *shaper) segmentBytes() int {
	if s.rate == 0 {
		return segmentBytesMax
	}
	return min(max(int(s.bytesIn(segmentTime)), packetBytes), segmentBytesMax)
}

func (s *shaper) bytesIn(d time.Duration) int64 { return int64(float64(s.rate) * d.Seconds()) }

// offerLocked tells the shaper that f may have a segment.
func (s *shaper) offerLocked(f feeder) {
	if !slices.Contains(s.turns, f) {
		s.turns = append(s.turns, f)
	}
	s.advanceLocked()
}

// advanceLocked fills the queue, and starts its first segment.
func (s *shaper) advanceLocked() {
	for len(s.turns) > 0 && s.queuedBytes <= s.bytesIn(s.holds) {
		f := s.turns[0]
		s.turns = s.turns[1:]
		if data := f.nextLocked(); data != nil {
			s.queue = append(s.queue, segment{data, f})
			s.queuedBytes += int64(len(data))
			s.turns = append(s.turns, f)
		}
	}
	if s.busy || len(s.queue) == 0 {
		return
	}
	s.busy = true
	if s.rate == 0 {
		s.finishLocked()
		return
	}
	time.AfterFunc(time.Duration(len(s.queue[0].data))*time.Second/time.Duration(s.rate), func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.finishLocked()
	})
}

// finishLocked passes the first segment on.
func (s *shaper) finishLocked() {
	first := s.queue[0]
	s.queue = s.queue[1:]
	s.queuedBytes -= int64(len(first.data))
	s.passed += int64(len(first.data))
	// The connection has just had its turn, so those that have begun to wait meanwhile come before it.
	if i := slices.Index(s.turns, first.of); i >= 0 && len(s.queue) == 0 {
		s.turns = append(slices.Delete(s.turns, i, i+1), first.of)
	}
	first.of.passedLocked(first.data)
	s.busy = false
	s.advanceLocked()
}
