package address

import (
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/sim/guesttest"
)

const oldHardware = "02:00:00:00:00:02"

// finds waits for the wanted result of a search, because a loaded machine may miss one search's time.
func (r *rig) finds(what string, f *Floating, want string) {
	r.Helper()
	r.await(what, func() bool {
		got, err := r.networks.FindStranger(r.Context(), r.share(), serverPort, f)
		r.check(err)
		return got.String() == want
	})
}

func TestKernelFindsAStrangerAtTheAddress(t *testing.T) {
	eachFamily(t, func(r *rig) {
		f := r.floating(r.place())
		r.check(f.Renew(time.Minute, nil))
		r.finds("this host is no stranger", f, "")
		r.check(f.Silence())

		r.shell("ip -n old address add %s dev eth0", r.withBits(200))
		r.finds("a stranger answers pings", nil, oldHardware)
		r.shell(ignorePings, "old")
		r.finds("a stranger refuses connections", nil, oldHardware)
		r.shell("ip -n old -%s rule add ipproto tcp blackhole", r.name[len("IPv"):])
		r.finds("ARP alone may come from a switch", f, "")

		r.check(f.Renew(time.Minute, nil))
		r.await("ARP alone counts during the lease", func() bool { return f.isContested(r.Context()) })
		r.check(f.Silence())
		r.finds("that stranger is remembered", f, oldHardware)
		r.shell("ip -n client link set old nomaster")
		r.finds("the stranger has left", f, "")
	})
}

func TestKernelAnnouncementsLeaveAStrangerItsClients(t *testing.T) {
	guesttest.Campaign(t)
	eachFamily(t, func(r *rig) {
		f := r.floating(r.place())
		r.shell("ip -n old address add %s dev eth0", r.withBits(200))
		r.check(f.Renew(time.Minute, nil))
		awaitRound := func() {
			r.await("an announcement is due, and finds the stranger", func() bool {
				f.mu.Lock()
				defer f.mu.Unlock()
				found := f.stranger != nil
				f.stranger = nil
				return found
			})
		}
		awaitRound()
		r.shell("ip -n client neighbour replace %s dev eth0 lladdr %s nud stale", r.ip(200), oldHardware)
		awaitRound()
		awaitRound()
		if got := r.shell("ip -n client neighbour show %s", r.ip(200)); !strings.Contains(got, oldHardware) {
			r.Errorf("the client has left the stranger: %s", got)
		}
	})
}

func TestClaimantIsReadOnlyFromAWholePacketAboutTheAddress(t *testing.T) {
	hardware := net.HardwareAddr{2, 0, 0, 0, 0, 2}
	v4, v6 := netip.MustParseAddr("10.0.0.200"), netip.MustParseAddr("fd00::200")
	nonce := []byte{14, 1, 9, 9, 9, 9, 9, 9}
	for ip, packet := range map[netip.Addr][]byte{v4: arpPacket(arpReply, hardware, v4, v4.Next()), v6: slices.Insert(advertisement(hardware, v6), 24, nonce...)} {
		if got := claimant(packet, ip); got.String() != oldHardware || claimant(packet, ip.Next()) != nil {
			t.Errorf("%s: got %s, or an answer for another address", ip, got)
		}
		for n := range packet {
			if got := claimant(packet[:n], ip); got != nil {
				t.Errorf("%s, cut to %d bytes: got %s", ip, n, got)
			}
		}
	}
	if got := claimant(slices.Insert(advertisement(hardware, v6), 24, make([]byte, 8)...), v6); got != nil {
		t.Errorf("behind an option without a length: got %s", got)
	}
}
