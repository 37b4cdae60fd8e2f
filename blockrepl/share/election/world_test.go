package election

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// A world plays one share on a few hosts, in steps of a tick. It has the real Gateways and Masters, and models the
// volume's fence and failover, the kernel's lease of the address, and a client.

const (
	tick = 10 * time.Millisecond
	// The times are the slow end of what real hosts need.
	failoverTime = 2500 * time.Millisecond
	takeTime     = 300 * time.Millisecond
	exportTime   = 1500 * time.Millisecond
	releaseTime  = 300 * time.Millisecond
	probeTime    = 500 * time.Millisecond
	searchTime   = 150 * time.Millisecond
)

var (
	theClient   = Connection{Client: netip.MustParseAddrPort("10.0.0.99:700"), Port: 2049}
	errInjected = errors.New("injected")
)

type world struct {
	t      *testing.T
	seed   uint64
	rng    *rand.Rand
	now    time.Duration
	events map[time.Duration][]func()
	trace  []string
	hosts  []*host
	delay  time.Duration // of a message, at most
	export time.Duration // how long an export takes

	volume    Volume
	through   *host // the server of the newest attachment
	leader    *host
	master    *Master // nil while the volume has none
	ledAt     time.Duration
	decidedAt time.Duration

	share Definition

	clientOff bool
	shared    bool // the volume has the option shared
	stranger  bool // a foreign host answers at the share's address
	unheard   bool // a search finds no other gateway, because its answers are lost
	takes     int
	claims    int // how often a host has begun to answer at the share's address
	servedAt  time.Duration
	pause     time.Duration // the longest since the last call of measure
}

type host struct {
	w       *world
	name    string
	address netip.Addr
	process *process // nil if the gateway does not run

	offServers, offClients, noCarrier bool
	cordoned, serverStops             bool
	takeFails, takeHangs, takesLate   bool
	exportFails, exportBroken         bool
	releaseHangs                      bool
	searchFails                       bool

	// The kernel keeps these when the process dies.
	token        uint64
	exported     bool
	addressUntil time.Duration
	earlier      []Connection // as of the last announcement of the address
}

type process struct {
	Gateway
	*host
	id, number uint64
	reportAt   time.Duration
	prompted   bool
	hung       bool
	stopping   bool
	canceled   bool
	holdsBack  bool // new connections wait for a search
}

func newWorld(t *testing.T, seed uint64, hosts int) *world {
	w := &world{t: t, seed: seed, rng: rand.New(rand.NewPCG(seed, 0)), events: map[time.Duration][]func(){}, delay: 2 * tick, export: exportTime}
	w.share.Kind = client.ShareNFS
	w.share.Address = netip.MustParsePrefix("10.0.0.200/24")
	for i := range hosts {
		h := &host{w: w, name: string(rune('a' + i)), address: netip.AddrFrom4([4]byte{10, 0, 0, byte(i + 1)})}
		w.hosts = append(w.hosts, h)
		h.start()
	}
	w.lead(w.hosts[0])
	return w
}

func (w *world) logf(format string, args ...any) {
	w.trace = append(w.trace, fmt.Sprintf("%v: ", w.now)+fmt.Sprintf(format, args...))
}

func (w *world) failf(format string, args ...any) {
	w.t.Helper()
	w.t.Fatalf("seed %d at %v: %s\n%s", w.seed, w.now, fmt.Sprintf(format, args...), strings.Join(w.trace[max(0, len(w.trace)-60):], "\n"))
}

func (w *world) upTo(d time.Duration) time.Duration { return time.Duration(w.rng.Int64N(int64(d))) }

func (w *world) after(d time.Duration, f func()) {
	at := (w.now + d + tick).Truncate(tick)
	w.events[at] = append(w.events[at], f)
}

func (w *world) lead(h *host) {
	w.logf("%s leads", h.name)
	w.leader = h
	w.master = NewMaster("volume", h.name, w.now)
}

// run lets time pass, and checks the invariants after each tick.
func (w *world) run(d time.Duration) {
	w.t.Helper()
	for end := w.now + d; w.now < end; {
		w.now += tick
		for _, f := range w.events[w.now] {
			f()
		}
		delete(w.events, w.now)
		w.stepMaster()
		for _, h := range w.hosts {
			if p := h.process; p != nil && !p.hung {
				p.step()
			}
		}
		w.check()
	}
}

func (w *world) stepMaster() {
	if w.master != nil && w.leader.offServers {
		w.master = nil
		w.ledAt = w.now + failoverTime
	}
	if i := slices.IndexFunc(w.hosts, func(h *host) bool { return !h.offServers }); w.master == nil && w.now >= w.ledAt && i >= 0 {
		w.lead(w.hosts[i])
	}
	if w.master != nil && w.now-w.decidedAt >= ReportEvery {
		w.decide()
		w.prompt()
	}
}

