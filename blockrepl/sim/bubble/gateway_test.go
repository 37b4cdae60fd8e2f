package bubble

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/share/election"
	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
	"github.com/blockrepl/blockrepl/blockrepl/share/notice"
	"github.com/blockrepl/blockrepl/nbd/nbdclient"
)

// Each machine can run the real gateway.Run on a simulated host. The host attaches volumes over NBD as `blockrepl attach`
// does, and models the kernel's lease of the address. While it answers, it acts as the share's client: it writes to the
// volume and stores the share's state, and the next holder checks both.

const (
	shareWriteEvery = 200 * time.Millisecond
	shareOffset     = 1<<20 - blockSectors*sector // beyond what a user writes
)

var (
	shareClient = gateway.Connection{Client: netip.MustParseAddrPort("10.0.0.99:700"), Port: 3260}
	errSpoiled  = errors.New("spoiled on purpose")
)

// gateways are the gateways of a fleet.
type gateways struct {
	*fleet
	hosts []*shareHost // by machine

	mu       sync.Mutex // guards the fields below, and the mutable ones of the types in this file
	served   map[string]*servedShare
	count    uint64
	stranger bool // a foreign host answers at every share's address
	asleep   bool // the client of every share has lost its connection
}

// servedShare is what the clients of a share know.
type servedShare struct {
	takes       int
	newest      uint64 // the highest generation at which a tenure has begun
	data, state candidates
	addresses   map[*shareHost]time.Time // until when each kernel keeps the address
	definition  gateway.Share            // as the last holder has applied it
	holding     *holding                 // that has served the last write
	writtenAt   time.Time
	pause       time.Duration     // the longest between two writes
	expired     []election.Expiry // that the holder has not passed on yet
}

// candidates are the values that a read may return. They are nil if any may.
type candidates []uint64

// shareHost is the host of a gateway. It outlives the gateway's processes.
type shareHost struct {
	*gateways
	m         *machine
	life      *gatewayLife // nil if no gateway runs
	unplugged bool
	obstacle  string
	loadedAt  time.Time // a check waits until then for the kernel's modules
	spoiled   bool      // exports fail
	stuck     string    // the volume whose export hangs
	space     *client.ShareSpace
	declines  string    // checks fail for a share with this initiator
	updatedAt time.Time // updates fail until then
}

// gatewayLife is one process of a gateway. It implements gateway.Host.
type gatewayLife struct {
	*shareHost
	alive      context.Context
	kill, stop func()
	ended      chan struct{}
	woken      chan struct{} // not nil while the process hangs
}

func (g *gateways) with(f func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	f()
}

func guarded[T any](g *gateways, f func() T) T {
	g.mu.Lock()
	defer g.mu.Unlock()
	return f()
}

func startGateways(f *fleet) *gateways {
	g := &gateways{fleet: f, served: map[string]*servedShare{}}
	for _, m := range f.machines {
		h := &shareHost{gateways: g, m: m}
		g.hosts = append(g.hosts, h)
		h.start()
	}
	return g
}

func (h *shareHost) start() {
	l := &gatewayLife{shareHost: h, ended: make(chan struct{})}
	l.alive, l.kill = context.WithCancel(h.ctx)
	ctx, stop := context.WithCancel(l.alive)
	l.stop = stop
	h.with(func() { h.life = l })
	h.running.Go(func() {
		defer close(l.ended)
		defer l.kill()
		err := gateway.Run(ctx, gateway.Options{Host: l, Client: client.NewWithTransport(client.DefaultAddr, l),
			Logger: notice.Tap(slog.New(logHandler{w: h.world, name: "gateway " + h.m.name})), Serves: func(gateway.Share) bool { return true }})
		h.tracef("gateway %s has ended: %v", h.m.name, err)
	})
}

