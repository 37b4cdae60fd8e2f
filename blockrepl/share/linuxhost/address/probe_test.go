package address

import (
	"context"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
)

// answers waits until exactly the wanted addresses answer, because a loaded machine may miss one probe's time.
func (r *rig) answers(what string, p *Prober, f *Floating, asked []netip.Addr, want ...netip.Addr) (reach gateway.Reach) {
	r.Helper()
	r.await(what, func() bool {
		var err error
		reach, err = p.Probe(r.Context(), r.share(), f, asked)
		r.check(err)
		slices.SortFunc(reach.Answered, netip.Addr.Compare)
		return slices.Equal(reach.Answered, want)
	})
	return reach
}

const ignorePings = "ip netns exec %s sh -c 'echo 1 >/proc/sys/net/ipv4/icmp_echo_ignore_all; echo 1 >/proc/sys/net/ipv6/icmp/echo_ignore_all'"

func TestKernelProbeTellsACutFromAbsentClients(t *testing.T) {
	eachFamily(t, func(r *rig) {
		p := &Prober{Networks: &r.networks}
		r.shell(ignorePings, "old")
		clients := []netip.Addr{r.ip(2), r.ip(9), r.ip(77)}
		reach := r.answers("a client that ignores pings answers, and an absent one does not", p, nil, clients, r.ip(2), r.ip(9))
		if reach.Own != r.ip(1) || !reach.Carrier {
			r.Errorf("got %+v", reach)
		}

		f := r.floating(r.place())
		r.check(f.Renew(time.Minute, nil))
		client := clients[1:2]
		r.await("the client answers a ping from the share's address", func() bool { // at first only its answer to ARP may be in time
			r.answers("the client answers", p, f, client, r.ip(9))
			return p.hasAnsweredPings(path{r.ip(200), r.ip(9)})
		})
		r.shell("ip -n client route add blackhole %s", r.ip(200))
		r.answers("a filter for the share's address is noticed, although ARP passes it", p, f, client)
		r.answers("another client's answer to ARP does not hide that filter", p, f, clients)
		r.answers("the client still answers the host's own address", p, nil, client, r.ip(9))

		r.shell("ip -n client address flush dev eth0")
		r.answers("a client that is switched off is no sign of a filter", p, f, clients, r.ip(2))

		r.shell("ip -n client link set new down")
		if reach := r.answers("nobody answers without a cable", p, nil, clients); reach.Carrier {
			r.Error("the link has a carrier")
		}
	})
}

func TestKernelProbeAsksTheRouterAndFindsAnAddressInUse(t *testing.T) {
	eachFamily(t, func(r *rig) {
		p := &Prober{Networks: &r.networks}
		far := []netip.Addr{netip.MustParseAddr(r.far + "5")}
		r.shell("ip route add %s via %s", far[0], r.ip(9))
		r.answers("the router answers for its client", p, nil, far, far...)
		r.shell("ip route replace %s via %s", far[0], r.ip(77))
		r.answers("an absent router does not", p, nil, far)

		proposed := []netip.Addr{r.ip(200)}
		r.shell(ignorePings+"; ip -n old address add %s dev eth0", "old", r.withBits(200))
		r.answers("another host has the address", p, nil, proposed, proposed...)
		r.shell("ip -n client link set old nomaster; ip address add %s dev lo", r.ip(200))
		r.answers("this host has the address", p, nil, proposed, proposed...)
	})
}

func TestKernelProbeEndsBeforeItsDeadline(t *testing.T) {
	eachFamily(t, func(r *rig) {
		ctx, cancel := context.WithTimeout(r.Context(), 20*time.Second)
		defer cancel()
		began := time.Now()
		_, err := (&Prober{Networks: &r.networks}).Probe(ctx, r.share(), nil, []netip.Addr{r.ip(9)})
		r.check(err)
		if took := time.Since(began); took > 15*time.Second {
			r.Errorf("the probe took %v", took)
		}
	})
}

func TestClientIsStalledOnlyIfAllItsConnectionsAre(t *testing.T) {
	from := func(client string, retransmits int) tcpSocket {
		return tcpSocket{client: netip.MustParseAddrPort(client), retransmits: retransmits}
	}
	got := stalledClients([]tcpSocket{
		from("10.0.0.1:1", 3), from("10.0.0.1:2", 9),
		from("10.0.0.2:1", 0), from("10.0.0.2:2", 9),
		from("10.0.0.3:1", 9), from("10.0.0.3:2", 2),
	})
	for client, want := range map[string]bool{"10.0.0.1": true, "10.0.0.2": false, "10.0.0.3": false, "10.0.0.4": false} {
		if got[netip.MustParseAddr(client)] != want {
			t.Errorf("%s: got %v, want %v", client, !want, want)
		}
	}
}

func TestTruncatedPacketsAreNoAnswers(t *testing.T) {
	hardware := make([]byte, 6)
	ip := netip.MustParseAddr("10.0.0.1")
	tag := []byte("twelve bytes")
	reply := slices.Concat([]byte{0x45}, make([]byte, 19), []byte{icmpEchoReply, 0, 0, 0}, tag)
	for name, c := range map[string]struct {
		packet []byte
		parse  func([]byte) bool
	}{
		"ARP":           {arpPacket(arpReply, hardware, ip, ip), func(p []byte) bool { _, ok := arpSender(p); return ok }},
		"advertisement": {advertisement(hardware, netip.IPv6Loopback())[:24], func(p []byte) bool { _, ok := advertised(p); return ok }},
		"ping":          {reply, func(p []byte) bool { return isEchoReply(p, ip, tag) }},
	} {
		for n := range len(c.packet) + 1 {
			if got := c.parse(c.packet[:n]); got != (n == len(c.packet)) {
				t.Errorf("%s with %d of %d bytes: got %v", name, n, len(c.packet), got)
			}
		}
	}
}
