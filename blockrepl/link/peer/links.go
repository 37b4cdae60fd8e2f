// Package peer maintains one link to each other server and carries the messages of all volumes over it. It
// sees volumes only through the Volume interface and makes no replication decisions.
//
//	listen.go            the address for other servers
//	dial.go, accept.go   open a link, from either side
//	pace.go              the servers of a large cluster open a few links at a time
//	handshake.go         both servers identify themselves; TLS
//	trust.go             certificates that the cluster no longer accepts
//	tunnel.go            further connections to a peer, for the clients of a door
//	server.go            peer state that outlasts a link
//	link.go              a running link, and its reader
//	watch.go, heartbeat_monitor.go   its heartbeat, and the silence of the peer
//	users.go             which volumes use a link
//	admit.go             writes wait for the windows of their links (package window)
//	outbox.go            the send queue, with cursor.go for records and flow.go for other data
//	writer.go, unsent.go its writer, which lets control messages overtake data
//	queued.go            tells the peer which data is still on its way
//	gauge.go             how long bytes wait for a connection
//	route.go, merge.go   records that one slave passes on to the others: the master's part, and the slaves'
//	trouble.go           log and status for links that fail or flap
package peer

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/binary"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/loglimit"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/detour"
	"github.com/blockrepl/blockrepl/blockrepl/link/window"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Config configures Links.
type Config struct {
	Cluster     string // must be equal on every server
	Self        record.ServerID
	Incarnation record.Incarnation // of this server's data directory
	Software    string             // see wire.Hello
	Listen      string             // address
	Servers     []ServerAddr       // this server may be among them
	Upgraded    func() bool        // if it is set and returns true, servers of the previous release are refused

	Timeout time.Duration // also the period at which unused links are checked
	Silence time.Duration // the shortest silence after which a peer counts as silent; the limit can grow to Timeout. 0: Timeout
	TLS     *tls.Config   // nil: plain TCP
	Trust   Trust         // nil: every certificate that TLS verifies is accepted
	Net     Net
	Clock   func() replica.Time
	Rand    func() uint64
	Logger  *slog.Logger

	// CopyDelay, if not nil, books n bytes of a background copy, and returns how long they must wait.
	CopyDelay func(n int64) time.Duration

	// Admit, if not nil, may refuse an incoming connection before its handshake.
	Admit func(context.Context, net.Conn) error
	// Guest receives connections that negotiated another application protocol in the TLS handshake, or that showed
	// a certificate for commands. It is nil if TLS offers no such protocol.
	Guest func(net.Conn)
	// Tunnel serves the connections that peers open with DialTunnel. If it is nil, they are rejected.
	Tunnel TunnelFunc

	Up      func()                    // if not nil, is called when a link has come up; it must not block
	Relay   func(*Link, wire.Message) // handles Ask and Answer, which belong to no volume
	Volumes func() []Volume           // the current volumes
	Volume  func(tag uint64) Volume   // nil: this server has none with that tag
	Named   func(name string) bool    // reports whether a local volume has that name
	// Unknown is called when a peer expects a volume that this server lacks. It returns whether the volume is
	// about to be added, or why it cannot be. If Unknown is nil, no volume is added.
	Unknown func(tag uint64, g *wire.StatusMessage) (comes bool, why string)
}

// ServerAddr is where a server listens for its peers. A list may name a server with several addresses, which
// are tried in turn.
type ServerAddr struct {
	ID   record.ServerID
	Addr string // host:port
}

// byServer groups the addresses by server, keeping their order.
func byServer(list []ServerAddr) map[record.ServerID][]string {
	at := map[record.ServerID][]string{}
	for _, a := range list {
		at[a.ID] = append(at[a.ID], a.Addr)
	}
	return at
}

// Net opens the links between servers.
type Net interface {
	Listen(ctx context.Context, addr string) (net.Listener, error)
	Dial(ctx context.Context, addr string) (net.Conn, error)
}