// end stops the gateway, or kills it. A planned stop is waited for.
func (h *shareHost) end(planned bool) {
	l := guarded(h.gateways, func() *gatewayLife { return h.life })
	if planned {
		l.stop()
		<-l.ended
	}
	l.kill()
}

// hang stops the gateway's reports, and its calls of Silence.
func (h *shareHost) hang() (wake func()) {
	l := guarded(h.gateways, func() *gatewayLife { return h.life })
	woken := make(chan struct{})
	h.with(func() { l.woken = woken })
	return func() {
		h.with(func() { l.woken = nil })
		close(woken)
	}
}

// awake waits while the process hangs, and returns an error if it is dead.
func (l *gatewayLife) awake() error {
	if woken := guarded(l.gateways, func() chan struct{} { return l.woken }); woken != nil {
		select {
		case <-woken:
		case <-l.alive.Done():
		}
	}
	return l.alive.Err()
}

func (l *gatewayLife) RoundTrip(q *http.Request) (*http.Response, error) {
	if err := l.awake(); err != nil {
		return nil, err
	}
	response, err := l.m.RoundTrip(q)
	if dead := l.awake(); err == nil && dead != nil {
		response.Body.Close()
		return nil, dead
	}
	return response, err
}

func (l *gatewayLife) CleanUp(context.Context) error {
	l.with(func() {
		for _, s := range l.served {
			delete(s.addresses, l.shareHost)
		}
	})
	return nil
}

func (l *gatewayLife) Check(s gateway.Share) error {
	if slices.Contains(s.Initiators, guarded(l.gateways, func() string { return l.declines })) {
		return errSpoiled
	}
	if wait := time.Until(guarded(l.gateways, func() time.Time { return l.loadedAt })); wait > 0 {
		sleep(l.alive, wait)
	}
	if obstacle := guarded(l.gateways, func() string { return l.obstacle }); obstacle != "" {
		return errors.New(obstacle)
	}
	return nil
}

func (h *shareHost) address() netip.Addr { return netip.AddrFrom4([4]byte{10, 0, 0, byte(h.m.i + 1)}) }

func (l *gatewayLife) Probe(ctx context.Context, _ gateway.Share, addresses []netip.Addr) (gateway.Reach, error) {
	reach := gateway.Reach{Own: l.address(), Carrier: true}
	l.with(func() {
		for _, address := range addresses {
			isHost := slices.ContainsFunc(l.hosts, func(h *shareHost) bool { return h.address() == address && !h.unplugged })
			if !l.unplugged && (isHost || address == shareClient.Client.Addr()) {
				reach.Answered = append(reach.Answered, address)
			}
		}
	})
	if len(reach.Answered) < len(addresses) {
		sleep(ctx, 450*time.Millisecond)
	}
	return reach, nil
}

func (l *gatewayLife) FindStranger(ctx context.Context, s gateway.Share) (found string, _ error) {
	l.with(func() {
		if l.stranger && !l.unplugged {
			found = "the stranger"
		}
		for _, other := range l.hosts {
			if share := l.served[s.Serial]; share != nil && other != l.shareHost && !l.unplugged && !other.unplugged && time.Now().Before(share.addresses[other]) {
				found = other.m.name
			}
		}
	})
	if found == "" {
		sleep(ctx, 150*time.Millisecond)
	}
	return found, nil
}

// holding implements gateway.Holding.
type holding struct {
	*gatewayLife
	share  *servedShare
	name   client.ExportName
	saved  string
	since  uint64
	lost   chan struct{}
	lasts  context.Context // ends when the device is disconnected
	cut    func()
	writer sync.WaitGroup
	state  gateway.State

	// One goroutine at a time uses these: that of Take, of Export, and then the writer.
	tenure *client.Tenure
	conn   *export
}

