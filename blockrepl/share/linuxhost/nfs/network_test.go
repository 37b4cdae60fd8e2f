package nfs

import (
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/export"
	"github.com/blockrepl/blockrepl/blockrepl/sim/guesttest"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// The kernel says which router the host would use for the share's replies. The namespace must choose the same.
func TestKernelNamespaceRoutesAsTheHostsRulesSay(t *testing.T) {
	guesttest.Isolate(t, func() {
		shell := func(format string, args ...any) string { return guesttest.Shell(t, fmt.Sprintf(format, args...)) }
		shell(`mount -t tmpfs run /run; ip link add lan up type veth peer name switch; ip link set switch up; ip address add 10.9.0.1/24 dev lan`)
		n, err := makeNetwork("/run", netip.MustParsePrefix("10.9.0.200/24"), "lan")
		must(t, err)
		defer n.close()
		far := netip.MustParsePrefix("10.8.0.0/24")
		n.setAllowed([]netip.Prefix{far, netip.MustParsePrefix("10.9.0.7/32")})
		must(t, n.copyRoutes())
		if got := n.unrouted(); !slices.Equal(got, []netip.Prefix{far}) {
			t.Errorf("without a router, unrouted are %v", got)
		}

		shell("ip route add default via 10.9.0.2 table 100; ip route add default via 10.9.0.3 table 1000; ip route add 10.8.1.0/24 via 10.9.0.4")
		for _, change := range []string{
			"rule add priority 900 from 10.9.0.0/24 table 100",
			"rule add priority 800 from 10.7.0.0/24 table 1000",
			"rule add priority 700 fwmark 1 table 1000",
			"rule add priority 600 to 10.8.0.128/25 table 1000",
			"route add throw 10.8.1.0/25 table 100",
			"rule add priority 500 not fwmark 1 table 1000",
			"rule add priority 400 table main suppress_prefixlength 0",
			"rule add priority 300 to 10.8.0.0/25 goto 900",
			"rule add priority 200 ipproto tcp sport 22 table 100",
			"rule add priority 100 ipproto tcp sport 2049 table 100",
			"rule delete priority 100",
		} {
			shell("ip %s", change)
			must(t, n.copyRoutes())
			for _, client := range []string{"10.8.0.5", "10.8.0.205", "10.8.1.5", "10.8.1.205", "10.6.0.5"} {
				want := shell("ip route get %s from 10.9.0.1 ipproto tcp sport 2049 | grep -o 'via [^ ]*'", client)
				if got := shell("nsenter --net=/run/netns ip route get %s", client); !strings.Contains(got, want+" ") {
					t.Errorf("after %q: got %s, want %s", change, got, want)
				}
			}
		}

		shell("ip rule flush; ip rule add priority 32766 table main; ip rule add priority 50 from 10.9.0.1 table 100")
		must(t, n.copyRoutes())
		if got := n.unrouted(); len(got) > 0 {
			t.Errorf("with a rule for the host's own address, unrouted are %v", got)
		}
	})
}

// The share's interface once was an ipvlan, which changed the mode of the host's other ipvlans, and excluded macvlans.
func TestKernelShareLeavesTheHostsNetworksAlone(t *testing.T) {
	onKernel(t, func(r *rig) {
		client := r.newClient(11)
		r.Shell("modprobe -a ipvlan macvlan 8021q; ip link add container link lan up type ipvlan mode l3")
		qdiscs := r.Shell("/sbin/tc qdisc show dev lan")
		s := r.newShare(64)
		s.serve()
		mount := client.mount(s)
		r.Shell("ip -details link show container | grep 'mode l3'; ip link delete container; ip link add vm link lan up type macvlan mode vepa")
		r.must(os.Mkdir(mount+"/beside a macvlan", 0o755))
		r.Shell("/sbin/tc qdisc delete dev lan clsact")
		r.must(os.Mkdir(mount+"/after the loss of the filters", 0o755))

		// A VLAN on the share's interface is another network, in which another machine may have the share's address.
		r.Shell(`ip netns add tagged; ip link add vlan link lan netns tagged type vlan id 7; ip -n tagged link set vlan up
			ip -n tagged address add 10.9.0.201 peer 10.7.0.11 dev vlan
			ip netns add asker; ip -n client11 link add vlan link eth0 netns asker type vlan id 7; ip -n asker link set vlan up
			ip -n asker address add 10.7.0.11 peer 10.9.0.201 dev vlan
			ip netns exec asker timeout 20 bash -c ': <>/dev/tcp/10.9.0.201/2049' 2>&1 | grep refused`)

		s.leave()
		if got := r.Shell("/sbin/tc qdisc show dev lan"); got != qdiscs {
			r.Errorf("the interface has the qdiscs\n%s", got)
		}
	})
}

// Release 0.5.0 serves a share in each of these networks.
func TestKernelShareIsReachedWhereFiltersFail(t *testing.T) {
	onKernel(t, func(r *rig) {
		s := r.newShare(64)
		s.serve()
		mount := r.newClient(11).mount(s)
		relinkAfter := func(change string) {
			r.Shell("%s", change)
			r.eventually("the uplink is outdated", s.export.(*server).network.outdated.Load)
			r.must(s.export.(export.Relinker).Relink())
			s.setAddress(netlink.AddrAdd)
			r.visit(mount)
		}
		relinkAfter(`modprobe ipvlan; ip netns add box; ip link add box link lan netns box type ipvlan mode l2
			ip -n box link set box up; ip -n box address add 10.9.0.12/24 dev box`)
		r.must(unix.Unmount(testClient{rig: r, name: "box", namespace: "/run/netns/box"}.mount(s), 0))
		relinkAfter("ip -n box link set box type ipvlan mode l3")
		relinkAfter("ip -n box link delete box; " + hideFilters)
		s.leave()

		r.Shell("ip link add own link lan up type ipvlan mode l2 private")
		s.request.Link = "own"
		r.must(r.kind.(export.LinkChecker).CheckLink("own"))
		s.serve()
		r.visit(mount)
		r.Shell("ip -details link show own | grep 'l2 private'")
	})
}

// hideFilters adds a filter that accepts every packet first, as Cilium's does.
const hideFilters = "/sbin/tc filter add dev lan ingress protocol all priority 1 bpf bytecode '1,6 0 0 4294967295' classid 1:1"

func TestKernelHostWithoutAnUplinkDeclinesInItsCheck(t *testing.T) {
	guesttest.Isolate(t, func() {
		guesttest.Shell(t, `mount -t tmpfs run /run; ip link add lan up type veth peer name switch; ip link set switch up
			ip link add vm link lan type macvlan mode passthru`)
		check := func() error { return New(slog.Default()).(export.LinkChecker).CheckLink("lan") }
		must(t, check())
		guesttest.Shell(t, "/sbin/tc qdisc add dev lan clsact; "+hideFilters) // fails if the trial has left its qdisc
		if err := check(); err == nil || !strings.Contains(err.Error(), "hides the clients' packets") {
			t.Errorf("got %v, want a refusal", err)
		}
	})
}

// The script makes what a gateway of 0.6.0 leaves if its namespace ends with it. Later releases must recognize that.
func TestKernelRemovesTheFiltersOfAnEarlierProcess(t *testing.T) {
	guesttest.Isolate(t, func() {
		guesttest.Shell(t, `mount -t tmpfs run /run; ip link add lan index 40 type veth peer name switch; ln -s 40 /run/parent
			/sbin/tc qdisc add dev lan clsact
			/sbin/tc filter add dev lan ingress protocol all priority 109 handle 198 bpf bytecode '1,6 0 0 0' classid b10c:2`)
		must(t, removeFilters("/run"))
		if left := guesttest.Shell(t, "ls /run | grep parent || true; /sbin/tc qdisc | grep clsact || true"); left != "" {
			t.Errorf("left are %s", left)
		}
	})
}
