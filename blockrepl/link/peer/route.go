package peer

import (
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/detour"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the writers of a master's links, and the slaves' Missed. Does: lets all links of a volume share one
// detour.Router. Goes to: the same writers.

// routing holds the detour.Router of each volume that this server leads.
type routing struct {
	mu       sync.Mutex
	byVolume map[Volume]*detour.Router
	relays   detour.Relays
	links    []detour.Link // scratch
}

// route returns the message that the link sends for a frame, and the last record that it stands for.
func (l *Link) route(v Volume, f detour.Frame) (wire.Message, record.Seq) {
	ls, a := l.links, f.Append
	last := a.Records[len(a.Records)-1].Seq
	if l.takesDetours() && last <= a.Commit && !isInSync(v, l.Peer()) { // no write waits for these records
		return wire.Pack(a, l.Wait()), last
	}
	if !l.takesDetours() || a.Epoch.Server != ls.cfg.Self {
		return a, last
	}
	now := ls.cfg.Clock()
	r := &ls.routing
	r.mu.Lock()
	defer r.mu.Unlock()
	r.links = ls.appendDetourLinks(r.links[:0], v)
	return ls.routerLocked(v).Route(time.Duration(now), f, r.links)
}

// takesDetours reports whether the link's peer can be a relay or a target.
func (l *Link) takesDetours() bool { return l.gauge != nil }

// appendDetourLinks appends the links to those slaves of v that can be relays and targets.
func (ls *Links) appendDetourLinks(dst []detour.Link, v Volume) []detour.Link {
	for _, s := range v.InSync() {
		if l := ls.To(s.ID); l != nil && l.takesDetours() {
			wait, rate := l.gauge.peak()
			dst = append(dst, detour.Link{Peer: s.ID, Wait: wait, Rate: rate})
		}
	}
	return dst
}

// Busy returns those of servers that can be relays and targets, and whose links have a queue. wait is the longest there.
func (ls *Links) Busy(servers []record.ServerID) (busy []record.ServerID, wait time.Duration) {
	for _, id := range servers {
		if l := ls.To(id); l != nil && l.takesDetours() {
			if peak, _ := l.gauge.peak(); peak >= detour.WaitLeast {
				busy, wait = append(busy, id), max(wait, peak)
			}
		}
	}
	return busy, wait
}

func (ls *Links) routerLocked(v Volume) *detour.Router {
	r := &ls.routing
	if r.byVolume[v] == nil {
		r.byVolume[v] = &detour.Router{PatienceMax: detour.PatienceFor(ls.cfg.Timeout), Relays: &r.relays}
	}
	return r.byVolume[v]
}

func (r *routing) forget(v Volume) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.byVolume, v)
}

// targetsOf returns the slaves that await a volume's records from next on through the relay.
func (r *routing) targetsOf(v Volume, relay record.ServerID, next record.Seq) []record.ServerID {
	r.mu.Lock()
	defer r.mu.Unlock()
	if router := r.byVolume[v]; router != nil {
		return router.Targets(relay, next)
	}
	return nil
}

// onMissed sends directly the records of a detour that has failed.
func (l *Link) onMissed(v Volume, m *wire.Missed) {
	ls := l.links
	ls.routing.mu.Lock()
	resend := ls.routerLocked(v).Missed(time.Duration(ls.cfg.Clock()), l.Peer(), m)
	ls.routing.mu.Unlock()
	if target := ls.To(m.To); resend && target != nil {
		target.out.rewind(v, m.Epoch, m.First)
	}
}

func isInSync(v Volume, id record.ServerID) bool {
	return slices.ContainsFunc(v.InSync(), func(s roster.Server) bool { return s.ID == id })
}
