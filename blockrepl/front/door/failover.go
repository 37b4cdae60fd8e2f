package door

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/blockrepl/blockrepl/nbd"
)

// Comes from: a Disk that has no upstream. Does: finds a member of the volume, attaches there, and resends the writes
// that have waited. Goes to: search.go and group.go.

// upstream is a Disk's connection to one member of the volume. It also implements Client, so that the member can check
// or abort the connection.
type upstream struct {
	Upstream
	Info      nbd.Info
	At        string
	layout    Layout     // the volume's master and copies when the upstream was opened
	since     record.Seq // the record number from which the client's use of the volume counts; later upstreams pass it on
	claims    bool
	team      string
	handshake writers.Handshake
	now       nbd.NowReader // serves the reads that need not wait; nil if every read may block
	disk      *Disk
	route     *route

	ctx      context.Context // ends with the disk or the route
	cancel   context.CancelCauseFunc
	writable atomic.Bool   // the door has attached here, and has sent all waiting writes
	replaced chan struct{} // closed once Disk.upstream holds the next upstream
	calls    atomic.Int64  // counts blocking calls in progress. Not a mutex, because waiting for a mutex stops a simulator's clock
	idle     chan struct{} // wakes close when the last blocking call has returned
}

func (l *upstream) Gone() bool { return l.ctx.Err() != nil || l.disk.client.Gone() }

// Abort ends the upstream. The client stays connected.
func (l *upstream) Abort(err error) { l.cancel(err) }

// use calls f unless the upstream has ended.
func (l *upstream) use(f func(*upstream) error) error {
	l.calls.Add(1) // count before checking ctx, so that close either waits for this call or has already ended ctx
	defer l.endCall()
	if l.ctx.Err() != nil {
		return context.Canceled
	}
	return f(l)
}

func (l *upstream) endCall() {
	if l.calls.Add(-1) == 0 && l.ctx.Err() != nil {
		clock.Signal(l.idle)
	}
}

// close ends the upstream, waits for its calls in progress, and closes it. A hung disk may block those calls
// indefinitely.
func (l *upstream) close() {
	l.cancel(net.ErrClosed)
	for l.calls.Load() > 0 {
		<-l.idle
	}
	l.Close()
}

// retire closes a used upstream in the background. A read that is stuck in the local disk cannot be repeated elsewhere,
// because that read still owns the client's buffer. So retire disconnects the client if the upstream has not closed
// within the I/O timeout.
func (d *Disk) retire(l *upstream) {
	d.wg.Go(func() {
		stuck := time.AfterFunc(d.door.cfg.IOTimeout, func() { d.cancel(errSilent) })
		defer stuck.Stop()
		l.close()
	})
}

// discard closes an unused upstream in the background.
func (d *Disk) discard(l *upstream) {
	d.wg.Go(func() {
		l.Leave()
		l.close()
	})
}

// open opens an upstream to the member of route. ctx bounds only the opening.
func (d *Disk) open(ctx context.Context, r Request, route *route) (*upstream, error) {
	l := &upstream{disk: d, route: route, replaced: make(chan struct{}), idle: make(chan struct{}, 1)}
	l.ctx, l.cancel = context.WithCancelCause(d.ctx)
	unhook := context.AfterFunc(route.ctx, func() { l.cancel(context.Cause(route.ctx)) })
	context.AfterFunc(l.ctx, func() { unhook() })
	defer context.AfterFunc(ctx, func() { l.cancel(errSilent) })()
	r.Route = route.id
	var opened Opened
	var err error
	if l.Upstream, opened, err = d.door.connect(l.ctx, route.member, &r, l); err != nil {
		l.cancel(err)
		if endsUpstream(err) && ctx.Err() != nil {
			err = errSilent
		}
		return nil, err
	}
	l.Info = opened.Info
	l.At = opened.At
	l.layout = opened.Layout
	l.since = opened.Since
	l.claims = opened.Claims
	l.team = opened.Team
	l.handshake = opened.Handshake
	l.now, _ = l.Upstream.(nbd.NowReader)
	return l, nil
}

var errSilent = errors.New("no answer")

func (d *Door) connect(ctx context.Context, id record.ServerID, r *Request, c Client) (Upstream, Opened, error) {
	if id == d.cfg.Self {
		return d.cfg.Backend.Connect(ctx, r, c)
	}
	t, err := d.dial(ctx, id, c)
	if err != nil {
		return nil, Opened{}, err
	}
	opened, err := ask[Opened](ctx, t, header{op: opConnect}, &arguments{Request: r})
	if err != nil {
		t.Close()
		return nil, opened, err
	}
	return t, opened, nil
}

// connectFirst opens a new client's first upstream.
func (d *Disk) connectFirst(here bool) (*upstream, error) {
	if here {
		return d.connect(d.ctx, false, true)
	}
	ctx, cancel := context.WithTimeout(d.ctx, openTimeout)
	defer cancel()
	return d.connect(ctx, false, false)
}

