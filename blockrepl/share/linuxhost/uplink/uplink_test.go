package uplink

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/address"
	"github.com/blockrepl/blockrepl/blockrepl/sim/guesttest"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
)

// rig is a host with the number 1, whose interface eth0 has a cable to the namespace "client", with the number 9.
type rig struct {
	*testing.T
	prefix, suffix string // of a host's number, in `ip address add`
}

func eachFamily(t *testing.T, test func(*rig)) {
	for name, r := range map[string]*rig{"IPv4": {prefix: "10.1.0.", suffix: "/24"}, "IPv6": {prefix: "fd00:1::", suffix: "/64 nodad"}} {
		t.Run(name, func(t *testing.T) {
			guesttest.Isolate(t, func() {
				r.T = t
				r.shell(`mount -t tmpfs run /run; ip netns add client; ip link add eth0 up type veth peer name eth0 netns client
					ip -n client link set eth0 up; ip address add %[1]s1%[2]s dev eth0; ip -n client address add %[1]s9%[2]s dev eth0`, r.prefix, r.suffix)
				r.answer(1)
				test(r)
			})
		})
	}
}

func (r *rig) shell(format string, args ...any) string {
	r.Helper()
	return guesttest.Shell(r.T, "PATH=/usr/sbin:/sbin:$PATH; "+fmt.Sprintf(format, args...))
}

func (r *rig) must(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r *rig) ip(number int) netip.Addr { return netip.MustParseAddr(fmt.Sprint(r.prefix, number)) }

func (r *rig) parent() netlink.Link {
	r.Helper()
	parent, err := netlink.LinkByName("eth0")
	r.must(err)
	return parent
}

// tryConnect makes the namespace shareNUMBER, and its uplink.
func (r *rig) tryConnect(number int) (*Uplink, error) {
	r.Helper()
	r.shell("ip netns add share%d", number)
	namespace, err := os.Open(fmt.Sprint("/run/netns/share", number))
	r.must(err)
	r.Cleanup(func() { namespace.Close() })
	inside, err := netlink.NewHandleAt(netns.NsHandle(namespace.Fd()), syscall.NETLINK_ROUTE)
	r.must(err)
	r.Cleanup(inside.Close)
	return Connect(Options{Parent: r.parent(), Address: r.ip(number), Name: "inner", Namespace: namespace, Inside: inside})
}

func (r *rig) connect(number int) *Uplink {
	r.Helper()
	u, err := r.tryConnect(number)
	r.must(err)
	r.Cleanup(u.Close)
	r.shell("ip -n share%d address add %s%s dev inner", number, r.ip(number), r.suffix)
	return u
}

func (r *rig) remove(number int) {
	r.Helper()
	r.shell("ip -n share%d link delete inner", number)
	r.must(Sweep(r.parent().Attrs().Index))
}

// answer checks that the client finds the hosts anew, and that they refuse its connection.
func (r *rig) answer(numbers ...int) {
	r.Helper()
	r.shell("ip -n client neighbor flush all")
	ctx, cancel := context.WithTimeout(r.Context(), 30*time.Second)
	defer cancel()
	for _, number := range numbers {
		if _, err := address.Dial(ctx, "/run/netns/client", netip.AddrPortFrom(r.ip(number), 1)); !errors.Is(err, syscall.ECONNREFUSED) {
			r.Fatalf("%s does not answer: %v", r.ip(number), err)
		}
	}
}

func (r *rig) traces() string {
	r.Helper()
	return r.shell("tc qdisc show dev eth0; tc filter show dev eth0 ingress; ip -brief link | cut -d' ' -f1")
}

// acceptAll is the command for a filter that hides all packets from later filters. It takes a priority.
const acceptAll = "tc filter add dev eth0 ingress protocol all priority %d u32 match u32 0 0 classid 1:1"

func TestKernelUplinksLeaveTheParentAsItWas(t *testing.T) {
	for name, setUp := range map[string]string{
		"plain":    "true",
		"empty":    "tc qdisc add dev eth0 clsact",
		"filtered": "tc qdisc add dev eth0 ingress; " + fmt.Sprintf(acceptAll, 10),
	} {
		t.Run(name, func(t *testing.T) {
			eachFamily(t, func(r *rig) {
				r.shell("%s", setUp)
				before := r.traces()
				r.connect(200)
				r.connect(201)
				r.shell("ip link add vm link eth0 up type macvlan mode bridge")
				r.answer(1, 200, 201)
				r.shell("ip link delete vm")
				r.remove(200)
				r.answer(1, 201)
				r.remove(201)
				if got := r.traces(); got != before {
					r.Errorf("got\n%s\nwant\n%s", got, before)
				}
			})
		})
	}
}