func (w *world) decide() {
	v := w.volume
	v.Attached = v.Attached && !w.through.offServers
	v.IsCordoned = func(server string) bool { return w.hosts[server[0]-'a'].cordoned }
	w.decidedAt = w.now
	w.master.Decide(w.now, v)
}

func (w *world) prompt() {
	for _, s := range w.master.Prompts() {
		if p := w.hosts[s.Gateway[0]-'a'].process; p != nil && !p.offServers {
			w.after(w.upTo(w.delay), func() { p.prompted = true })
		}
	}
}

// attach commits a takeover, and returns its token.
func (w *world) attach(name string, through *host) uint64 {
	v := &w.volume
	v.AsOf++
	v.Writer = name
	v.Token = v.AsOf
	v.Attached = true
	w.through = through
	if gateway, ok := GatewayOf(name); ok {
		v.Gateways = append([]string{gateway}, slices.DeleteFunc(slices.Clone(v.Gateways), func(o string) bool { return o == gateway })...)
		w.takes++
	}
	w.logf("%s has the volume", name)
	return v.Token
}

func (h *host) hasAddress() bool { return h.w.now < h.addressUntil }
func (h *host) hasVolume() bool  { return h.w.volume.IsHeldBy(h.name, h.token) }
func (h *host) runs() bool       { return h.process != nil && !h.process.hung }

// server returns the host that serves the client, or nil.
func (w *world) server() *host {
	for _, h := range w.hosts {
		if h.hasAddress() && h.exported && !h.exportBroken && h.hasVolume() && !h.offClients && !h.noCarrier && !h.offServers && w.master != nil {
			return h
		}
	}
	return nil
}

func (w *world) check() {
	w.t.Helper()
	if w.server() != nil {
		w.servedAt = w.now
	}
	w.pause = max(w.pause, w.now-w.servedAt)
	answering := 0
	for _, h := range w.hosts {
		if h.hasAddress() {
			answering++
		}
	}
	if answering > 1 {
		w.failf("two hosts answer at the share's address")
	}
}

// start starts a gateway, which first cleans up.
func (h *host) start() {
	h.withdraw()
	h.process = &process{Gateway: Gateway{floats: true}, host: h, id: h.w.rng.Uint64(), reportAt: h.w.now + h.w.upTo(ReportEvery)}
	h.process.Define(&h.w.share)
}

func (h *host) withdraw() {
	if h.hasVolume() && !h.offServers {
		h.w.volume.Attached = false
	}
	h.token = 0
	h.exported = false
	h.exportBroken = false
	h.addressUntil = 0
}

func (p *process) stop() {
	p.stopping = true
	p.Stop(p.w.now)
}

// after runs f in the process, once the process does not hang.
func (p *process) after(d time.Duration, f func()) {
	p.w.after(d, func() {
		switch {
		case p.process != p:
		case p.hung:
			p.after(0, f)
		default:
			f()
		}
	})
}

// when runs f after d, and once isReady reports true. If the call is canceled before, it runs fail instead.
func (p *process) when(d time.Duration, isReady func() bool, f func(), fail func()) {
	p.after(d, func() {
		switch {
		case isReady():
			f()
		case p.canceled && !p.takesLate:
			fail()
		default:
			p.when(0, isReady, f, fail)
		}
	})
}

func (p *process) reachesMaster() bool { return !p.offServers && p.w.master != nil }

func (p *process) step() {
	w := p.w
	if p.host.token != 0 && !p.hasVolume() && p.reachesMaster() && w.rng.IntN(20) == 0 {
		p.Lose(w.now, "the device was refused")
	}
	for step := p.Next(w.now); step.Call != NoCall; step = p.Next(w.now) {
		p.carryOut(step)
	}
	if p.WakeAt() <= w.now {
		w.failf("%s wants to wake in the past", p.name)
	}
	if p.Finished() {
		p.host.process = nil
	} else if p.News() || p.prompted || w.now >= p.reportAt {
		p.report()
	}
}

func (p *process) report() {
	w := p.w
	p.number++
	p.prompted = false
	p.reportAt = w.now + ReportEvery
	from := Sender{Gateway: p.name, Process: p.id, Number: p.number, Stopping: p.stopping || p.serverStops, Server: p.name}
	r, ok := p.Report(w.now, p.number)
	if !ok {
		return
	}
	sentAt := w.now
	w.after(w.upTo(w.delay), func() {
		var order *Order
		if p.reachesMaster() && w.master.Hear(w.now, from, r) {
			w.decide()
			order = new(w.master.Order(p.name))
			w.prompt()
		}
		p.after(w.upTo(w.delay), func() { p.Obey(w.now, from.Number, sentAt, order) })
	})
}

func errorIf(fails bool) error {
	if fails {
		return errInjected
	}
	return nil
}