// begin attaches a new client on its first upstream if the client takes the volume over from another (rule D5). It also
// clears the takeover from the request, so that later upstreams only resume the client and never repeat the takeover.
// greeted is when the server greeted the client.
func (d *Disk) begin(l *upstream, greeted time.Time) error {
	d.request.Handshake = l.handshake
	export := &d.request.Export
	claims := !l.Info.ReadOnly && (l.claims || export.Takeover)
	if export.Begin {
		export.Since = uint64(l.since)
	}
	export.Begin = false
	export.Takeover = false
	if !claims {
		return nil
	}
	err := nbd.ErrPeerClosed // a client that has disconnected must not take the volume from a later client
	if !d.client.Gone() {
		err = d.group.attach(l, volume.FirstTakeover(greeted))
	}
	if err != nil {
		l.route.end(err)
		d.discard(l)
		return TakeoverError(err)
	}
	return nil
}

// TakeoverError converts the failure of a takeover into an error of nbd.Exports. Package nbd would report an error
// that it does not know as an unknown export.
func TakeoverError(err error) error {
	if endsUpstream(err) { // the takeover may have been committed, so do not report a refusal
		return fmt.Errorf("take the volume over: %w", err)
	}
	return fmt.Errorf("%w: take the volume over: %w", nbd.ErrNotPermitted, err)
}

// connect opens an upstream to the member that the client's other connections use. If the group has no live route,
// connect searches once for a new member.
func (d *Disk) connect(ctx context.Context, resume, here bool) (*upstream, error) {
	g := d.group
	for ctx.Err() == nil {
		route := g.liveRoute()
		if route == nil {
			if err := clock.Take(ctx, g.lock); err != nil {
				return nil, err
			}
			route = g.liveRoute()
			if route == nil {
				defer g.release()
				return d.reroute(ctx, resume, here)
			}
			g.release()
		}
		r := d.request
		if resume {
			r.Resume = d.seenTrail()
		}
		round, cancel := d.door.round(ctx)
		l, err := d.open(round, r, route)
		cancel()
		if err == nil || denied(err) && !resume || ctx.Err() != nil {
			return l, err
		}
		route.end(err)
	}
	return nil, ctx.Err()
}

// seenTrail returns a Trail with only the newest position that the client has seen. It omits the generation, because
// that is stable only while the group's lock is held.
func (d *Disk) seenTrail() *volume.Trail {
	trail, _ := d.group.current()
	return &volume.Trail{Seen: trail.Seen}
}

// reroute searches for a member that serves the client, and makes it the route of all connections in the group. The
// caller holds the group's lock.
func (d *Disk) reroute(ctx context.Context, resume, here bool) (l *upstream, err error) {
	g := d.group
	self := d.door.cfg.Self
	r := d.request
	var lost record.ServerID
	g.mu.Lock()
	trail := g.trail
	layout := g.layout
	next := g.next
	g.next = record.ServerID{}
	if g.route != nil {
		lost = g.route.member
	}
	g.mu.Unlock()
	s := search[*upstream]{members: layout.order(cmp.Or(next, layout.nearest(self)), lost), final: denied, discard: d.discard}
	s.try = func(ctx context.Context, id record.ServerID) (*upstream, error) { return d.open(ctx, r, newRoute(id)) }
	s.prefer = func(first *upstream) record.ServerID { return cmp.Or(next, first.layout.nearest(self)) }
	// A new connection resumes the group's trail too, or it would hide a rollback from the client's other connections.
	if resume || !lost.IsZero() {
		r.Resume = &trail
		s.final = superseded
	}
	if here && r.Resume == nil {
		l, err = s.try(ctx, self)
	} else {
		round, cancel := d.door.round(ctx)
		defer cancel()
		l, err = s.run(round)
	}
	if err != nil {
		return nil, err
	}
	g.setLayout(l.layout)
	g.advance(l.Position())
	g.mu.Lock()
	defer g.mu.Unlock()
	g.route = l.route
	return l, nil
}

// run serves one upstream after another, until the client leaves or must be disconnected.
func (d *Disk) run() {
	l := d.upstream.Load()
	for pause := time.Duration(0); ; {
		began := time.Now()
		cause := d.serve(l)
		l.writable.Store(false)
		d.retire(l)
		if d.client.Gone() {
			cause = nbd.ErrPeerClosed
		}
		if d.ctx.Err() != nil || cause == nbd.ErrPeerClosed || superseded(cause) {
			d.linger(cause)
			d.end(cause)
			return
		}
		l.route.end(cause)
		if !slices.Contains(d.former, l.route.member) {
			d.former = append(d.former, l.route.member)
		}
		lost := time.Now()
		if lost.Sub(began) > pauseMax {
			pause = 0
		}
		clock.Sleep(d.ctx, pause) // back off, because a member may accept every upstream and end it at once
		pause = backoff.Between(pauseMin, pauseMax).Next(pause)
		next, err := d.reconnect()
		if err != nil {
			d.linger(err)
			d.end(err)
			return
		}
		d.log.Info("client continues", "from", l.route.member.String(), "to", next.route.member.String(),
			"reason", cause, "took", time.Since(lost).Round(time.Millisecond))
		d.upstream.Store(next)
		close(l.replaced)
		l = next
		d.stayAttached()
	}
}