func (l *gatewayLife) Take(ctx context.Context, s gateway.Share, clientName string) (gateway.Holding, error) {
	h := &holding{gatewayLife: l, tenure: client.NewTenure(true), lost: make(chan struct{}), name: client.ExportName{Volume: s.Volume, ID: s.VolumeID, Client: clientName}}
	h.lasts, h.cut = context.WithCancel(l.alive)
	keep := context.AfterFunc(ctx, h.cut)
	if err := h.connect(); err != nil || !keep() {
		h.cut()
		return nil, errors.Join(err, ctx.Err())
	}
	h.saved = h.tenure.Save()
	if _, err := fmt.Sscan(h.saved[strings.LastIndex(h.saved, " "):], &h.since); err != nil || h.since == 0 {
		l.errorf("the tenure %q has no beginning", h.saved)
	}
	l.with(func() {
		if l.served[s.Serial] == nil {
			l.served[s.Serial] = &servedShare{state: candidates{0}, addresses: map[*shareHost]time.Time{}}
		}
		h.share = l.served[s.Serial]
		h.share.takes++
		h.share.newest = max(h.share.newest, h.since)
	})
	return h, nil
}

func (h *holding) connect() (err error) {
	p := h.m.process()
	if p == nil {
		return errOff
	}
	h.conn, err = openUnder(h.lasts, h.tenure, p.port, p, h.name, 4*peerTimeout)
	return err
}

// do repeats a request until it has a reply. It hangs once the volume is lost, until the device is disconnected.
func (h *holding) do(r nbdclient.Request) error {
	for ; h.lasts.Err() == nil; sleep(h.lasts, peerTimeout/10) {
		if h.conn == nil && errors.Is(h.connect(), client.ErrLost) {
			close(h.lost)
			<-h.lasts.Done()
		}
		if h.conn == nil {
			continue
		}
		err := h.conn.do(new(r), forEver)
		if _, replied := errors.AsType[*nbdclient.ReplyError](err); err == nil || replied {
			return err
		}
		h.conn.drop()
		h.conn = nil
	}
	return h.lasts.Err()
}

// change gives the data or the state a new value with store, which must fail if a later tenure has begun before.
func (h *holding) change(r *candidates, store func(uint64) error) error {
	var n uint64
	var fenced bool
	h.with(func() {
		h.count++
		n = h.count
		if fenced = h.since < h.share.newest; !fenced && *r != nil {
			*r = append(*r, n)
		}
	})
	err := store(n)
	h.with(func() {
		if err == nil && fenced {
			h.errorf("gateway %s has stored something after a takeover", h.m.name)
		} else if err == nil && h.since == h.share.newest {
			*r = candidates{n}
		}
	})
	return err
}

// see checks the value that a new holder finds. Every later holder must find it too, or a later one.
func (h *holding) see(what string, r *candidates, n uint64) {
	h.with(func() {
		if h.since < h.share.newest {
			return
		}
		if *r != nil && !slices.Contains(*r, n) {
			h.errorf("gateway %s finds %d as the share's %s, want one of %v", h.m.name, n, what, *r)
		}
		*r = candidates{n}
	})
}

func (h *holding) Tenure() string        { return h.saved }
func (h *holding) Lost() <-chan struct{} { return h.lost }

func (h *holding) Export(ctx context.Context, s gateway.Share, state gateway.State) error {
	defer context.AfterFunc(ctx, h.cut)()
	if guarded(h.gateways, func() bool { return h.stuck == s.Volume }) {
		<-h.lasts.Done()
	}
	block := make([]byte, blockSectors*sector)
	err := h.do(nbdclient.Request{Cmd: nbdclient.Read, Off: shareOffset, Len: int64(len(block)), Data: block})
	if _, damaged := errors.AsType[*nbdclient.ReplyError](err); err != nil && !damaged {
		return err
	}
	if err == nil {
		h.see("data", &h.share.data, numbers(block)[0])
	}
	text, err := state.Load(h.lasts)
	if err != nil {
		return err
	}
	var n uint64
	_, _ = fmt.Sscan(string(text), &n) // a new share has no text
	h.see("state", &h.share.state, n)
	if err := errors.Join(h.Check(), h.Update(ctx, s)); err != nil {
		return err
	}
	h.state = state
	h.writer.Add(1)
	h.running.Go(h.write)
	return nil
}

