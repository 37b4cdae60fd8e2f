package main

import (
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// The target for the start after a crash is judged only with at least crashTarget bytes of kept records.
const (
	crashTarget      = 4 << 30
	crashStartTarget = "start after a crash with 4 GiB"
)

// away measures four recoveries, each from a real kill -9:
//
//	c dies and misses writes → a and b die, start → first read      start after a crash
//	                         → c starts → has applied all           catch-up
//	c dies, loses its disk, starts → has applied all                resync
//	a dies, b is promoted → first write                             failover
func (b *bench) away() {
	const passes = 4
	missed := passes * b.sizeMiB << 20
	c := b.newCluster(3)
	defer c.remove()
	c.up(clusterOptions{onDegraded: "continue", keepBytes: 3 * missed})
	master, away := c[0], c[2]
	lose := func() {
		away.proc.stop(os.Kill)
		master.await("without "+away.id, func(v client.VolumeStatus) bool { return !slices.Contains(v.InSync, away.id) })
	}

	lose()
	began := time.Now()
	for range passes {
		b.exec("nbdcopy", "--allocated", b.content, master.uri())
	}
	b.res.special("write while one is away", float64(missed)/1e6/time.Since(began).Seconds(), "MB/s", "nbdcopy, two of three servers")
	b.crashStart(c[:2])
	b.comeBack(master, away, "catch-up", missed, "of kept records, as the client wrote them")
	lose()
	check(os.RemoveAll(away.dir))
	b.comeBack(master, away, "resync", b.sizeMiB<<20, "of image onto an empty disk")
	b.failover(c)
}

func (b *bench) crashStart(c cluster) {
	for _, s := range c {
		s.proc.stop(os.Kill)
	}
	began := time.Now()
	for _, s := range c {
		s.start()
	}
	c[0].probe("vol0", readBlock)
	took := time.Since(began).Seconds()
	kept := c[0].volumes()[0].JournalBytes
	note := fmt.Sprintf("both servers killed with %d MiB of kept records; from start to the first read", kept>>20)
	b.res.special("start after a crash", took, "s", note)
	if kept >= crashTarget {
		b.res.special(crashStartTarget, took, "s", note)
	}
	c.settle()
}

// comeBack starts a server and measures the time until it has applied everything. Its readmission is
// not timed, because the master delays that more after each absence.
func (b *bench) comeBack(master, away *server, what string, bytes int64, note string) {
	b.exec("sync", "-f", b.dir) // exclude the writeback of earlier steps
	began := time.Now()
	away.start()
	master.awaitPeer(away, "joined by", func(p client.PeerStatus) bool { return p.State == "live" })
	cluster{away}.settle()
	took := time.Since(began).Seconds()
	b.res.special(what, float64(bytes)/1e6/took, "MB/s", fmt.Sprintf("%d MiB %s, %.2f s from the start of the process", bytes>>20, note, took))
	master.awaitPeer(away, "in sync with", func(p client.PeerStatus) bool { return p.InSync })
}

func (b *bench) failover(c cluster) {
	for _, s := range c[1:] {
		s.await("healthy", healthy)
		// A server that has just started makes no promise, since it may have granted a lease before.
		c[0].awaitPeer(s, "linked for 3 s to", func(p client.PeerStatus) bool { return p.SinceMilli >= 3000 })
	}
	c[0].proc.stop(os.Kill)
	killed := time.Now()
	command(b, c[1].api.Promote, client.PromoteRequest{OldMasterDead: true})
	c[1].probe("vol0", writeBlock)
	b.res.special("failover", time.Since(killed).Seconds(), "s", "kill -9 of the master, promote at once, to the first answered write")
}
