package main

import (
	"os"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

const ofBareCopy = "of the rate of dd with fsync"

// away measures four recoveries, each from a real kill -9:
//
//	c dies and misses writes → a and b die, start → first read      start after a crash
//	                         → c starts → has applied all           catch-up
//	c dies, loses its disk, starts → has applied all                resync
//	a dies, b is promoted → first write                             failover
func (b *bench) away() {
	const passes = 4
	c := b.newCluster(3)
	size := sizeBytes()
	defer c.remove()
	// The baseline is the fastest of three plain copies with dd, because a copy that other work has slowed would
	// flatter the servers.
	copies := subdir(b.dir)
	dd := func() { b.exec("dd", "if="+b.content, "of="+subdir(copies)+"/copy", "bs=1M", "conv=fsync") }
	bareRate := float64(size) / min(timed(dd), timed(dd), timed(dd))
	check(os.RemoveAll(copies))
	c.up(volume{onDegraded: "continue", keepBytes: 3 * passes * size})
	master := c[0]
	away := c[2]
	lose := func() {
		c[2:].kill()
		master.await("without "+away.id, func(v client.VolumeStatus) bool { return !slices.Contains(v.InSync, away.id) })
	}
	// comeBack starts server c and records how fast it catches up. The wait until the master counts c as in sync again
	// is not timed, because the master lengthens that wait after each absence.
	comeBack := func(step string, bytes int64) {
		b.exec("sync", "-f", b.dir) // exclude the writeback of earlier steps
		rate := float64(bytes) / timed(func() {
			c[2:].start()
			master.awaitPeer(away, "joined by", func(p client.PeerStatus) bool { return p.State == "live" })
			c[2:].settle()
		})
		b.record(step, figures{mbps: rate / 1e6, ofBareCopy: rate / bareRate})
		master.awaitPeer(away, "in sync with", func(p client.PeerStatus) bool { return p.InSync })
	}

	lose()
	for range passes {
		b.exec("nbdcopy", "--allocated", b.content, master.uri())
	}
	b.crashStart(c[:2])
	comeBack("catch-up", passes*size)
	lose()
	check(os.RemoveAll(away.dir))
	comeBack("resync", size)
	b.failover(c)
}

func (b *bench) crashStart(c cluster) {
	c.kill()
	took := timed(func() {
		c.start()
		c[0].probe("vol0", func(c conn) { c.read(0) })
	})
	step := "start after a crash"
	kept := must(c[0].api.Status(b.requestContext())).Volumes[0].JournalBytes
	if kept >= 4<<30 {
		step += " with 4 GiB" // only a start with this much journal has a goal in targets.go
	}
	b.record(step, figures{"s": took, "MiB of kept records": float64(kept >> 20)})
	c.settle()
}

func (b *bench) failover(c cluster) {
	for _, s := range c[1:] {
		s.await("healthy", healthy)
		// Wait for 3 s before the failover, because a server that has just started supports no new master: it may have
		// granted the old master a lease before its restart.
		c[0].awaitPeer(s, "linked for 3 s to", func(p client.PeerStatus) bool { return p.SinceMilli >= 3000 })
	}
	c[:1].kill()
	b.record("failover", figures{"s": timed(func() {
		must(c[1].api.Promote(b.requestContext(), "vol0", client.PromoteRequest{OldMasterDead: true}))
		c[1].probe("vol0", writeBlock)
	})})
}