// Links maintains one link to each peer. The server with the lower id dials and redials; the other listens,
// and dials only once, at startup. A new link replaces the old one, since a peer that redials has lost it.
//
// Goroutines: one for each server that is dialled, one that accepts, one for each link that is being
// accepted or was. All end with Stop.
type Links struct {
	hangsFor atomic.Int64 // for how long this server's journal has hung, as a time.Duration; see AnnounceHang

	cfg        Config
	began      replica.Time
	nonce      wire.Nonce
	servers    atomic.Pointer[map[record.ServerID]*server] // the peers; replaced as a whole under configMu
	sessions   atomic.Uint64
	configMu   sync.Mutex
	ln         atomic.Pointer[net.Listener] // nil if not listening; replaced under configMu
	at         string                       // the listen address; guarded by configMu
	seeking    bool                         // this server also dials the peers that normally dial it; guarded by configMu
	handshakes handshakes
	windows    *window.Set
	routing    routing
	expired    loglimit.Lines // limits warnings about expired and revoked certificates, which anyone can present
	// slots and stalledSlots limit the concurrent handshakes that a server of a large cluster starts. stalledSlots is
	// for the peers whose last handshake timed out.
	slots, stalledSlots handshakeSlots
	// notifyMu keeps a link from starting while a volume is exchanged. It is never held while waiting for a link.
	notifyMu sync.Mutex
	ctx      context.Context // ends with Stop
	cancel   context.CancelFunc
	wg       sync.WaitGroup
}

// New returns Links that stay idle until Start.
func New(cfg Config) *Links {
	cfg.TLS = trusting(cfg.TLS, cfg.Trust)
	cfg.Silence = cmp.Or(cfg.Silence, cfg.Timeout)
	ls := &Links{cfg: cfg, began: cfg.Clock(), expired: loglimit.Lines{Burst: 1, Every: expiredEvery}}
	binary.LittleEndian.PutUint64(ls.nonce[:8], cfg.Rand())
	binary.LittleEndian.PutUint64(ls.nonce[8:], cfg.Rand())
	ls.ctx, ls.cancel = context.WithCancel(context.Background())
	ls.at = cfg.Listen
	ls.routing.byVolume = map[Volume]*detour.Router{}
	ls.windows = window.NewSet(func() time.Duration { return cfg.Clock().Sub(ls.began) })
	ls.slots = newHandshakeSlots()
	ls.stalledSlots = newHandshakeSlots()
	servers := map[record.ServerID]*server{}
	for id, at := range byServer(cfg.Servers) {
		if id != cfg.Self {
			servers[id] = newServer(id, at)
		}
	}
	ls.servers.Store(&servers)
	// Start at a random session number, so that sessions of different runs are distinct in the logs.
	// Correctness does not need it: no session state survives a restart.
	ls.sessions.Store(cfg.Rand() >> 40 << 8)
	return ls
}

// Start listens for peers and dials them. It does nothing if there are no other servers and Config.Guest is nil.
func (ls *Links) Start(ctx context.Context) error {
	ls.configMu.Lock()
	defer ls.configMu.Unlock()
	alone := len(ls.others()) == 0
	if alone && ls.cfg.Guest == nil {
		return nil
	}
	err := ls.listen(ctx, ls.at)
	if err != nil && alone { // a single server's volumes work without the listener
		ls.cfg.Logger.Warn("no commands from other hosts", "err", err)
		return nil
	}
	if err != nil {
		return err
	}
	for _, p := range ls.others() {
		ls.reach(p)
	}
	return nil
}

// Stop closes all links and waits for them. If graceful, it first notifies the peers that this server is
// stopping cleanly and will return.
func (ls *Links) Stop(graceful bool) {
	ls.cancel()
	ls.configMu.Lock() // nothing is opened after this
	if ln := ls.ln.Load(); ln != nil {
		(*ln).Close()
	}
	ls.configMu.Unlock()
	var all sync.WaitGroup
	for _, l := range ls.Up() {
		all.Go(func() {
			if graceful {
				l.leave()
			}
			l.Close("this server stops")
		})
	}
	all.Wait()
	ls.wg.Wait()
}

// Go runs f in a goroutine that Stop cancels and waits for. Only a Volume or Relay may call it, while
// handling a message, because a link is running then.
func (ls *Links) Go(f func(ctx context.Context)) { ls.wg.Go(func() { f(ls.ctx) }) }

// others returns the peers. The map is read-only.
func (ls *Links) others() map[record.ServerID]*server { return *ls.servers.Load() }

// Others returns the ids of the peers, in no particular order.
func (ls *Links) Others() []record.ServerID { return slices.Collect(maps.Keys(ls.others())) }

// Addresses returns where a peer may listen, or nil for an unknown one. The slice is read-only.
func (ls *Links) Addresses(id record.ServerID) []string {
	if p := ls.others()[id]; p != nil {
		return *p.addrs.Load()
	}
	return nil
}

// Knows reports whether id is this server or one whose address is known.
func (ls *Links) Knows(id record.ServerID) bool { return id == ls.cfg.Self || ls.others()[id] != nil }