func TestKernelQdiscStaysForTheFilterOfAnotherProgram(t *testing.T) {
	eachFamily(t, func(r *rig) {
		r.connect(200)
		r.shell("tc filter add dev eth0 egress protocol all u32 match u32 0 0 classid 1:1")
		r.remove(200)
		if r.shell("tc filter show dev eth0 egress") == "" {
			r.Error("the other program's filter is gone")
		}
	})
}

func TestKernelUplinkFollowsItsParent(t *testing.T) {
	eachFamily(t, func(r *rig) {
		u := r.connect(200)
		if u.outward().isMissing() || u.filters[0].isMissing() {
			r.Error("a new filter counts as missing")
		}
		if groups := r.shell("ip maddress show dev eth0"); u.address.Is6() && !strings.Contains(groups, "33:33:ff:00:02:00") {
			r.Errorf("a real card would drop the solicitations:\n%s", groups)
		}
		r.shell("ip link set eth0 address 02:00:00:00:00:77 mtu 1400; for l in eth0 %s; do tc qdisc delete dev $l clsact; done", u.hostEnd.Attrs().Name)
		r.must(u.Maintain())
		r.answer(200)
		if got := r.shell("ip -n share200 link show inner"); !strings.Contains(got, "mtu 1400") {
			r.Errorf("the inner end is %s", got)
		}
		r.shell("ip link delete eth0")
		if u.Maintain() == nil {
			r.Error("the loss of the parent is no error")
		}
		r.must(Sweep(u.parent.Index))
	})
}

func TestKernelUplinkWithoutAnyWayIsRefused(t *testing.T) {
	eachFamily(t, func(r *rig) {
		r.shell("ip link add vm link eth0 type macvlan mode passthru; tc qdisc add dev eth0 clsact; "+acceptAll, 1)
		before := r.traces()
		if _, err := r.tryConnect(200); !errors.Is(err, errShadowed) || !errors.Is(err, errNoSibling) {
			r.Errorf("got %v, want both obstacles", err)
		}
		if got := r.traces(); got != before {
			r.Errorf("got\n%s\nwant\n%s", got, before)
		}
	})
}

// replace checks that a change outdates the uplink of share200, but not the next uplink.
func (r *rig) replace(u *Uplink, change string) {
	r.Helper()
	if u.IsOutdated(time.Now()) {
		r.Fatal("the uplink is outdated before the change")
	}
	r.shell("%s", change)
	if !u.IsOutdated(time.Now()) {
		r.Fatal("the uplink has not noticed the change")
	}
	r.must(u.Remove())
	r.shell("ip netns delete share200")
	if r.connect(200).IsOutdated(time.Now()) {
		r.Error("the new uplink is outdated")
	}
	r.answer(1, 200)
}

func TestKernelUplinkGetsPastALaterFilterThatTakesAll(t *testing.T) {
	for _, priority := range []int{1, 50} {
		t.Run(fmt.Sprint(priority), func(t *testing.T) {
			eachFamily(t, func(r *rig) {
				r.shell("ip link add vm link eth0 type macvlan mode private") // so the kernel needs no ipvlans
				r.replace(r.connect(200), fmt.Sprintf(acceptAll, priority))
			})
		})
	}
}

func TestKernelUplinkServesAContainerOnItsParent(t *testing.T) {
	eachFamily(t, func(r *rig) {
		r.replace(r.connect(200), "ip netns add box; ip link add box link eth0 netns box type macvlan mode bridge")
		r.shell("ip -n box link set box up; ip -n box address add %s%s dev box", r.ip(7), r.suffix)
		ctx, cancel := context.WithTimeout(r.Context(), 30*time.Second)
		defer cancel()
		if _, err := address.Dial(ctx, "/run/netns/box", netip.AddrPortFrom(r.ip(200), 1)); !errors.Is(err, syscall.ECONNREFUSED) {
			r.Errorf("the container gets no answer: %v", err)
		}
	})
}

// The share's next gateway may be a virtual machine on this host.
func TestKernelUplinkTakesNoPacketFromAMacvlan(t *testing.T) {
	eachFamily(t, func(r *rig) {
		u, err := r.tryConnect(200)
		r.must(err)
		defer u.Close()
		r.shell(`ip netns add vm; ip link add vm link eth0 netns vm type macvlan mode bridge
			ip -n vm link set vm up; ip -n vm address add %s%s dev vm`, r.ip(200), r.suffix)
		r.answer(200)
	})
}

func TestPriorityIsFreeAndComesFirstIfItCan(t *testing.T) {
	for _, tt := range []struct {
		taken []uint16
		want  uint16
	}{{nil, 109}, {[]uint16{49152}, 109}, {[]uint16{109}, 108}, {[]uint16{50, 2}, 1}, {[]uint16{2, 1, 4}, 3}} {
		if got := choosePriority(tt.taken); got != tt.want {
			t.Errorf("beside %v: got %d, want %d", tt.taken, got, tt.want)
		}
	}
}
