package main

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/prometheus/procfs"
)

// host is a network namespace. It has no name, so it ends with its last process, and its interfaces end with it.
type host struct {
	pid   int      // of the process that holds the namespace
	enter []string // the command prefix that runs a program on the host
	ip    string
}

// newHost returns a host without any link, which lasts until later runs.
func (b *bench) newHost(later *undo) *host {
	p := b.spawn("host", "unshare", "--net", "sleep", "infinity")
	later.add(p.kill)
	namespace := fmt.Sprintf("/proc/%d/ns/net", p.Pid)
	b.retry(p, func() {
		if must(os.Readlink(namespace)) == must(os.Readlink("/proc/self/ns/net")) {
			failf("it has no network namespace of its own")
		}
	})
	return &host{pid: p.Pid, enter: []string{"nsenter", "--net=" + namespace}}
}

func (h *host) command(args ...string) []string { return slices.Concat(h.enter, args) }

// newNetwork returns n hosts on one bridge. Each has a link that carries -link Mbit/s in each direction.
func (b *bench) newNetwork(n int, later *undo) (hosts []*host) {
	run := func(h *host, format string, args ...any) {
		b.exec(h.command(strings.Fields(fmt.Sprintf(format, args...))...)...)
	}
	const shape = "tc qdisc add dev %s root tbf rate %dmbit burst 256k latency 10ms"
	bridge := b.newHost(later)
	run(bridge, "ip link add name switch up type bridge")
	for i := range n {
		h := b.newHost(later)
		h.ip = fmt.Sprint("10.77.0.", i+1)
		port := fmt.Sprint("port", i)
		run(bridge, "ip link add name %s up master switch type veth peer name eth0 netns %d", port, h.pid)
		run(bridge, shape, port, *linkMbit)
		run(h, shape, "eth0", *linkMbit)
		run(h, "ip address add %s/24 dev eth0", h.ip)
		run(h, "ip link set eth0 up")
		run(h, "ip link set lo up")
		hosts = append(hosts, h)
	}
	return hosts
}

// carried returns the bytes that each direction of each link has carried so far.
func carried(hosts []*host) (bytes []uint64) {
	for _, h := range hosts {
		link := must(must(procfs.NewProc(h.pid)).NetDev())["eth0"]
		bytes = append(bytes, link.TxBytes, link.RxBytes)
	}
	return bytes
}
