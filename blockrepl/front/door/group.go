package door

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// group holds the writable connections of one client to this door. They must use the same member and the same
// generation (attachment), or each connection would fence the others. A read-only connection has a group of its own,
// and so has a connection with the export option `reconnects` (rule D7).
type group struct {
	key   groupKey
	disks []*Disk       // guarded by Door.mu
	lock  chan struct{} // a cancellable lock, held while searching for a member and while attaching

	mu       sync.Mutex // never held while blocking
	route    *route     // the member that the connections use; nil before the first connection to a member
	trail    volume.Trail
	attached bool // the client has attached; written under both lock and mu
	layout   Layout
	next     record.ServerID // a member that has passed a probe, so the next search prefers it
}

type groupKey struct {
	volume   record.VolumeID
	identity string
	token    uint64
	program  string // Origin.Program
}

// route is the member that a client's connections currently use, with the one attachment that they share there. Ending
// a route ends all its upstreams.
type route struct {
	id     uint64
	member record.ServerID
	ctx    context.Context
	end    context.CancelCauseFunc
}

func newRoute(member record.ServerID) *route {
	r := &route{id: rand.Uint64() | 1, member: member}
	r.ctx, r.end = context.WithCancelCause(context.Background())
	return r
}

var errAbandoned = errors.New("the client abandoned requests on another connection, so the requests under way on this connection are given up too")

// join adds a disk to the group of its client's connections. If the client has no group yet, the new group begins with
// the volume's servers in layout, and the client's earlier progress in trail.
func (d *Door) join(disk *Disk, layout Layout, trail volume.Trail) {
	r := &disk.request
	key := groupKey{r.ID, r.Identity, r.Export.Token, disk.origin.Program}
	disk.group = &group{key: key, lock: make(chan struct{}, 1), layout: layout, trail: trail, attached: trail.Gen != 0}
	d.mu.Lock()
	defer d.mu.Unlock()
	if r.Export.ReadOnly || r.Export.Reconnects {
		disk.group.disks = []*Disk{disk}
		return
	}
	// A client whose connections have all ended starts afresh, even if their disks are not closed yet.
	if g := d.groups[key]; g != nil && g.isConnectedLocked() {
		disk.group = g
		g.watchRepeats(disk)
		// The new connection may repeat writes of a closed connection that are still on their way. End the route, so
		// that those old writes have an older generation than the repeated ones.
		if route := g.liveRoute(); route != nil && slices.ContainsFunc(g.disks, func(o *Disk) bool { return o.client.Gone() && o.busy() }) {
			route.end(errAbandoned)
		}
	}
	d.groups[key] = disk.group
	disk.group.disks = append(disk.group.disks, disk)
}

// isConnectedLocked reports whether one of the group's connections is open. The caller holds Door.mu.
func (g *group) isConnectedLocked() bool {
	return slices.ContainsFunc(g.disks, func(o *Disk) bool { return !o.client.Gone() })
}

// leave removes a disk from its group. It forgets an empty group, and reports whether it is empty. left is set if
// the client has ended the connection.
func (d *Door) leave(disk *Disk, left bool) (empty bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	g := disk.group
	g.forgetElders(disk)
	if i := slices.Index(g.disks, disk); left && i > 0 {
		for _, elder := range g.disks[:i] {
			elder.outlived.Store(true)
		}
	}
	g.disks = slices.DeleteFunc(g.disks, func(o *Disk) bool { return o == disk })
	if len(g.disks) == 0 && d.groups[g.key] == g {
		delete(d.groups, g.key)
	}
	return len(g.disks) == 0
}

// release unlocks g.lock.
func (g *group) release() { <-g.lock }

// liveRoute returns the current route, or nil if it has ended.
func (g *group) liveRoute() *route {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.route == nil || g.route.ctx.Err() != nil {
		return nil
	}
	return g.route
}

func (g *group) current() (volume.Trail, Layout) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.trail, g.layout
}

func (g *group) hasAttached() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.attached
}

// advance records a journal position that the client has seen. The client may later continue only at a member whose
// journal includes that position.
func (g *group) advance(at epochs.Point) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if at.Seq > g.trail.Seen.Seq {
		g.trail.Seen = at
	}
}

// noteView stores the client's view. Of concurrent reads, the earliest counts.
func (g *group) noteView(at epochs.Point) {
	g.advance(at) // the number means nothing at a member with another history
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.trail.View == 0 || at.Seq < g.trail.View {
		g.trail.View = at.Seq
	}
}

func (g *group) setLayout(l Layout) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(l.Copies) > 0 {
		g.layout = l
	}
}

// attach registers the client as a writer on upstream l, and stores the new generation in the group's trail (rules D1
// and D3). first applies if the client has not attached before (rule D6).
func (g *group) attach(l *upstream, first volume.First) error {
	if err := clock.Take(l.ctx, g.lock); err != nil {
		return err
	}
	defer g.release()
	if err := l.route.ctx.Err(); err != nil { // another connection of the client may already have attached elsewhere
		return err
	}
	if _, err := l.SizeNow(l.ctx); err != nil { // only for its side effect: the reply updates l.Position
		g.fenceStalledWrite(l.disk)
		return err
	}
	asOf := l.Position().Seq // read before the check for a stall, so that asOf covers a stall after that check
	if at := l.disk.lastNoWait.Load(); time.Since(at.time) > firstWriteStall {
		g.fenceStalledWrite(l.disk)
	}
	trail, _ := g.current()
	trail.AsOf = asOf
	trail.Handshake = l.disk.request.Handshake
	if !g.attached {
		if err := l.disk.takeName(l.ctx, first.Takeover); err != nil {
			return err
		}
		trail.First = &first
		if l.disk.request.Export.Reconnects && !first.Takeover {
			trail.Gen = l.disk.openedAt
		}
	}
	gen, err := l.Attach(l.ctx, trail)
	if err == nil {
		g.advance(l.Position())
		if attached := l.disk.origin.Attached; attached != nil {
			attached()
		}
	} else if endsUpstream(err) {
		g.fenceStalledWrite(l.disk)
	} else {
		l.disk.freeName()
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case err == nil:
		g.attached = true
		g.trail.Gen = gen
		g.trail.Lost = nil
		g.trail.Unsure = nil
	case endsUpstream(err):
		g.trail.Lost = append(slices.Clone(trail.Lost[max(0, len(trail.Lost)+1-lostMax):]), l.route.id)
		if l.disk.patient && !slices.Contains(trail.Unsure, l.route.member) {
			g.trail.Unsure = append(slices.Clone(trail.Unsure), l.route.member)
		}
	}
	return err
}

// fenceStalledWrite is called when a client's first write has stalled (rule D4). It sets the client's generation to the
// volume's position from before that write arrived, so that any attachment since then supersedes the client.
func (g *group) fenceStalledWrite(d *Disk) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !d.patient && g.trail.Gen == 0 {
		g.trail.Gen = d.lastNoWait.Load().seq
	}
}
