package peer

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/replica"
	"github.com/blockrepl/blockrepl/blockrepl/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Link is one connection to another server, for all volumes.
//
// Comes from: the network. Does: reads and checks frames, and tells volumes of its beginning and end.
// Goes to: Volume.Receive. What is sent is in outbox.go.
//
// A link has three goroutines: the reader (run, in the goroutine that opened it),
// the writer and the watch. It ends as a whole: whoever closes it makes the others
// fail; run waits for them and then, as the last word of the session, posts LinkDown.
type Link struct {
	links   *Links
	server  *server
	session uint64
	inc     record.Incarnation
	up      replica.Time
	version uint16 // of the protocol, as agreed
	conn    net.Conn
	raw     net.Conn      // below TLS: closing it never waits
	heard   atomic.Int64  // replica.Time of the last bytes from the peer
	spoke   atomic.Int64  // likewise to the peer
	looked  atomic.Int64  // replica.Time at which watch looked last
	done    chan struct{} // closed when all of it has ended
	written chan struct{} // closed when the writer has ended
	told    bool          // the volumes use it; guarded by links.telling

	out outbox

	closing sync.Once
	reason  string // set once, before the connection is closed
}

// Peer is the other server.
func (l *Link) Peer() record.ServerID { return l.server.id }

// Session tells this link from others of this server's life.
func (l *Link) Session() uint64 { return l.session }

// Since is when the link came up.
func (l *Link) Since() replica.Time { return l.up }

// Private reports whether nobody but the other server can have sent what comes over the link.
func (l *Link) Private() bool {
	if _, ok := l.conn.(*tls.Conn); ok {
		return true
	}
	tcp, ok := l.conn.RemoteAddr().(*net.TCPAddr)
	return !ok || tcp.IP.IsLoopback() // what is not TCP does not leave this host
}

// Send adds a message about the volume of that tag to what goes out, unless the peer runs a version that
// does not know it. It never waits; when too much waits for the peer the link is closed.
func (l *Link) Send(tag uint64, msg wire.Message) {
	if wire.TypeOf(msg).Since() <= l.version {
		l.out.control(tag, msg)
	}
}

// Done is closed when the link has ended.
func (l *Link) Done() <-chan struct{} { return l.done }

func (l *Link) log(level slog.Level, text string, args ...any) {
	args = append([]any{"peer", l.server.id.String(), "session", l.session}, args...)
	l.links.cfg.Logger.Log(context.Background(), level, text, args...)
}

// Close ends the link for the given reason; the first one counts.
func (l *Link) Close(reason string) {
	l.closing.Do(func() {
		l.reason = reason
		l.out.close()
		l.raw.Close()
	})
}

// leave sends the last words of every volume and waits for a short time until they are out.
func (l *Link) leave() {
	for _, v := range l.links.cfg.Volumes() {
		l.Send(v.Tag(), v.Leaving())
	}
	l.out.close()
	t := time.NewTimer(leaveTimeout)
	defer t.Stop()
	select {
	case <-l.written:
	case <-t.C:
	}
}

// run is the link's life, from the handshake to LinkDown.
func (l *Link) run() {
	l.log(l.server.upLevel(l.up), "link up", "addr", l.conn.RemoteAddr().String(), "incarnation", l.inc.String(), "version", l.version)
	var others sync.WaitGroup
	quit := make(chan struct{})
	l.links.telling.Lock()
	volumes := l.links.cfg.Volumes()
	for _, v := range volumes {
		d := l.server.holdBack(v, len(volumes) == 1, l.links.cfg.Clock())
		if d > 0 {
			others.Go(func() { l.upLater(v, d, quit) })
			continue
		}
		v.Post(l.begins())
	}
	l.told = true
	l.links.telling.Unlock()
	others.Go(func() {
		defer close(l.written)
		l.runWriter()
	})
	others.Go(func() { l.watch(quit) })
	l.Close(l.read())
	close(quit)
	others.Wait()
	l.down()
	l.links.telling.Lock()
	l.told = false
	for _, v := range l.links.cfg.Volumes() {
		v.Post(replica.LinkDown{Peer: l.server.id, Session: l.session, Reason: l.reason})
	}
	l.links.telling.Unlock()
	l.server.link.CompareAndSwap(l, nil)
	close(l.done)
	l.links.wg.Go(func() { l.links.lookWhetherEnded(l.server) })
}

// begins is how a volume hears of the link.
func (l *Link) begins() replica.LinkUp {
	return replica.LinkUp{Peer: l.server.id, Session: l.session, Incarnation: l.inc}
}

// upLater keeps a volume that has closed several links from this one for a while. What the other
// side said to it meanwhile was dropped, so it is asked to begin anew.
func (l *Link) upLater(v Volume, d time.Duration, quit chan struct{}) {
	v.Warn("volume closed the link again and again; it waits before it uses the new one", "peer", l.server.id.String(), "wait", d)
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-quit:
		return
	case <-t.C:
	}
	v.Post(l.begins())
	l.Send(v.Tag(), &wire.Query{})
}

