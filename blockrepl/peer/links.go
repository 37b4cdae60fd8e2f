// Package peer keeps one link with each other server, and sends over it what the volumes of both have to
// say to each other. It knows a volume as a Volume, and decides nothing about it.
//
//	listen.go            the address for other servers
//	dial.go, accept.go   bring a link about, from either side
//	handshake.go         both servers say who they are; TLS
//	server.go            what is kept of another server between links
//	link.go              a link's life: its reader and its watch
//	outbox.go, writer.go what is to be sent, and the sending
//	trouble.go           what log and status say when links do not come up or break
package peer

import (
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

	"github.com/blockrepl/blockrepl/blockrepl/clock"
	"github.com/blockrepl/blockrepl/blockrepl/loglimit"
	"github.com/blockrepl/blockrepl/blockrepl/replica"
	"github.com/blockrepl/blockrepl/blockrepl/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Config is what Links are made from.
type Config struct {
	Cluster     string // must be equal on every server
	Self        record.ServerID
	Incarnation record.Incarnation // of this server's data directory
	Software    string             // name and version, for people
	Listen      string             // address
	Servers     []ServerAddr       // this server may be among them

	Timeout time.Duration // an idle link is spoken over once in each
	TLS     *tls.Config   // nil: plain TCP
	Net     Net
	Clock   func() replica.Time
	Rand    func() uint64
	Logger  *slog.Logger

	// Guest takes a connection whose TLS handshake has agreed on another protocol than that of links; nil: TLS
	// agrees on none.
	Guest func(net.Conn)

	Relay   func(*Link, wire.Message) // takes Ask and Answer, which concern no volume
	Volumes func() []Volume           // of now
	Volume  func(tag uint64) Volume   // nil: this server has none with that tag
	Named   func(name string) bool    // reports whether it has one of that name
	// Unknown hears of a volume that this server does not have, and that counts on it. It reports whether the
	// volume is about to come, and why it cannot, where something is in its way. Nil: none comes.
	Unknown func(tag uint64, g *wire.Greeting) (comes bool, why string)
}

// ServerAddr is where a server listens for its peers. A list may name a server with several addresses, which
// are tried in turn.
type ServerAddr struct {
	ID   record.ServerID
	Addr string // host:port
}

// byServer gives the addresses of each server, in the order of the list.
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

// Links brings about one link with each other server: of two servers the one with the lower id dials,
// again and again; the other listens, and dials once, when it starts. A newer link replaces an older one,
// since a server that dials anew has lost the old one.
//
// Goroutines: one for each server that is dialled, one that accepts, one for each link that is being
// accepted or was. All end with Stop.
type Links struct {
	cfg        Config
	nonce      wire.Nonce
	servers    atomic.Pointer[map[record.ServerID]*server] // the other ones; exchanged as a whole, while using is held
	sessions   atomic.Uint64
	using      sync.Mutex
	ln         atomic.Pointer[net.Listener] // nil: this server does not listen; exchanged while using is held
	at         string                       // where it listens, or would; guarded by using
	seeking    bool                         // see Seek; guarded by using
	handshakes handshakes
	expired    loglimit.Lines // of certificates that are not valid yet, or no more: anyone may show one
	// telling is held while volumes are told that a link begins or ends: a volume that takes another
	// one's place hears of each once. No link is waited for under it.
	telling sync.Mutex
	ctx     context.Context // ends with Stop
	cancel  context.CancelFunc
	wg      sync.WaitGroup
}

// New makes Links that do nothing before Start.
func New(cfg Config) *Links {
	ls := &Links{cfg: cfg, expired: loglimit.Lines{Burst: 1, Every: expiredEvery}}
	binary.LittleEndian.PutUint64(ls.nonce[:8], cfg.Rand())
	binary.LittleEndian.PutUint64(ls.nonce[8:], cfg.Rand())
	ls.ctx, ls.cancel = context.WithCancel(context.Background())
	ls.at = cfg.Listen
	servers := map[record.ServerID]*server{}
	for id, at := range byServer(cfg.Servers) {
		if id != cfg.Self {
			servers[id] = newServer(id, at)
		}
	}
	ls.servers.Store(&servers)
	// Sessions of an earlier run must not be taken for this one's: not even by a
	// volume's state, which does not outlive the run, but by people reading logs.
	ls.sessions.Store(cfg.Rand() >> 40 << 8)
	return ls
}

// Start listens and dials, when there are other servers, or guests.
func (ls *Links) Start(ctx context.Context) error {
	ls.using.Lock()
	defer ls.using.Unlock()
	alone := len(ls.others()) == 0
	if alone && ls.cfg.Guest == nil {
		return nil
	}
	err := ls.listen(ctx, ls.at)
	if err != nil && alone { // its volumes do not need it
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

// Stop closes all links and waits for their ends. With words, the other servers are told first that this
// one stops in order and will be back.
func (ls *Links) Stop(words bool) {
	ls.cancel()
	ls.using.Lock() // nothing is opened after this
	if ln := ls.ln.Load(); ln != nil {
		(*ln).Close()
	}
	ls.using.Unlock()
	var all sync.WaitGroup
	for _, l := range ls.Up() {
		all.Go(func() {
			if words {
				l.leave()
			}
			l.Close("this server stops")
		})
	}
	all.Wait()
	ls.wg.Wait()
}

// Go runs f in a goroutine that Stop waits for; ctx ends with Stop. Only a Volume or Relay may call it, while
// it takes a message: a link runs then.
func (ls *Links) Go(f func(ctx context.Context)) { ls.wg.Go(func() { f(ls.ctx) }) }

// others are the other servers. Nobody changes the map.
func (ls *Links) others() map[record.ServerID]*server { return *ls.servers.Load() }

// Others are the ids of the other servers, in no order.
func (ls *Links) Others() []record.ServerID { return slices.Collect(maps.Keys(ls.others())) }

// Knows reports whether id is this server or one whose address is known.
func (ls *Links) Knows(id record.ServerID) bool { return id == ls.cfg.Self || ls.others()[id] != nil }

// Use makes the servers of list the ones of the cluster, of which this one may be one. A link that stands goes
// on when its server has another address now; that counts for the next one. A server that did not listen
// begins to. After an error nothing has changed.
func (ls *Links) Use(ctx context.Context, list []ServerAddr) error {
	ls.using.Lock()
	defer ls.using.Unlock()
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

// To gives the present link to a server, nil when there is none.
func (ls *Links) To(id record.ServerID) *Link {
	if p := ls.others()[id]; p != nil {
		return p.link.Load()
	}
	return nil
}

// Up are the present links.
func (ls *Links) Up() []*Link {
	var up []*Link
	for _, p := range ls.others() {
		if l := p.link.Load(); l != nil {
			up = append(up, l)
		}
	}
	return up
}

// session gives the present link if it is the session's.
func (ls *Links) session(to record.ServerID, session uint64) *Link {
	if l := ls.To(to); l != nil && l.session == session {
		return l
	}
	return nil
}

// Send sends a message over the link of a session, and drops it when that has ended. It never waits.
func (ls *Links) Send(to record.ServerID, session uint64, tag uint64, msg wire.Message) {
	if l := ls.session(to, session); l != nil {
		l.Send(tag, msg)
	}
}

// Stream sends a volume's records over the link of a session, from st.From on (0: from where it is).
func (ls *Links) Stream(v Volume, st *replica.Stream) {
	if l := ls.session(st.To, st.Session); l != nil {
		l.out.stream(v, st)
	}
}

// Unstream ends all streams of a volume: its numbers are about to mean other records.
func (ls *Links) Unstream(v Volume) {
	for _, l := range ls.Up() {
		l.out.unstream(v)
	}
}

// Forget lets go of a volume that has ended.
func (ls *Links) Forget(v Volume) {
	ls.Unstream(v)
	for _, p := range ls.others() {
		p.forget(v)
	}
}

// Restream continues the streams of a volume whose Frame had nothing.
func (ls *Links) Restream(v Volume) {
	for _, l := range ls.Up() {
		l.out.restream(v)
	}
}

// Close ends the link of a session because v cannot go on over it. All volumes lose it for a moment; one
// that does so again and again uses a new link later each time.
func (ls *Links) Close(v Volume, to record.ServerID, session uint64, reason string) {
	if l := ls.session(to, session); l != nil {
		l.server.closedBy(v, ls.cfg.Clock())
		l.Close(reason)
	}
}

// Exchange calls f, which may put another volume into the place of one and gives that, else nil. No volume
// is told meanwhile that a link begins or ends. The new one then hears of the links that stand, and the
// other servers are asked to say anew what they said to the one before.
func (ls *Links) Exchange(f func() Volume) {
	ls.telling.Lock()
	defer ls.telling.Unlock()
	v := f()
	if v == nil {
		return
	}
	for _, l := range ls.Up() {
		if l.told {
			v.Post(l.begins())
			l.Send(v.Tag(), &wire.Query{})
		}
	}
}

// WhenAlone calls f when there is no link at all; it returns when ctx ends.
func (ls *Links) WhenAlone(ctx context.Context, f func()) {
	for clock.Sleep(ctx, aloneEvery) {
		if len(ls.Up()) == 0 {
			f()
		}
	}
}