func (p *process) carryOut(step Step) {
	w := p.w
	h := p.host
	if step.Call <= CallCancel || step.Call == CallSilence {
		w.logf("%s: call %d, lost %t, because %q", p.name, step.Call, step.Lost, p.reason)
	}
	if step.Call <= CallCancel {
		p.canceled = step.Call == CallCancel
	}
	if (step.Call == CallCancel || step.Lost) && h.hasAddress() {
		w.failf("%s disconnects its device while it has the address", p.name)
	}
	switch step.Call {
	case CallTake:
		p.when(takeTime, func() bool { return p.reachesMaster() && !p.takeHangs }, p.take, func() { p.Taken(w.now, 0, errInjected) })
	case CallExport:
		if h.token == 0 {
			w.failf("%s exports a volume that it has not taken", p.name)
		}
		p.when(w.export, func() bool { return p.reachesMaster() && p.hasVolume() }, func() {
			h.exported = !p.exportFails
			p.Exported(w.now, errorIf(p.exportFails))
		}, func() { p.Exported(w.now, errInjected) })
	case CallUpdate:
		p.after(tick, func() { p.Updated(w.now, nil) })
	case CallRelease:
		p.release(step.Lost)
	case CallRenew:
		if !h.exported {
			w.failf("%s answers without an export", p.name)
		}
		if !h.hasAddress() {
			w.logf("%s answers", p.name)
			h.earlier = step.Earlier
			w.claims++
		}
		h.addressUntil = w.now + (step.Lease + time.Second - 1).Truncate(time.Second) + w.upTo(kernelLateMax)
		p.Renewed(w.now, nil)
	case CallSilence:
		h.addressUntil = 0
		p.Silenced(w.now, nil)
	case CallCheck:
		p.holdsBack = step.CutOff
		var open []Connection
		if !w.clientOff && w.server() == h {
			open = []Connection{theClient}
		}
		p.Checked(w.now, open, errorIf(p.exportBroken))
	case CallFindStranger:
		p.after(searchTime, func() { p.Searched(w.now, p.hears(), errorIf(p.searchFails)) })
	case CallInspect:
		p.inspect(step.Addresses)
	}
}

// hears returns another host that answers at the share's address, or "".
func (h *host) hears() string {
	switch {
	case h.offClients || h.noCarrier:
	case h.w.stranger:
		return "the stranger"
	case h.w.unheard:
	case slices.ContainsFunc(h.w.hosts, func(o *host) bool { return o != h && o.hasAddress() && !o.offClients && !o.noCarrier }):
		return "another gateway"
	}
	return ""
}

func (p *process) take() {
	if !p.takeFails {
		name := ClientName(p.name)
		if p.w.shared {
			name = CommonClientName
		}
		p.host.token = p.w.attach(name, p.host)
	}
	p.Taken(p.w.now, p.host.token, errorIf(p.takeFails))
}

func (p *process) release(lost bool) {
	p.after(tick, func() { p.addressUntil = 0 })
	p.when(releaseTime, func() bool { return lost || p.reachesMaster() && p.hasVolume() && !p.releaseHangs }, func() {
		p.withdraw()
		p.Released(p.w.now, nil)
	}, func() { p.Released(p.w.now, errInjected) })
}

func (p *process) inspect(addresses []netip.Addr) {
	found := Inspection{Own: p.address, Probed: true}
	for _, address := range addresses {
		isOn := slices.ContainsFunc(p.w.hosts, func(h *host) bool { return h.address == address && !h.offClients && !h.noCarrier })
		if !p.offClients && (isOn || address == theClient.Client.Addr() && !p.w.clientOff) {
			found.Answered = append(found.Answered, address)
		}
	}
	took := probeTime
	if len(found.Answered) == len(addresses) {
		took = 0
	}
	if p.noCarrier {
		found = Inspection{Obstacle: "no carrier"}
	}
	p.after(took, func() { p.Inspected(found) })
}

// served returns a world in which host a has served the client for a while.
func served(t *testing.T, seed uint64, hosts int) *world {
	t.Helper()
	w := newWorld(t, seed, hosts)
	w.run(10*time.Second + w.upTo(2*time.Second))
	if w.server() != w.hosts[0] || w.takes != 1 {
		w.failf("the master's host does not serve the share, or not at the first attempt")
	}
	w.measure()
	return w
}

// measure returns the longest pause and the number of takeovers since its last call.
func (w *world) measure() (pause time.Duration, takes int) {
	pause, takes = w.pause, w.takes
	w.pause, w.takes = 0, 0
	return pause, takes
}

// wantStatus fails unless the master's status has that state, and its reason contains the text.
func (w *world) wantStatus(state client.ShareState, text string) {
	w.t.Helper()
	if got := w.master.Status(); got.State != state || !strings.Contains(got.Reason, text) {
		w.failf("the status is %+v, want %s with %q", got, state, text)
	}
}

// move is the operator's command.
func (w *world) move(to string) error {
	w.decide()
	_, err := w.master.Move(to, false)
	w.decide()
	w.prompt()
	return err
}