// lingerMax is how long an idle client stays connected after it was superseded.
const lingerMax = time.Hour

// linger keeps a superseded client that reconnects and has a token connected until its next read or write, which gets no
// answer. The source of a live migration flushes its disk when it exits. Without a connection it would wait for its whole
// reconnect-delay, because its token is refused.
func (d *Disk) linger(cause error) {
	// Without the option, the client's next connection would join this Disk's group, and be superseded too.
	if r := &d.request; !superseded(cause) || r.Export.Token == 0 || !r.Reconnects() {
		return
	}
	d.freeName()
	for began := time.Now(); !d.busy() && time.Since(began) < lingerMax; {
		if !clock.Sleep(d.ctx, watchEvery) {
			return
		}
	}
}

// stayAttached makes the goroutine run register the client as a writer on a new upstream at once, if the client has
// written before. Otherwise run would wait for the client's next write.
func (d *Disk) stayAttached() {
	if trail, _ := d.group.current(); trail.Gen != 0 && !d.request.Export.ReadOnly {
		clock.Signal(d.wake)
	}
}

// serve attaches on upstream l when writes are waiting, and sends those writes. It returns the cause when l ends.
func (d *Disk) serve(l *upstream) error {
	for {
		select {
		case <-l.ctx.Done():
			return context.Cause(l.ctx)
		case <-d.wake:
		}
		var err error
		if !l.writable.Load() {
			err = d.group.attach(l, volume.First{})
		}
		switch {
		case errors.Is(err, syscall.EPERM): // another client has taken the volume, and this one has never written
			for _, w := range d.unpark() {
				w.finish(err)
			}
			continue
		case err != nil:
			l.cancel(err)
		case d.client.Gone(): // rule D2: after attaching, check that the client is still connected
			l.cancel(nbd.ErrPeerClosed)
		}
		if !d.resend(l) {
			clock.Signal(d.wake) // so that the next upstream sends the waiting writes
			return context.Cause(l.ctx)
		}
	}
}

// resend submits the waiting writes to upstream l, and then lets new writes go to l directly. It returns false if l has
// ended.
func (d *Disk) resend(l *upstream) bool {
	for l.ctx.Err() == nil {
		list := d.unpark()
		if len(list) == 0 {
			l.writable.Store(true)
			return true
		}
		for _, w := range list {
			w.submit(l)
		}
	}
	return false
}

// reconnect searches until a member serves the client. An error means that the client must be disconnected.
func (d *Disk) reconnect() (*upstream, error) {
	var logged time.Time
	var loggedDiverged bool
	var refused time.Time // since when every search has found the volume gone or the client rejected
	for pause := pauseMin; ; pause = backoff.Between(pauseMin, pauseMax).Next(pause) {
		l, err := d.connect(d.ctx, true, false)
		failed, ok := errors.AsType[*searchError](err)
		if !ok {
			return l, err
		}
		switch rejected, lost := d.isGoneOrRejected(failed); {
		case lost != nil:
			return nil, lost
		case !rejected:
			refused = time.Time{}
		case refused.IsZero():
			refused = time.Now()
		case time.Since(refused) >= refusedFor:
			return nil, err
		}
		if !d.patient && !d.reachable() {
			return nil, err
		}
		diverged := errors.Is(errors.Join(failed.errs...), volume.ErrDiverged) // only an operator can end that wait
		if pause == pauseMax && (time.Since(logged) >= time.Minute || diverged && !loggedDiverged) {
			logged = time.Now()
			loggedDiverged = loggedDiverged || diverged
			d.log.Warn("a client waits, because no server of its volume serves the volume yet", "err", err)
		}
		if !clock.Sleep(d.ctx, pause) {
			return nil, err
		}
	}
}

// isGoneOrRejected reports whether a search has failed because the volume is gone, or because its members reject the
// client. It asks the cluster where the volume is, and updates the group's layout. It returns an error only if the door
// has lost its right to the volume.
func (d *Disk) isGoneOrRejected(failed *searchError) (bool, error) {
	round, cancel := d.door.round(d.ctx)
	defer cancel()
	layout, err := d.door.cfg.Locate(round, d.request.ID) // empty after an error
	if errors.Is(err, ErrRightLost) {
		return true, err
	}
	d.group.setLayout(layout)
	if failed.rejects(&layout) {
		return true, nil
	}
	return !layout.Current && d.door.cfg.Gone(round, d.request.Export.Volume, d.request.ID), nil
}

// reachable reports whether another server with a copy accepts tunnels.
func (d *Disk) reachable() bool {
	_, layout := d.group.current()
	return slices.ContainsFunc(layout.Copies, func(id record.ServerID) bool { return d.door.cfg.Peers.CheckTunnel(id) == nil })
}

// end closes the client's connection without a reply.
func (d *Disk) end(cause error) {
	d.cancel(cause)
	d.client.Abort(context.Cause(d.ctx))
	d.mu.Lock()
	d.ended = true
	d.mu.Unlock()
	for _, w := range d.unpark() {
		w.finish(d.closed())
	}
}
