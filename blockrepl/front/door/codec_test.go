package door

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/blockrepl/blockrepl/blockrepl/link/peer/peertest"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/blockrepl/blockrepl/nbd"
)

// table is data that compresses.
var table = func() (b []byte) {
	for len(b) < 256<<10 {
		b = fmt.Appendf(b, "row %d: %d\n", len(b), len(b)*len(b))
	}
	return b[:256<<10]
}()

// tableMember has table at every offset, and accepts no other data.
type tableMember struct{ *fakeMember }

func (m tableMember) Connect(ctx context.Context, r *Request, c Client) (Upstream, Opened, error) {
	_, opened, err := m.fakeMember.Connect(ctx, r, c)
	return m, opened, err
}

func (tableMember) ReadAt(_ context.Context, p []byte, _ int64) error {
	copy(p, table)
	return nil
}

func (m tableMember) Submit(_ context.Context, w *nbd.Write) {
	if !bytes.Equal(w.Data, table[:w.Len]) {
		m.t.Errorf("a write of %d bytes has arrived with %d others", w.Len, len(w.Data))
	}
	w.Done(nil)
}

// shapedPeers has tunnels to a tableMember on a shaped network.
type shapedPeers struct {
	*world
	net peertest.Shaped
}

func (p *shapedPeers) DialTunnel(ctx context.Context, to record.ServerID) (net.Conn, error) {
	ln, err := p.net.Host("member").Listen(ctx, "member")
	if err != nil {
		return nil, err
	}
	go func() {
		defer ln.Close()
		if far, err := ln.Accept(); err == nil {
			p.newDoor(to).ServeFrom(p.t.Context(), tableMember{&fakeMember{world: p.world, id: to}}, far, idDoor, false)
		}
	}()
	return p.net.Host("door").Dial(ctx, "member")
}

func TestTunnelCompressesWhileTheNetworkIsTheLimit(t *testing.T) {
	for name, c := range map[string]struct {
		rate        int64
		size        int
		least, most float64 // bytes sent for a byte of data
	}{
		"slow, large": {30 << 20, len(table), 0, 0.4},
		"slow, small": {10 << 20, 4 << 10, 0, 0.9},
		"fast":        {0, len(table), 1, 1.01},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, idDoor, func(t *testing.T, w *world) {
				peers := &shapedPeers{world: w}
				w.door.cfg.Peers = peers
				peers.net.Host("door").SetRate(c.rate)
				peers.net.Host("member").SetRate(c.rate)
				r, err := w.door.dial(t.Context(), idA, new(fakeClient))
				if err != nil {
					t.Fatal(err)
				}
				defer r.Close()
				if _, err := ask[Opened](t.Context(), r, header{op: opConnect}, &arguments{Request: &Request{}}); err != nil {
					t.Fatal(err)
				}
				for host, request := range map[string]func(*remote, int) error{"door": writeTable, "member": readTable} {
					const depth, rounds = 8, 16
					before := peers.net.Host(host).Sent()
					var all sync.WaitGroup
					for range depth {
						all.Go(func() {
							for range rounds {
								if err := request(r, c.size); err != nil {
									t.Error(err)
								}
							}
						})
					}
					all.Wait()
					if got := float64(peers.net.Host(host).Sent()-before) / float64(depth*rounds*c.size); got < c.least || got > c.most {
						t.Errorf("the %s sends %.2f bytes for a byte, want %v to %v", host, got, c.least, c.most)
					}
				}
			})
		})
	}
}

func writeTable(r *remote, n int) error {
	done := make(chan error, 1)
	r.Submit(context.Background(), &nbd.Write{Op: nbd.OpWrite, Len: int64(n), Data: bytes.Clone(table[:n]), Done: func(err error) { done <- err }})
	return <-done
}

func readTable(r *remote, n int) error {
	p := make([]byte, n)
	if err := r.ReadAt(context.Background(), p, 0); err != nil || bytes.Equal(p, table[:n]) {
		return err
	}
	return errors.New("a read returns other bytes")
}

// congested is a connection whose bytes wait for a second.
type congested struct{ net.Conn }

func (congested) Backlog() (unsent, rate int64) { return 1, 1 }

// Release 0.7.0 compresses only after it has seen flagUnpacks.
func TestFirstFrameIsCompressedAndInvitesCompression(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		s := newStream(t.Context(), congested{near}, func() {})
		s.gauge.Sample(0)
		s.push(frame{header: header{op: opReply}, payload: table, isData: true})
		go s.flushNow()
		peer, got := newStream(t.Context(), far, func() {}), make([]byte, len(table))
		h, err := peer.receive()
		if err != nil || h.flags&flagUnpacks == 0 || h.size >= len(table) {
			t.Fatalf("got the header %+v, %v", h, err)
		}
		if err := peer.readPayload(&h, got); err != nil || !bytes.Equal(got, table) {
			t.Errorf("the payload differs: %v", err)
		}
	})
}

func TestCompressedPayloadMustHaveTheStatedLength(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		codec, stored := record.PackUpTo(table, record.CodecZstd)
		h := header{op: opWrite, flags: uint8(codec) << codecShift, size: len(stored), n: nbd.MaxPayloadDefault + 1}
		if _, err := parseHeader(h.append(nil)); !errors.Is(err, errProtocol) {
			t.Errorf("an oversized write: %v", err)
		}
		go func() { _, _ = far.Write(stored) }()
		if err := newStream(t.Context(), near, func() {}).readPayload(&h, make([]byte, len(table)-1)); !errors.Is(err, errProtocol) {
			t.Errorf("a payload that is too long: %v", err)
		}
	})
}
