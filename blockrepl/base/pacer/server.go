package pacer

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Server is the pacer of one server. It is safe for concurrent use.
type Server struct {
	clock func() time.Duration
	reads atomic.Int64 // client reads that are not yet counted in crowd

	capRate int64 // see Cap

	mu          sync.Mutex // guards crowd, bookedUntil, Gate.load, and each Volume's reportAt and heard; lock order: after Gate.mu
	crowd       crowd
	bookedUntil time.Duration // when the bytes that Reserve has booked will have been sent
}

// NewServer returns a Server. The clock must be monotonic.
func NewServer(clock func() time.Duration) *Server {
	start := clock()
	return &Server{clock: func() time.Duration { return clock() - start }}
}

// Read counts a client's read.
func (s *Server) Read() { s.reads.Add(1) }

// NewGate returns a Gate that paces a background copy whose work stays on this server. A nil Server returns a nil Gate.
func (s *Server) NewGate(rank Rank) *Gate {
	if s == nil {
		return nil
	}
	return (&Volume{s: s}).NewGate(rank)
}

// Volume holds the gates that pace one volume's writes on one server, and their state. It is safe for concurrent use.
type Volume struct {
	// Clients admits the writes that enter the volume at this server.
	Clients Gate
	// Populate admits the writes that the server makes itself, for a restore, a clone or a rollback.
	Populate Gate

	s        *Server
	report   func(Neighbours)
	reportAt time.Duration // the earliest time for the next report to the peers
	heard    map[record.ServerID]heard
}

// heard is a peer's report about its quiet volumes, with the time at which the report expires.
type heard struct {
	Neighbours
	until time.Duration
}

// NewVolume returns the pacer's state for a volume. report must deliver its argument to Volume.Hear on the volume's
// other servers, without blocking. report may be nil.
func (s *Server) NewVolume(report func(Neighbours)) *Volume {
	v := &Volume{s: s, report: report, heard: map[record.ServerID]heard{}}
	v.Clients.v = v
	v.Clients.load = new(load)
	v.Populate.v = v
	v.Populate.load = &load{rank: Restore}
	v.Populate.duty = new(duty)
	return v
}

// NewGate returns the gate of a copier whose work involves the volume's other servers. The gate yields to the quiet
// volumes on all of those servers. A nil Volume returns a nil Gate.
func (v *Volume) NewGate(rank Rank) *Gate {
	if v == nil {
		return nil
	}
	return &Gate{v: v, load: &load{rank: rank}, duty: new(duty)}
}

// Logged tells the pacer about a batch of records that goes to the journal, on a master or a slave. committed is the
// volume's last committed sequence number. populate is set if the batch has passed a Populate gate, on any server.
func (v *Volume) Logged(recs []*record.Record, committed record.Seq, populate bool) {
	var cost, n int64
	for _, r := range recs {
		if r.Kind == record.KindWrite {
			cost += r.Length
		}
		if r.Kind.ChangesImage() {
			cost += requestCost
			n++
		}
	}
	switch {
	case n == 0:
	case populate:
		v.markBusy(v.Populate.load, 0)
	default:
		// Estimate the cost of all uncommitted records, assuming that the earlier ones resemble this batch.
		if last := recs[len(recs)-1].Seq; last > committed {
			cost = max(cost, cost/n*int64(min(last-committed, quietMax)))
		}
		v.note(v.Clients.load, func(now time.Duration) bool { return v.s.crowd.logged(now, v.Clients.load, cost) })
	}
}

// markBusy records that the copier with the load l is at work, and will continue after the given pause.
func (v *Volume) markBusy(l *load, pause time.Duration) {
	v.note(l, func(now time.Duration) bool {
		v.s.crowd.markBusy(now, l, pause)
		return true
	})
}

// markStep is markBusy for a copier that begins a step (change is 1) or ends one (change is -1).
func (v *Volume) markStep(l *load, change int, pause time.Duration) {
	v.note(l, func(now time.Duration) bool {
		l.demand.step(now, v.s.crowd.requests, change)
		v.s.crowd.markBusy(now, l, pause)
		return true
	})
}

// markWait records that the copier with the load l must wait until the given time, and returns when it should ask again.
func (v *Volume) markWait(l *load, now, until time.Duration) (again time.Duration) {
	v.s.mu.Lock()
	defer v.s.mu.Unlock()
	return l.demand.wait(now, v.s.crowd.requests, until)
}

// note runs update, which records activity of l, under the server's lock. If l is then busy while quiet volumes are
// writing, note reports those volumes to this volume's other servers, because any of them may be the source of the
// work.
func (v *Volume) note(l *load, update func(now time.Duration) (busy bool)) {
	s := v.s
	var n Neighbours
	s.mu.Lock()
	now := s.clock()
	busy := update(now)
	if busy && v.report != nil && now >= v.reportAt {
		n = s.crowd.beside(now, l)
	}
	if n.Writes > 0 {
		v.reportAt = now + reportEvery
		n.Own = s.crowd.beside(now, v.Clients.load).Writes == 0
	}
	s.mu.Unlock()
	if n.Writes > 0 {
		v.report(n)
	}
}

// Hear stores a peer's report about its quiet volumes, so that this volume's gates yield to those volumes too.
func (v *Volume) Hear(from record.ServerID, n Neighbours) {
	v.s.mu.Lock()
	defer v.s.mu.Unlock()
	v.heard[from] = heard{n, v.s.clock() + reportedFor}
}

// neighbours returns the current time, and the work that competes with l on this server and, from their reports, on the
// volume's other servers.
func (v *Volume) neighbours(l *load) (now time.Duration, n Neighbours) {
	s := v.s
	s.mu.Lock()
	defer s.mu.Unlock()
	now = s.clock()
	if l.rank != 0 {
		s.crowd.read(now, s.reads.Swap(0))
	}
	n = s.crowd.beside(now, l)
	for id, h := range v.heard {
		if now < h.until {
			n.Writes = max(n.Writes, h.Writes)
			n.Busy = max(n.Busy, h.Busy)
		} else {
			delete(v.heard, id)
		}
	}
	return now, n
}
