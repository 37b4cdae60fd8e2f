package peer

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer/peertest"
	"github.com/blockrepl/blockrepl/journal/record"
)

// dialAs opens a link to server b as a peer with this version range, and returns the negotiated version.
func dialAs(t *testing.T, n Net, id string, oldest, newest uint16) (net.Conn, uint16, error) {
	t.Helper()
	conn, err := n.Dial(t.Context(), "b")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	side := wire.Side{Known: []record.ServerID{mustID("b")}, Hello: wire.Hello{VersionMin: oldest, VersionMax: newest,
		Server: mustID(id), Incarnation: record.Incarnation{1}, Nonce: wire.Nonce{1}, Cluster: "lab"}}
	_, version, err := wire.Dial(conn, &side)
	return conn, version, err
}

func TestServersSpeakTLS(t *testing.T) {
	inBubble(t, func(t *testing.T, n *peertest.Net) {
		keys := newTestKeys(t)
		a := newSide(t, buffered{n}, "a", withKeys(keys.config("a"))).start()
		b := newSide(t, buffered{n}, "b", withKeys(keys.config("b"))).start()
		a.await("b").Send(a.volumes[0].tag, &wire.Query{})
		if _, got := b.volumes[0].received(); len(got) != 1 {
			t.Errorf("b heard %+v, want one message", got)
		}
	})
}

func TestCertificateOfAnotherServerIsRefused(t *testing.T) {
	inBubble(t, func(t *testing.T, n *peertest.Net) {
		keys := newTestKeys(t)
		a := newSide(t, buffered{n}, "a", withKeys(keys.config("a"))).start()
		newSide(t, buffered{n}, "b", withKeys(keys.config("c"))).start()
		time.Sleep(time.Minute)
		if a.To(mustID("b")) != nil {
			t.Error("a link came about with the certificate of another server")
		}
		if why, _ := a.Status(mustID("b")); !strings.Contains(why, "certificate") {
			t.Errorf("the status says %q", why)
		}
	})
}

// A clock that is behind rejects new certificates. Bug: the dialled server logged nothing, and the dialler
// only "bad certificate".
func TestNotYetValidCertificateBlamesTheClock(t *testing.T) {
	for _, wrong := range []string{"a", "b"} { // a dials
		inBubble(t, func(t *testing.T, n *peertest.Net) {
			keys := newTestKeys(t)
			start := func(id string) *side {
				cfg := keys.config(id)
				if id == wrong {
					cfg.Time = func() time.Time { return time.Now().Add(-365 * 24 * time.Hour) }
				}
				var over Net = buffered{n}
				if id == "b" {
					over = deafNet{over}
				}
				return newSide(t, over, id, withKeys(cfg)).start()
			}
			sides := map[string]*side{"a": start("a"), "b": start("b")}
			time.Sleep(2 * time.Minute)
			if got := sides[wrong].log.count("if this host's clock is wrong"); got != 1 {
				t.Errorf("%s, whose clock is wrong, says so %d times in two minutes, want once:\n%s", wrong, got, sides[wrong].log.String())
			}
			if why, _ := sides["a"].Status(mustID("b")); !strings.Contains(why, "clock") {
				t.Errorf("with the wrong clock at %s a's status says %q", wrong, why)
			}
		})
	}
}

func TestAdviceForAnUntrustedCertificateNamesTheCA(t *testing.T) {
	for _, strict := range []string{"a", "b"} { // a dials, and b only announces itself
		inBubble(t, func(t *testing.T, n *peertest.Net) {
			keys, sides := newTestKeys(t), map[string]*side{}
			for _, id := range []string{"a", "b"} {
				cfg := keys.config(id)
				if id == strict {
					cfg.VerifyConnection = func(tls.ConnectionState) error { return errors.New("another CA has signed it") }
				}
				sides[id] = newSide(t, buffered{n}, id, withKeys(cfg)).start()
				time.Sleep(time.Minute)
				if next := sides["a"].Advice(mustID("b")).Text; id == "a" && next != "" {
					t.Errorf("the advice for a server that is down is %q", next)
				}
			}
			other := map[string]string{"a": "b", "b": "a"}
			for _, at := range []string{"a", strict} {
				if next := sides[at].Advice(mustID(other[at])).Text; !strings.Contains(next, "ca-cert.pem") {
					t.Errorf("%s refuses, and %s advises %q", strict, at, next)
				}
			}
		})
	}
}

func TestDuplicateIDIsRefused(t *testing.T) {
	inBubble(t, func(t *testing.T, n *peertest.Net) {
		a, _, l := pair(t, n)
		// Bug: it was refused after the handshake, and never learned why.
		var r *wire.RefusedError
		if _, _, err := dialAs(t, n, "a", wire.OldestVersion, wire.Version); !errors.As(err, &r) || !r.ByPeer || r.Cause != wire.CauseSameID {
			t.Errorf("a second server a: %v, want to be refused for its id", err)
		}
		if a.To(mustID("b")) != l {
			t.Error("the first server a has lost its link")
		}
	})
}

