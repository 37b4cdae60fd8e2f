package main

import (
	"fmt"
	"net"
	"os"
	"runtime"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

const (
	rateRatio, latencyRatio = "× the rate without", "× the latency without"

	farPairs  = 24 // enough to distinguish 5 % from the noise of one-second loads
	pastPairs = 12
)

// pairs runs load n times with a feature and n times without, and records the difference within each pair of runs.
// Other work on the host affects both runs of a pair alike, and their order alternates. The first argument of load
// says whether the feature was on in the previous run, and the second whether it must be on in this run.
func (b *bench) pairs(feature string, n int, load func(had, with bool) figures) {
	had := false
	for i := range n {
		got := map[bool]figures{}
		for _, with := range []bool{i%2 == 0, i%2 != 0} {
			got[with] = load(had, with)
			had = with
		}
		with := got[true]
		without := got[false]
		b.record(feature, figures{rateRatio: with[iops] / without[iops], latencyRatio: with[p50] / without[p50], "µs longer": with[p50] - without[p50]})
	}
}

// far measures the write latency that an asynchronous copy in another city adds.
func (b *bench) far() {
	const roundTrip = 40 * time.Millisecond
	// The rate limit leaves the CPUs mostly idle. Otherwise the master would take CPU time from the other servers,
	// which cannot happen on separate hosts.
	const options = "--rw=randwrite --bs=4k --iodepth=8 --rate_iops=400 "
	c := b.newCluster(4)
	defer c.remove()
	pinClient, unpin := b.splitCPUs(c)
	defer unpin()
	master := c[0]
	far := c[3]
	far.guest, far.async, far.dir = true, true, subdir(b.tmp) // on another file system
	for _, s := range c[:3] {
		s.routes[far.id], far.routes[s.id] = relay(far.peer, roundTrip/2), relay(s.peer, roundTrip/2)
	}
	c.up(volume{})
	b.pairs("far copy", farPairs, func(had, with bool) figures {
		switch {
		case had && !with:
			must(master.api.Member(b.requestContext(), "vol0", client.MemberRequest{Server: far.id}))
		case with && !had:
			must(master.api.Member(b.requestContext(), "vol0", client.MemberRequest{Server: far.id, Role: client.RoleAsync}))
			master.awaitPeer(far, "joined by", func(p client.PeerStatus) bool { return p.State == "live" && p.LagRecords == 0 })
		}
		return b.fio(nbdEngine(master.uri()), options+pinClient)
	})
}

// relay starts a TCP proxy for the address to, and returns the proxy's address. The proxy adds delay in each direction,
// and listens until the program ends.
func relay(to string, delay time.Duration) string {
	ln := listen()
	go func() {
		for in, err := ln.Accept(); err == nil; in, err = ln.Accept() {
			if out, err := net.Dial("tcp", to); err != nil {
				in.Close()
			} else {
				go forward(in, out, delay)
				go forward(out, in, delay)
			}
		}
	}()
	return ln.Addr().String()
}

// forward copies data from one connection to the other, after a delay. When reading ends, it closes the destination,
// which also ends the copy in the opposite direction.
func forward(from, to net.Conn, delay time.Duration) {
	queue := make(chan func(), 256) // holds more than 40 ms of a gigabit link
	go func() {
		defer to.Close()
		for send := range queue {
			send()
		}
	}()
	defer close(queue)
	data := make([]byte, 64<<10)
	for n, err := from.Read(data); err == nil; n, err = from.Read(data) {
		due := time.Now().Add(delay)
		chunk := slices.Clone(data[:n])
		queue <- func() {
			time.Sleep(time.Until(due))
			_, _ = to.Write(chunk) // the copy in the opposite direction notices a broken connection
		}
	}
}

// past measures how much a fresh snapshot slows writes, because each block's old content must be saved before its first
// overwrite.
func (b *bench) past(servers int) {
	c := b.newCluster(servers)
	defer c.remove()
	pinClient, unpin := b.splitCPUs(c)
	defer unpin()
	c.up(volume{})
	b.preload(&peer{cluster: c}, c[0].uri())
	b.pairs(fmt.Sprint("fresh snapshot, servers: ", servers), pastPairs, func(had, with bool) figures {
		if had {
			must(c[0].api.Snapshot(b.requestContext(), "vol0", client.SnapshotRequest{Name: "past", Remove: true}))
		}
		if with {
			must(c[0].api.Snapshot(b.requestContext(), "vol0", client.SnapshotRequest{Name: "past"}))
		}
		c.settle()
		return b.fio(nbdEngine(c[0].uri()), "--rw=randwrite --bs=4k --iodepth=32 "+pinClient)
	})
}

// splitCPUs reserves half of the CPUs for the last server, as if it had its own host, and for this program, which runs
// the delaying proxies. It returns the option that pins fio to the other half.
func (b *bench) splitCPUs(c cluster) (option string, undo func()) {
	n := runtime.NumCPU()
	self := fmt.Sprint(os.Getpid())
	if n < 2 || len(c) < 2 {
		return "", func() {}
	}
	near := fmt.Sprintf("0-%d", n/2-1)
	far := fmt.Sprintf("%d-%d", n/2, n-1)
	for _, s := range c[:len(c)-1] {
		s.wrapper = []string{"taskset", "-c", near}
	}
	b.exec("taskset", "-acp", far, self) // the last server inherits this program's CPU affinity
	return "--cpus_allowed=" + near, func() { cleanup("taskset", "-acp", fmt.Sprintf("0-%d", n-1), self) }
}
