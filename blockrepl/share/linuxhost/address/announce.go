package address

import (
	"context"
	"errors"
	"net/netip"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
	"github.com/mdlayher/socket"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// firstPauses are the pauses before each of the first announcements, which include the tickles. Packets get lost, and
// Linux answers only one tickle of a connection in half a second.
var firstPauses = []time.Duration{0, 100 * time.Millisecond, 500 * time.Millisecond, 600 * time.Millisecond, time.Second}

// announceEvery is the pause between the later announcements. They correct a neighbor that was away during the first ones,
// or that has heard the previous gateway after them.
const announceEvery = 5 * time.Second

func (f *Floating) startAnnouncingLocked(earlier []gateway.Connection) {
	f.stopAnnouncingLocked()
	ctx, stop := context.WithCancel(context.Background())
	f.stop = stop
	f.background.Go(func() { f.runAnnouncements(ctx, earlier) })
}

func (f *Floating) stopAnnouncingLocked() {
	if f.stop != nil {
		f.stop()
		f.stop = nil
	}
}

// runAnnouncements announces the address until ctx ends.
func (f *Floating) runAnnouncements(ctx context.Context, earlier []gateway.Connection) {
	warned := false
	for round := 0; ; round++ {
		pause := announceEvery
		if round < len(firstPauses) {
			pause = firstPauses[round]
		} else {
			earlier = nil
		}
		if !clock.Sleep(ctx, pause) {
			return
		}
		// After a cut of the network, another site may have the address. An announcement would take its clients away.
		if round >= len(firstPauses) && f.isContested(ctx) {
			continue
		}
		err := f.announce(ctx, earlier)
		if err != nil && ctx.Err() == nil && !warned {
			warned = true
			f.log.Warn("share's address is not announced", "address", f.place.Address, "err", err)
		}
	}
}

// announce tells the neighbors that this host has the address, and tickles the earlier connections.
func (f *Floating) announce(ctx context.Context, earlier []gateway.Connection) error {
	if _, leased := f.leasedFor(); !leased {
		return nil
	}
	ip := f.place.Address.Addr()
	link, err := netlink.LinkByName(f.place.Link)
	if err != nil {
		return err
	}
	conn, err := openNeighbors(ip, link.Attrs().Index)
	if err != nil {
		return err
	}
	defer conn.Close() // after the lock is released, because closing a packet socket takes many milliseconds

	// The lock is held over these sends, which never wait, so that none follows Silence.
	f.mu.Lock()
	defer f.mu.Unlock()
	if ctx.Err() != nil || time.Now().After(f.until) {
		return nil
	}
	return errors.Join(sendGratuitous(conn, link.Attrs(), ip), sendTickles(ip, earlier))
}

func sendGratuitous(conn *socket.Conn, link *netlink.LinkAttrs, ip netip.Addr) error {
	if ip.Is6() {
		return send(conn, advertisement(link.HardwareAddr, ip), socketAddress(netip.IPv6LinkLocalAllNodes(), link.Index))
	}
	// Some routers heed only the request, and others only the reply.
	return errors.Join(send(conn, arpPacket(arpRequest, link.HardwareAddr, ip, ip), arpBroadcast(link.Index)),
		send(conn, arpPacket(arpReply, link.HardwareAddr, ip, ip), arpBroadcast(link.Index)))
}

// sendTickles tickles each connection. That does not harm a connection that this host knows.
func sendTickles(ip netip.Addr, connections []gateway.Connection) error {
	if len(connections) == 0 {
		return nil
	}
	conn, err := openRaw(ip, unix.IPPROTO_TCP)
	if err != nil {
		return err
	}
	defer conn.Close()
	// A tickle occupies the buffer until its client has answered ARP. The default has room for about 250.
	_ = conn.SetWriteBuffer(len(connections)*1024 + 256<<10) // after an error, a later round sends the rest
	for _, c := range connections {
		client := netip.AddrPortFrom(c.Client.Addr().Unmap(), c.Client.Port())
		if client.IsValid() && client.Addr().Is4() == ip.Is4() {
			// One client without a route must not keep the others waiting.
			_ = send(conn, tickle(netip.AddrPortFrom(ip, c.Port), client), socketAddress(client.Addr(), 0))
		}
	}
	return nil
}