// Once it took the place of a vanished link without a word.
func TestChangedDataDirectoryIsReported(t *testing.T) {
	inBubble(t, func(t *testing.T, n *peertest.Net) {
		a := newSide(t, n, "a", nil).start()
		for _, inc := range []byte{1, 1, 2} { // a restart, then another data directory
			b := newSide(t, n, "b", func(c *Config) { c.Incarnation = record.Incarnation{inc} })
			if err := b.Start(t.Context()); err != nil {
				t.Fatal(err)
			}
			a.await("b")
			if got := a.log.count("another data directory answers"); got != int(inc-1) {
				t.Errorf("with data directory %d it heard %d times that there is another one", inc, got)
			}
			b.Stop(false)
			synctest.Wait()
		}
	})
}

// Bug: the status showed only "no link yet".
func TestForeignClusterIsRefused(t *testing.T) {
	inBubble(t, func(t *testing.T, n *peertest.Net) {
		a := newSide(t, n, "a", nil).start()
		newSide(t, n, "b", func(c *Config) { c.Cluster = "other" }).start()
		time.Sleep(time.Minute)
		if why, _ := a.Status(mustID("b")); !strings.Contains(why, "cluster") {
			t.Errorf("the status says %q", why)
		}
		if got := a.log.count("does not agree"); got != 1 {
			t.Errorf("it heard %d times in a minute, want once", got)
		}
	})
}

// A server of the next release speaks this one's version, too; one of the release after
// that does not.
func TestNewerServerNeedsACommonVersion(t *testing.T) {
	inBubble(t, func(t *testing.T, n *peertest.Net) {
		b := newSide(t, n, "b", nil).start()
		conn, version, err := dialAs(t, n, "a", wire.Version, wire.Version+1)
		if err != nil || version != wire.Version {
			t.Fatalf("a server of versions %d and %d: version %d, %v", wire.Version, wire.Version+1, version, err)
		}
		if l := b.await("a"); l.version != wire.Version {
			t.Errorf("the link has version %d, want %d", l.version, wire.Version)
		}
		conn.Close()
		var refused *wire.RefusedError
		_, _, err = dialAs(t, n, "a", wire.Version+1, wire.Version+1)
		if !errors.As(err, &refused) || refused.Cause != wire.CauseVersion || !strings.Contains(err.Error(), "upgrade the older one") {
			t.Errorf("a server of version %d alone: %v, want to be refused for it", wire.Version+1, err)
		}
	})
}

// A server that came back was not noticed before the other one's next attempt.
func TestStartingServerAlsoDialsItsDialers(t *testing.T) {
	inBubble(t, func(t *testing.T, n *peertest.Net) {
		a := newSide(t, n, "a", func(c *Config) { c.Net = deafNet{n} }).start()
		newSide(t, n, "b", nil).start()
		a.await("b")
	})
}

// Bug: idle connections kept servers apart. 32 of them occupied all handshake slots for five seconds.
func TestSilentConnectionsDoNotBlockLinks(t *testing.T) {
	inBubble(t, func(t *testing.T, n *peertest.Net) {
		b := newSide(t, n, "b", nil).start()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		for range 3 * handshakesMax {
			go func() {
				if conn, err := n.Dial(ctx, "b"); err == nil {
					<-ctx.Done()
					conn.Close()
				}
			}()
		}
		synctest.Wait()
		if got := len(b.handshakes.list); got != handshakesMax {
			t.Errorf("%d handshakes are under way, want %d", got, handshakesMax)
		}
		began := time.Now()
		newSide(t, n, "a", nil).start().await("b")
		if took := time.Since(began); took >= handshakeTimeout/2 {
			t.Errorf("the link came about after %v", took)
		}
	})
}

// buffered is a network whose writes complete at once, even just before a close, as with TCP. The TLS alert
// for a rejected certificate has no reader yet.
type buffered struct{ Net }

func (b buffered) Listen(ctx context.Context, addr string) (net.Listener, error) {
	ln, err := b.Net.Listen(ctx, addr)
	return bufferedListener{ln}, err
}

func (b buffered) Dial(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := b.Net.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	return newBufferedConn(conn), nil
}

type bufferedListener struct{ net.Listener }

func (l bufferedListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return newBufferedConn(conn), nil
}

// bufferedConn queues its writes. It reads through a pipe of its own, so that Close ends a blocked Read at once, as with
// TCP. After Close, the underlying connection stays open until the queued writes are sent. Write deadlines have no effect.
type bufferedConn struct {
	net.Conn // the reading end of the pipe

	mu      sync.Mutex
	closed  bool        // whether Close has closed c.written
	written chan []byte // more than a test writes before it is read
}

func newBufferedConn(conn net.Conn) net.Conn {
	reading, arriving := net.Pipe()
	c := &bufferedConn{Conn: reading, written: make(chan []byte, 100)}
	go func() {
		io.Copy(arriving, conn)
		arriving.Close()
		// Discard data that arrives after Close. Otherwise, if both sides close, each side's writer waits forever for the
		// other to read.
		io.Copy(io.Discard, conn)
	}()
	go func() {
		defer conn.Close()
		for p := range c.written {
			if _, err := conn.Write(p); err != nil {
				return
			}
		}
	}()
	return c
}

func (c *bufferedConn) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return 0, net.ErrClosed
	}
	c.written <- bytes.Clone(p)
	return len(p), nil
}

func (c *bufferedConn) Close() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.closed {
		c.closed = true
		close(c.written)
	}
	return c.Conn.Close()
}
