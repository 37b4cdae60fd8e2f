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
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/window"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Link is one connection to another server, for all volumes.
//
// Comes from: the network. Does: reads and checks frames. Goes to: Volume.Receive. For LinkUp and LinkDown see
// users.go, for sending outbox.go.
//
// A link has three goroutines: the reader (run, in the goroutine that opened it), the writer and the
// watchdog. Closing the link stops all three. run waits for the other two and then posts LinkDown, the
// session's last event.
type Link struct {
	links   *Links
	server  *server
	session uint64
	inc     record.Incarnation
	up      replica.Time
	version uint16 // negotiated protocol version
	conn    net.Conn
	raw     net.Conn      // below TLS: closing it never waits
	done    chan struct{} // closed when the link has fully shut down
	written chan struct{} // closed when the writer has ended

	writing chan struct{} // capacity 1; held during a write
	repace  chan struct{} // capacity 1; wakes the watchdog when the heartbeat period or the journal's state may have changed

	toldHang int64  // the duration in the last wire.Hung that was sent; guarded by writing
	untold   untold // owned by the watchdog

	heartbeatMonitor heartbeatMonitor
	beats            beatSchedule // owned by the reader
	users            users
	out              outbox
	window           *window.Window
	unsent           unsentLimit // owned by the writer
	gauge            *Gauge
	expected         expected
	mergers          mergers

	closing sync.Once
	reason  string // set once, before the connection is closed
}

// Peer is the other server.
func (l *Link) Peer() record.ServerID { return l.server.id }

// Session identifies the link among all links of this process.
func (l *Link) Session() uint64 { return l.session }

// Version is the protocol version that both servers speak on the link.
func (l *Link) Version() uint16 { return l.version }

// Since is when the link came up.
func (l *Link) Since() replica.Time { return l.up }

// steadyTimeouts is how long a link must last, in peer timeouts, for its server not to be in a crash loop.
const steadyTimeouts = 5

// IsShaky reports whether the peer may be in a crash loop: both this link and the one before it have lasted less than
// steadyTimeouts peer timeouts.
func (l *Link) IsShaky() bool {
	limit := steadyTimeouts * l.links.cfg.Timeout
	before := time.Duration(l.server.lasted.Load())
	return before != 0 && before < limit && l.links.cfg.Clock().Sub(l.up) < limit
}

// Wait returns how long bytes have lately waited for the network before they were sent.
func (l *Link) Wait() time.Duration { return l.gauge.Wait() }

// Private reports whether the link is safe from forgery over the network: it uses TLS or stays on this host.
func (l *Link) Private() bool { return private(l.conn) }

func private(conn net.Conn) bool {
	if _, ok := conn.(*tls.Conn); ok {
		return true
	}
	tcp, ok := conn.RemoteAddr().(*net.TCPAddr)
	return !ok || tcp.IP.IsLoopback() // other transports are local
}

// Send queues a message for the volume with that tag. It never blocks; if the queue overflows, the link is closed.
func (l *Link) Send(tag uint64, msg wire.Message) {
	if l.version < wire.PiecesVersion {
		switch msg.(type) {
		case *wire.Queued:
			return
		case *wire.Waiting:
			msg = &wire.Quiesce{} // to the previous release, this is a sign of life and nothing more
		}
	}
	l.out.add(tag, msg, flowOf(msg))
}

// SendCopy is Send for an Ask or an Answer with the data of a background copy. It waits for its turn in the link's window.
func (l *Link) SendCopy(msg wire.Message) { l.out.add(0, msg, copyFlow) }

// Done is closed when the link has ended.
func (l *Link) Done() <-chan struct{} { return l.done }

func (l *Link) log(level slog.Level, text string, args ...any) {
	args = append([]any{"peer", l.server.id.String(), "session", l.session}, args...)
	l.links.cfg.Logger.Log(context.Background(), level, text, args...)
}

// Close ends the link. If it is called several times, the first reason is the one that is reported.
func (l *Link) Close(reason string) {
	l.closing.Do(func() {
		l.reason = reason
		l.out.close()
		l.raw.Close()
		l.window.Close()
	})
}

