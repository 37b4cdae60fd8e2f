package peer

import (
	"net"
	"sync"
	"syscall"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/link/detour"
	"golang.org/x/sys/unix"
)

// Comes from: a connection's writer. Does: asks the kernel how long written bytes wait before they are sent. Goes to: the
// choice of a detour (route.go), and of a codec (record.CodecFor).

// Backlogger is a connection that knows its own send queue. The connections of a simulated Net may implement it.
type Backlogger interface {
	// Backlog returns the bytes that wait because the network is busy, and how many bytes leave in a second.
	Backlog() (unsent, rate int64)
}

// Gauge tells whether the network limits a connection. A nil Gauge belongs to a connection that no network limits.
type Gauge struct {
	conn Backlogger
	born time.Time

	mu     sync.Mutex
	latest time.Duration // when a sample last found a wait, since born
	mean   time.Duration // of the recent samples; it lapses peakKept after latest
	peaks  [2]sample     // the longest waits of two periods of peakKept, by the period's parity
}

type sample struct {
	period time.Duration // counts peakKept since Gauge.born
	wait   time.Duration
	rate   int64
}

// NewGauge returns the Gauge of a connection, which may be a tunnel or have TLS.
func NewGauge(conn net.Conn) *Gauge {
	switch conn := conn.(type) {
	case Backlogger:
		return &Gauge{conn: conn, born: time.Now()}
	case *net.TCPConn:
		if raw, err := conn.SyscallConn(); err == nil && !staysOnHost(conn) {
			return &Gauge{conn: tcpBacklog{raw}, born: time.Now()}
		}
	case interface{ NetConn() net.Conn }:
		return NewGauge(conn.NetConn())
	}
	return nil
}

// Sample measures how long bytes that are sent now would wait. queued is the bytes that wait above the connection. They count
// only while the connection has a backlog too, because otherwise the network is not what they wait for.
func (g *Gauge) Sample(queued int64) {
	if g == nil {
		return
	}
	unsent, rate := g.conn.Backlog()
	if unsent > 0 {
		unsent += queued
	}
	now := time.Since(g.born)
	s := sample{now / peakKept, detour.Takes(unsent, rate), rate}
	g.mu.Lock()
	defer g.mu.Unlock()
	if now-g.latest > peakKept {
		g.mean = 0
	}
	if s.wait > 0 {
		g.latest = now
	}
	g.mean += (s.wait - g.mean) / meanSamples
	if peak := &g.peaks[s.period&1]; s.wait >= peak.wait || s.period != peak.period {
		*peak = s
	}
}

// Wait returns how long bytes have lately waited, on average.
func (g *Gauge) Wait() time.Duration {
	if g == nil {
		return 0
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mean == 0 || time.Since(g.born)-g.latest > peakKept {
		return 0
	}
	return g.mean
}

func (g *Gauge) backlog() (unsent, rate int64) {
	if g == nil {
		return 0, 0
	}
	return g.conn.Backlog()
}

// peak returns the longest wait of this period and the last, and the rate at that time.
func (g *Gauge) peak() (wait time.Duration, rate int64) {
	period := time.Since(g.born) / peakKept
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, s := range g.peaks {
		if s.wait > wait && period-s.period <= 1 {
			wait, rate = s.wait, s.rate
		}
	}
	return wait, rate
}

// tcpBacklog is the Backlogger of a socket.
type tcpBacklog struct{ raw syscall.RawConn }

func (t tcpBacklog) Backlog() (unsent, rate int64) {
	_ = t.raw.Control(func(fd uintptr) { // a closed socket has no backlog
		if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
			unsent, rate = backlogOf(info)
		}
	})
	return unsent, rate
}

// backlogOf leaves out the bytes that wait for another reason than a busy network: those that the receiver has no room
// for, and those of one round trip, for which a long path makes any burst wait.
func backlogOf(info *unix.TCPInfo) (unsent, rate int64) {
	rate = int64(info.Delivery_rate)
	if info.Snd_wnd < info.Snd_mss {
		return 0, rate
	}
	roundTrip := time.Duration(info.Min_rtt) * time.Microsecond
	return max(0, int64(info.Notsent_bytes)-int64(roundTrip.Seconds()*float64(rate))), rate
}
