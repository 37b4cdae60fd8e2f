package fair

import (
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Server is the state that the volumes of a server share.
type Server struct {
	clock func() time.Duration

	mu    sync.Mutex // also guards the volumes' loads and reports; it is taken after a Gate's
	crowd crowd
}

// NewServer returns a Server. The clock must be monotonic.
func NewServer(clock func() time.Duration) *Server {
	start := clock()
	return &Server{clock: func() time.Duration { return clock() - start }}
}

// Volume is one volume's share of a server. It is safe for concurrent use.
type Volume struct {
	// Clients admits the writes that enter the volume at this server.
	Clients Gate
	// Background admits the steps of a resync, a verify or a fetch that this server drives. It yields to the volume's
	// own clients too.
	Background Gate

	s        *Server
	report   func(Neighbours)
	reportAt time.Duration // no report is due before
	heard    map[record.ServerID]heard
}

// heard is a peer's report.
type heard struct {
	Neighbours
	until time.Duration
}

// NewVolume returns a volume's share. report must pass its argument to Hear on the other members, without blocking.
func (s *Server) NewVolume(report func(Neighbours)) *Volume {
	v := &Volume{s: s, report: report, heard: map[record.ServerID]heard{}}
	v.Clients.v, v.Background.v = v, v
	v.Background.turns.background = true
	return v
}

// Logged notes a batch for the journal, on a master or a slave. committed is the volume's commit number.
func (v *Volume) Logged(recs []*record.Record, committed record.Seq) {
	var cost, n int64
	for _, r := range recs {
		if r.Kind == record.KindWrite {
			cost += r.Length
		}
		if r.Kind.ChangesImage() {
			cost, n = cost+requestCost, n+1
		}
	}
	if n == 0 {
		return
	}
	// The earlier records that are in flight probably resemble these.
	if last := recs[len(recs)-1].Seq; last > committed {
		cost = max(cost, cost/n*int64(min(last-committed, quietMax)))
	}
	v.saw(&v.Clients.load, cost)
}

// saw notes work on this server. If that disturbs quiet volumes, it reports them to the members, since any of those
// may be the source.
func (v *Volume) saw(l *load, inFlight int64) {
	s := v.s
	var n Neighbours
	s.mu.Lock()
	if now := s.clock(); s.crowd.saw(now, l, inFlight) && now >= v.reportAt {
		n = s.crowd.beside(now, l)
		if n.Writes > 0 {
			v.reportAt = now + reportEvery
			n.Own = s.crowd.beside(now, &v.Clients.load).Writes == 0
		}
	}
	s.mu.Unlock()
	if n.Writes > 0 {
		v.report(n)
	}
}

// Hear notes a peer's report.
func (v *Volume) Hear(from record.ServerID, n Neighbours) {
	v.s.mu.Lock()
	defer v.s.mu.Unlock()
	v.heard[from] = heard{n, v.s.clock() + reportedFor}
}

// neighbours returns the time, and the neighbours of l on all members.
func (v *Volume) neighbours(l *load) (now time.Duration, n Neighbours) {
	v.s.mu.Lock()
	defer v.s.mu.Unlock()
	now = v.s.clock()
	n = v.s.crowd.beside(now, l)
	for id, h := range v.heard {
		if now < h.until {
			n = n.with(h.Neighbours)
		} else {
			delete(v.heard, id)
		}
	}
	return now, n
}
