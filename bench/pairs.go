package main

import (
	"context"
	"fmt"
	"os"
	"runtime"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

const (
	farCost = "write with a far copy, against one without"
	farAway = 40 * time.Millisecond // round trip
	// farRate leaves the CPUs mostly idle. Otherwise the master would delay the other servers, which it
	// cannot do on separate hosts.
	farRate = 400
	// farPairs is enough to distinguish 5 % from the noise of one-second loads.
	farPairs  = 24
	pastPairs = 12
)

func pastCost(servers int) string {
	return fmt.Sprintf("writes behind a bookmark, against those without, servers: %d", servers)
}

// far measures the write latency that an asynchronous copy in another city adds.
func (b *bench) far() {
	ctx, closeRelays := context.WithCancel(b.ctx)
	defer closeRelays()
	c := b.newCluster(4)
	defer c.remove()
	defer b.splitCPUs(c)()
	master, far := c[0], c[3]
	far.dir = subdir(b.tmp) // on another file system
	for _, s := range c {
		s.relay = relay(ctx, loopback(s.peer), farAway/2)
	}
	c.up(clusterOptions{far: far})
	load := job{name: "far", about: fmt.Sprintf("latency of 4 KiB writes, depth 8, %d a second", farRate), rw: "randwrite", bs: "4k", depth: 8, rate: farRate}
	b.pairs(farCost, farPairs, master, load, p50, func(had, with bool) {
		switch {
		case had && !with:
			command(b, master.api.Member, client.MemberRequest{Server: far.id})
		case with && !had:
			command(b, master.api.Member, client.MemberRequest{Server: far.id, Role: client.RoleAsync})
			master.awaitPeer(far, "joined by", func(p client.PeerStatus) bool { return p.State == "live" && p.LagRecords == 0 })
		}
	})
}

// past measures the cost of a fresh bookmark: each block is saved before its first overwrite.
func (b *bench) past(servers int) {
	c := b.newCluster(servers)
	defer c.remove()
	defer b.splitCPUs(c)()
	c.up(clusterOptions{})
	b.preload(&peer{uri: c[0].uri(), cluster: c})
	b.pairs(pastCost(servers), pastPairs, c[0], jobs[0], iops, func(had, with bool) {
		if had {
			command(b, c[0].api.Bookmark, client.BookmarkRequest{Name: "past", Remove: true})
		}
		if with {
			command(b, c[0].api.Bookmark, client.BookmarkRequest{Name: "past"})
		}
		c.settle()
	})
}

// pairs runs a load n times with and without a feature, which toggle switches, and records the median
// ratio of a figure. Other work on the host affects both loads of a pair alike, and their order alternates.
func (b *bench) pairs(name string, n int, at *server, load job, figure func(*Sample) float64, toggle func(had, with bool)) {
	load.cpus = at.cpus
	var ratios []float64
	had := false
	for i := range n {
		got := map[bool]float64{}
		for _, with := range []bool{i%2 == 0, i%2 != 0} {
			toggle(had, with)
			var s Sample
			b.runFio(load, &peer{uri: at.uri()}, &s)
			got[with], had = figure(&s), with
		}
		fmt.Fprintf(os.Stderr, "  pair %d/%d  %s: %.0f with, %.0f without\n", i+1, n, load.name, got[true], got[false])
		ratios = append(ratios, got[true]/got[false])
	}
	low, high := medianWithin(ratios)
	b.res.special(name, newStat(ratios).median, "×", fmt.Sprintf("%s; median of %d pairs, with 95 %% confidence between %.3f and %.3f", load.about, n, low, high))
}

// splitCPUs reserves half of the CPUs for the last server, as if it had its own host, and for this
// program, which runs the relays.
func (b *bench) splitCPUs(c cluster) (undo func()) {
	n, last := runtime.NumCPU(), c[len(c)-1]
	if n < 2 || len(c) < 2 {
		return func() {}
	}
	for _, s := range c {
		s.cpus = fmt.Sprintf("0-%d", n/2-1)
	}
	last.cpus = fmt.Sprintf("%d-%d", n/2, n-1)
	b.exec("taskset", "-acp", last.cpus, fmt.Sprint(os.Getpid()))
	return func() { cleanup("taskset", "-acp", fmt.Sprintf("0-%d", n-1), fmt.Sprint(os.Getpid())) }
}