// leave sends each volume's Leaving message and waits briefly for them to be written.
func (l *Link) leave() {
	for _, v := range l.users.list() {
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

// run serves the link from the end of the handshake until LinkDown.
func (l *Link) run() {
	l.log(l.server.upLevel(l.up), "link up", "addr", l.conn.RemoteAddr().String(), "incarnation", l.inc.String(), "version", l.version)
	defer l.links.track(l.conn, func(err error) { l.Close(err.Error()) })()
	var others sync.WaitGroup
	quit := make(chan struct{})
	l.links.notifyMu.Lock()
	l.openUsers()
	l.links.notifyMu.Unlock()
	others.Go(func() {
		defer close(l.written)
		l.runWriter()
	})
	others.Go(func() { l.watch(quit) })
	if up := l.links.cfg.Up; up != nil {
		up()
	}
	l.Close(l.read())
	close(quit)
	others.Wait()
	l.down()
	l.mergers.close()
	l.closeUsers()
	l.server.lasted.Store(max(1, int64(l.links.cfg.Clock().Sub(l.up))))
	l.server.link.CompareAndSwap(l, nil)
	close(l.done)
	l.links.wg.Go(func() { l.links.probeExit(l.server) })
}

// Read reads from the connection for wire.Reader and notes that data has arrived.
func (l *Link) Read(p []byte) (int, error) {
	l.heartbeatMonitor.reading.Store(true)
	n, err := l.conn.Read(p)
	l.heartbeatMonitor.reading.Store(false)
	if n > 0 {
		l.heartbeatMonitor.heard.Store(true)
	}
	return n, err
}

// read dispatches frames to their volumes until the link ends, and returns the reason.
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

// broke returns the close reason for a failed connection. Protocol errors are returned in full; the details
// of network errors go to the debug log.
func (l *Link) broke(err error) string {
	if errors.Is(err, wire.ErrCorrupt) || errors.Is(err, wire.ErrTooLarge) {
		return err.Error()
	}
	l.log(slog.LevelDebug, "connection failed", "err", err)
	return "the link broke"
}

func (l *Link) dispatch(f wire.Frame) {
	switch m := f.Message.(type) {
	case *wire.Beat:
		l.onBeat(m.Every)
		return
	case *wire.Jammed:
		l.onBeat(m.Every)
		l.heartbeatMonitor.jammed.Store(true)
		return
	case *wire.Queued:
		if f.Tag == 0 {
			l.expected.note(0, l.links.cfg.Clock())
			return
		}
	case *wire.Hung:
		l.onHung(m)
		return
	case *wire.Ask, *wire.Answer:
		l.links.cfg.Relay(l, f.Message)
		return
	}
	g, sendsStatus := f.Message.(*wire.StatusMessage)
	if sendsStatus {
		l.users.noteStatusMessage(f.Tag)
	}
	if v := l.links.cfg.Volume(f.Tag); v != nil {
		l.admit(v)
		l.receive(v, f.Message)
	} else if sendsStatus {
		l.replyMissingVolume(f.Tag, g)
	} // otherwise drop the frame: it is a keep-alive, or is for a volume that this server lacks
}

// replyMissingVolume replies to a peer that expects a volume which this server does not have. Without a reply, the peer
// would consider this server silent.
func (l *Link) replyMissingVolume(tag uint64, g *wire.StatusMessage) {
	members := g.State.MemberIDs()
	if g.UUID.IsZero() { // a peer that has never had the volume sends its configured servers instead of members
		members = g.Servers
	}
	self := l.links.cfg.Self
	if !slices.Contains(members, self) {
		if g.UUID.IsZero() && wire.Tag(g.Name) == tag && !l.links.cfg.Named(g.Name) { // the peer asks before creating the volume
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
	if comes || wire.Tag(g.Name) != tag { // the volume is about to be added, or does not come from a section of the configuration file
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
		l.links.cfg.Logger.Warn("another server counts on this server for a volume that is not in the configuration: add it, or correct the list of its servers there",
			"peer", l.server.id.String(), "volume", g.Name)
	}
}

// deny replies that the volume does not exist here. It returns false instead if Exchange has just added the
// volume, because a late denial would override the volume's own messages.
func (l *Link) deny(tag uint64, m *wire.Leaving) bool {
	l.links.notifyMu.Lock()
	defer l.links.notifyMu.Unlock()
	if l.links.cfg.Volume(tag) != nil {
		return false
	}
	l.Send(tag, m)
	return true
}