// write is the share's client.
func (h *holding) write() {
	defer h.writer.Done()
	for round := 0; h.lasts.Err() == nil; sleep(h.lasts, shareWriteEvery) {
		if !guarded(h.gateways, h.isReached) {
			continue
		}
		err := h.change(&h.share.data, func(n uint64) error {
			block := make([]byte, blockSectors*sector)
			fill(block, n)
			return h.do(nbdclient.Request{Cmd: nbdclient.Write, Off: shareOffset, Len: int64(len(block)), Data: block})
		})
		if err != nil {
			continue
		}
		h.with(func() {
			if !h.share.writtenAt.IsZero() {
				h.share.pause = max(h.share.pause, time.Since(h.share.writtenAt))
			}
			h.share.writtenAt = time.Now()
			h.share.holding = h
		})
		if round++; round%4 == 0 {
			_ = h.store(h.lasts) // the next holder checks the outcome
		}
	}
}

func (h *holding) store(ctx context.Context) error {
	return h.change(&h.share.state, func(n uint64) error { return h.state.Store(ctx, fmt.Append(nil, n)) })
}

// isReached reports whether the client reaches this holding. The caller holds the mutex.
func (h *holding) isReached() bool {
	return time.Now().Before(h.share.addresses[h.shareHost]) && !h.unplugged
}

func (h *holding) Update(_ context.Context, s gateway.Share) error {
	if time.Now().Before(guarded(h.gateways, func() time.Time { return h.updatedAt })) {
		return errSpoiled
	}
	h.with(func() { h.share.definition = s })
	return nil
}

func (h *holding) Check() error {
	if guarded(h.gateways, func() bool { return h.spoiled }) {
		return errSpoiled
	}
	return nil
}

func (h *holding) Renew(lease time.Duration, _ []gateway.Connection) error {
	h.with(func() {
		if h.alive.Err() != nil {
			return
		}
		for other, until := range h.share.addresses {
			if other != h.shareHost && time.Now().Before(until) {
				h.errorf("the gateways %s and %s both answer at the share's address", h.m.name, other.m.name)
			}
		}
		h.share.addresses[h.shareHost] = time.Now().Add((lease + time.Second - 1).Truncate(time.Second))
	})
	return nil
}

func (h *holding) Silence() error {
	if h.awake() == nil {
		h.with(func() { delete(h.share.addresses, h.shareHost) })
	}
	return nil
}

func (h *holding) Connections() ([]gateway.Connection, error) {
	if guarded(h.gateways, func() bool { return h.isReached() && !h.asleep }) {
		return []gateway.Connection{shareClient}, nil
	}
	return nil, nil
}

func (h *holding) Expiries() (expired []election.Expiry) {
	h.with(func() { expired, h.share.expired = h.share.expired, nil })
	return expired
}

func (*holding) SetCutOff(bool) {}

func (h *holding) Space() *client.ShareSpace {
	return guarded(h.gateways, func() *client.ShareSpace { return h.space })
}

func (h *holding) Release(context.Context, bool) error {
	err := h.Silence()
	h.cut()
	h.writer.Wait()
	return err
}

// only returns the one share that gateways have served. The caller holds the mutex.
func (g *gateways) only() *servedShare { return slices.Collect(maps.Values(g.served))[0] }

// holder returns the host that has served the last write of any share, or nil.
func (g *gateways) holder() (h *shareHost) {
	var last time.Time
	g.with(func() {
		for _, s := range g.served {
			if s.writtenAt.After(last) {
				last, h = s.writtenAt, s.holding.shareHost
			}
		}
	})
	return h
}
