package door

import (
	"bytes"
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/blockrepl/blockrepl/journal/record"
)

const testReadBytes = 4096

// cachedMember answers each read at once, with bytes that depend on the offset.
type cachedMember struct{ *fakeMember }

func (m cachedMember) Connect(ctx context.Context, r *Request, c Client) (Upstream, Opened, error) {
	_, opened, err := m.fakeMember.Connect(ctx, r, c)
	return m, opened, err
}

func (cachedMember) ReadNow(p []byte, off int64) (bool, error) {
	copy(p, contentAt(off))
	return true, nil
}

func contentAt(off int64) []byte { return bytes.Repeat([]byte{byte(1 + off)}, testReadBytes) }

// meteredPeers has tunnels to cached members, and counts the writes to both ends.
type meteredPeers struct {
	*world
	writes  atomic.Int32
	cutAt   atomic.Int64  // if not 0, the next longer write stops after this many bytes
	cutDies chan struct{} // closed to end the tunnel whose write has stopped
}

func (p *meteredPeers) DialTunnel(_ context.Context, to record.ServerID) (net.Conn, error) {
	near, far := net.Pipe()
	go p.newDoor(to).ServeFrom(p.t.Context(), cachedMember{&fakeMember{world: p.world, id: to}}, meteredConn{far, p}, idDoor, false)
	return meteredConn{near, p}, nil
}

type meteredConn struct {
	net.Conn
	peers *meteredPeers
}

func (c meteredConn) Write(b []byte) (int, error) {
	c.peers.writes.Add(1)
	at := int(c.peers.cutAt.Load())
	if at == 0 || len(b) <= at {
		return c.Conn.Write(b)
	}
	c.peers.cutAt.Store(0)
	n, _ := c.Conn.Write(b[:at])
	<-c.peers.cutDies
	return n, net.ErrClosed
}

// readBatch counts the replies of a batch of reads as the NBD server would.
type readBatch struct{ done, sent, sends atomic.Int32 }

func (b *readBatch) start(t *testing.T, c *fakeClient, count int64) {
	for off := range count {
		p := make([]byte, testReadBytes)
		done := func(err error) {
			if err != nil || !bytes.Equal(p, contentAt(off)) {
				t.Errorf("read %d: error %v, bytes %d … %d", off, err, p[0], p[len(p)-1])
			}
			b.done.Add(1)
		}
		c.QueueRead(p, off, done, func() {
			b.sends.Add(1)
			b.sent.Add(b.done.Swap(0))
		})
	}
	c.SendReads()
	synctest.Wait()
}

func openMetered(w *world) (*fakeClient, *meteredPeers) {
	peers := &meteredPeers{world: w, cutDies: make(chan struct{})}
	w.door.cfg.Peers = peers
	c := w.open(true)
	synctest.Wait()
	peers.writes.Store(0)
	return c, peers
}

func TestSmallReadsTravelInOneBatchEachWay(t *testing.T) {
	inWorld(t, idDoor, func(t *testing.T, w *world) {
		c, peers := openMetered(w)
		var batch readBatch
		batch.start(t, c, 12)
		if batch.sent.Load() != 12 || batch.sends.Load() != 1 || peers.writes.Load() != 2 {
			t.Errorf("%d replies in %d sends, with %d writes to the tunnel; want 12, 1 and 2", batch.sent.Load(), batch.sends.Load(), peers.writes.Load())
		}
	})
}

func TestMemberThatDiesWithinAReplyDelaysAndSpoilsNoOther(t *testing.T) {
	inWorld(t, idDoor, func(t *testing.T, w *world) {
		c, peers := openMetered(w)
		peers.cutAt.Store(2*(headerBytes+testReadBytes) + 1000)
		var batch readBatch
		batch.start(t, c, 5)
		if got := batch.sent.Load(); got != 2 {
			t.Errorf("%d replies were sent while the third was incomplete, want 2", got)
		}
		close(peers.cutDies)
		w.expect(stallMax)
		if got := batch.sent.Load(); got != 5 {
			t.Errorf("%d replies were sent after the failover, want 5", got)
		}
	})
}