// Read notes when the peer was heard. It is wire.Reader's source.
func (l *Link) Read(p []byte) (int, error) {
	n, err := l.conn.Read(p)
	if n > 0 {
		l.heard.Store(int64(l.links.cfg.Clock()))
	}
	return n, err
}

// read hands frames to their volumes until the link ends; it gives the reason.
func (l *Link) read() string {
	r := wire.NewReader(l)
	for {
		f, err := r.Next()
		switch {
		case err == nil:
			l.dispatch(f)
		case errors.Is(err, io.EOF):
			return "the peer closed the link"
		case errors.Is(err, net.ErrClosed):
			return "closed"
		default:
			return l.broke(err)
		}
	}
}

// broke is the reason of a link whose connection has failed. How it did is for who debugs; what the peer
// sent wrongly is not.
func (l *Link) broke(err error) string {
	if errors.Is(err, wire.ErrCorrupt) || errors.Is(err, wire.ErrTooLarge) {
		return err.Error()
	}
	l.log(slog.LevelDebug, "connection failed", "err", err)
	return "the link broke"
}

func (l *Link) dispatch(f wire.Frame) {
	switch f.Message.(type) {
	case *wire.Ask, *wire.Answer:
		l.links.cfg.Relay(l, f.Message)
		return
	}
	if v := l.links.cfg.Volume(f.Tag); v != nil {
		v.Receive(l, f.Message)
	} else if g, ok := f.Message.(*wire.Greeting); ok {
		l.lacks(f.Tag, g)
	} // else a keep-alive, or about a volume that this server does not have
}

// lacks answers another server that counts on this one for a volume which is not here:
// without an answer this server would be taken for a silent one.
func (l *Link) lacks(tag uint64, g *wire.Greeting) {
	members := g.State.MemberIDs()
	if g.UUID.IsZero() { // of a blank server: what its configuration says
		members = g.Servers
	}
	self := l.links.cfg.Self
	if !slices.Contains(members, self) {
		if g.UUID.IsZero() && wire.Tag(g.Name) == tag && !l.links.cfg.Named(g.Name) { // it asks before it creates the volume
			l.Send(tag, &wire.Leaving{Reason: fmt.Sprintf("server %s has no volume %q", self, g.Name)})
		}
		return
	}
	var comes bool
	var why string
	if l.links.cfg.Unknown != nil {
		comes, why = l.links.cfg.Unknown(tag, g)
	}
	if why != "" {
		l.Send(tag, &wire.Leaving{Reason: fmt.Sprintf("server %s cannot have the volume: %s", self, why)})
		return
	}
	if comes || wire.Tag(g.Name) != tag { // no table makes it
		return
	}
	if l.links.cfg.Named(g.Name) {
		l.deny(tag, &wire.Leaving{Reason: fmt.Sprintf("server %s has another volume called %q", self, g.Name)})
		return
	}
	if !l.deny(tag, &wire.Leaving{Reason: fmt.Sprintf("volume %q is not in the configuration of server %s", g.Name, self)}) {
		return
	}
	if _, ok := l.server.lacked.Pass(l.links.cfg.Clock(), g.Name); ok {
		l.links.cfg.Logger.Warn("another server counts on this one for a volume that is not in the configuration: add it, or correct the list of its servers there",
			"peer", l.server.id.String(), "volume", g.Name)
	}
}

// deny says that there is no such volume here. False: one has just come (Exchange), and what it says of itself must
// not be taken back behind it.
func (l *Link) deny(tag uint64, m *wire.Leaving) bool {
	l.links.telling.Lock()
	defer l.links.telling.Unlock()
	if l.links.cfg.Volume(tag) != nil {
		return false
	}
	l.Send(tag, m)
	return true
}

// watch closes a link over which nothing comes, and sends a little over one that
// has been idle, so that the other side can tell silence from death.
func (l *Link) watch(quit chan struct{}) {
	timeout := l.links.cfg.Timeout
	t := time.NewTicker(timeout)
	defer t.Stop()
	for {
		select {
		case <-quit:
			return
		case <-t.C:
		}
		now := l.links.cfg.Clock()
		silent := l.silent(now)
		l.looked.Store(int64(now))
		if silent > deadAfter*timeout {
			l.Close("nothing was heard for too long")
			return
		}
		if now.Sub(replica.Time(l.spoke.Load())) >= timeout {
			l.out.control(0, &wire.Heartbeat{})
		}
		l.holds(now)
	}
}

// silent is for how long nothing has come from the peer. It counts anew after a pause of this
// process, which watch's last look tells of: what came meanwhile waits to be read.
func (l *Link) silent(now replica.Time) time.Duration {
	if now.Sub(replica.Time(l.looked.Load())) > 2*l.links.cfg.Timeout {
		l.heard.Store(int64(now))
	}
	return now.Sub(replica.Time(l.heard.Load()))
}