// Use sets the cluster's servers; list may include this one. An established link survives a change of
// address, which applies to the next dial. Use starts the listener if necessary. On error nothing changes.
func (ls *Links) Use(ctx context.Context, list []ServerAddr) error {
	ls.configMu.Lock()
	defer ls.configMu.Unlock()
	if !ls.Listens() {
		if err := ls.listen(ctx, ls.at); err != nil {
			return err
		}
	}
	servers := map[record.ServerID]*server{}
	var more []*server
	for id, at := range byServer(list) {
		p := ls.others()[id]
		switch {
		case id == ls.cfg.Self:
			continue
		case p == nil:
			p = newServer(id, at)
			more = append(more, p)
		default:
			p.addrs.Store(&at)
		}
		servers[id] = p
	}
	before := ls.others()
	ls.servers.Store(&servers)
	for id, p := range before {
		if servers[id] == nil {
			p.end()
		}
	}
	for _, p := range more {
		ls.reach(p)
	}
	return nil
}

// To returns the current link to a server, or nil.
func (ls *Links) To(id record.ServerID) *Link {
	if p := ls.others()[id]; p != nil {
		return p.link.Load()
	}
	return nil
}

// Wait is Link.Wait for the current link to a server, or 0.
func (ls *Links) Wait(id record.ServerID) time.Duration {
	if l := ls.To(id); l != nil {
		return l.Wait()
	}
	return 0
}

// Incarnation returns the id of the data directory with which a peer last linked, or zero if it has never linked.
func (ls *Links) Incarnation(id record.ServerID) record.Incarnation {
	p := ls.others()[id]
	if p == nil {
		return record.Incarnation{}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.inc
}

// Up returns the current links.
func (ls *Links) Up() []*Link {
	var up []*Link
	for _, p := range ls.others() {
		if l := p.link.Load(); l != nil {
			up = append(up, l)
		}
	}
	return up
}

// session returns the current link if it belongs to the session.
func (ls *Links) session(to record.ServerID, session uint64) *Link {
	if l := ls.To(to); l != nil && l.session == session {
		return l
	}
	return nil
}

// Send queues a message on a session's link, or drops it if the session has ended. It never blocks.
func (ls *Links) Send(to record.ServerID, session uint64, tag uint64, msg wire.Message) {
	if l := ls.session(to, session); l != nil {
		l.Send(tag, msg)
	}
}

// Stream sends a volume's records over a session's link, starting at st.From, or at the current position if
// that is 0.
func (ls *Links) Stream(v Volume, st *replica.Stream) {
	if l := ls.session(st.To, st.Session); l != nil {
		l.out.stream(v, st)
	}
}

// Unstream stops sending a volume's records to all peers. Call it before the volume's record numbers are reused for
// other records.
func (ls *Links) Unstream(v Volume) {
	for _, l := range ls.Up() {
		l.out.unstream(v)
	}
	ls.routing.forget(v)
}

// Forget drops all references to a stopped volume.
func (ls *Links) Forget(v Volume) {
	ls.Unstream(v)
	for _, p := range ls.others() {
		p.forget(v)
		if l := p.link.Load(); l != nil {
			l.forget(v)
		}
	}
}

// Restream resumes sending a volume's records to all peers, after Volume.Frame had returned nil because they were
// unavailable.
func (ls *Links) Restream(v Volume) {
	for _, l := range ls.Up() {
		l.out.restream(v)
	}
}

// Close closes a session's link because v cannot continue on it. That interrupts all volumes, so a volume
// that does it repeatedly waits longer each time before it uses the new link.
func (ls *Links) Close(v Volume, to record.ServerID, session uint64, reason string) {
	if l := ls.session(to, session); l != nil {
		l.server.closedBy(v, ls.cfg.Clock())
		l.Close(reason)
	}
}

// Reconsider posts LinkUp to v for each existing link that v now needs (see Volume.Concerns) and does not use yet. It
// never blocks.
func (ls *Links) Reconsider(v Volume) {
	for _, l := range ls.Up() {
		if v.Concerns(l.Peer()) {
			l.admit(v)
		}
	}
}

// Exchange calls f while no link starts. f may replace a volume, and returns the new one or nil. The new volume
// then receives LinkUp for the links that concern it, and those peers are asked to resend their state.
func (ls *Links) Exchange(f func() Volume) {
	ls.notifyMu.Lock()
	defer ls.notifyMu.Unlock()
	v := f()
	if v == nil {
		return
	}
	for _, l := range ls.Up() {
		l.admitAdded(v)
	}
}

// WhenAlone calls f periodically while this server has no link at all. It returns when ctx ends.
func (ls *Links) WhenAlone(ctx context.Context, f func()) {
	for clock.Sleep(ctx, aloneEvery) {
		if len(ls.Up()) == 0 {
			f()
		}
	}
}
