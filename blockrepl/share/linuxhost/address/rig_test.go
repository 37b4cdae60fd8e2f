package address

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/sim/guesttest"
)

const (
	patience   = 30 * time.Second
	serverPort = 3260
)

// family has the addresses of a test's network.
type family struct {
	name   string
	prefix string // the host number follows it
	far    string // the same for a network behind a router
	bits   int
	flags  string // for `ip address add`
}

var families = []family{{"IPv4", "10.1.0.", "10.2.0.", 24, ""}, {"IPv6", "fd00:1::", "fd00:2::", 64, "nodad"}}

// rig is one network with three hosts: this one (1), the previous gateway in the namespace "old" (2), and a client in the
// namespace "client" (9), which is also the switch. The share's address is 200.
type rig struct {
	*testing.T
	family
	networks Networks
}

// eachFamily runs a test for IPv4 and for IPv6, each in a network of its own.
func eachFamily(t *testing.T, test func(*rig)) {
	t.Parallel()
	for _, f := range families {
		t.Run(f.name, func(t *testing.T) {
			t.Parallel()
			guesttest.Isolate(t, func() {
				r := &rig{T: t, family: f}
				r.shell(`mount -t tmpfs run /run
					echo 0 >/proc/sys/net/ipv6/conf/default/accept_dad
					for n in client old; do
						ip netns add $n
						ip netns exec $n sh -c 'echo 0 >/proc/sys/net/ipv6/conf/default/accept_dad; ip link set lo up'
					done
					ip -n client link add eth0 address 02:00:00:00:00:09 up type bridge mcast_snooping 0
					ip link add eth0 address 02:00:00:00:00:01 type veth peer name new netns client
					ip -n old link add eth0 address 02:00:00:00:00:02 type veth peer name old netns client
					for port in new old; do ip -n client link set $port master eth0 up; done
					ip link set eth0 up; ip -n old link set eth0 up
					ip address add %s dev eth0; ip -n old address add %s dev eth0; ip -n client address add %s dev eth0`,
					r.withBits(1), r.withBits(2), r.withBits(9))
				r.await("the network works", func() bool { return r.connects("client", r.ip(1)) && r.connects("client", r.ip(2)) })
				test(r)
			})
		})
	}
}

func (r *rig) ip(host int) netip.Addr { return netip.MustParseAddr(fmt.Sprint(r.prefix, host)) }

func (r *rig) share() netip.Prefix { return netip.PrefixFrom(r.ip(200), r.bits) }

// withBits returns an address for `ip address add`.
func (r *rig) withBits(host int) string { return fmt.Sprintf("%s/%d %s", r.ip(host), r.bits, r.flags) }

func (r *rig) shell(format string, args ...any) string {
	r.Helper()
	return guesttest.Shell(r.T, fmt.Sprintf(format, args...))
}

func (r *rig) check(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r *rig) await(what string, done func() bool) {
	r.Helper()
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for end := time.Now().Add(patience); !done(); <-tick.C {
		if time.Now().After(end) {
			r.Fatalf("waited %s until %s", patience, what)
		}
	}
}

// namespacePath returns the path of a namespace of `ip netns`. "" is this host.
func namespacePath(name string) string {
	if name == "" {
		return ""
	}
	return "/run/netns/" + name
}

func (r *rig) place() Place {
	return Place{Address: r.share(), Port: serverPort, Link: "eth0"}
}

func (r *rig) floating(place Place) *Floating {
	f := New(place, &r.networks, slog.Default())
	r.Cleanup(func() {
		r.check(f.Silence())
		r.check(f.Close())
	})
	return f
}

func (r *rig) hasAddress() bool {
	return strings.Contains(r.shell("ip -brief address show eth0"), r.ip(200).String()+"/")
}

func (r *rig) listen(namespace string) (listener net.Listener) {
	r.Helper()
	r.check(InNamespace(namespacePath(namespace), func() (err error) {
		listener, err = net.Listen("tcp", fmt.Sprint(":", serverPort))
		return err
	}))
	r.Cleanup(func() { listener.Close() })
	return listener
}

// connect returns both ends of a connection from a namespace to the share's address.
func (r *rig) connect(namespace string, listener net.Listener) (client, server net.Conn) {
	r.Helper()
	client, err := Dial(r.Context(), namespacePath(namespace), netip.AddrPortFrom(r.ip(200), serverPort))
	r.check(err)
	server, err = listener.Accept()
	r.check(err)
	r.Cleanup(func() {
		client.Close()
		server.Close()
	})
	r.check(client.SetDeadline(time.Now().Add(patience)))
	return client, server
}

// connects reports whether a host answers a namespace soon, by refusing a connection.
func (r *rig) connects(namespace string, to netip.Addr) bool {
	ctx, cancel := context.WithTimeout(r.Context(), 100*time.Millisecond)
	defer cancel()
	_, err := Dial(ctx, namespacePath(namespace), netip.AddrPortFrom(to, 1))
	return errors.Is(err, syscall.ECONNREFUSED)
}
