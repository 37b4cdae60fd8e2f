package main

import "fmt"

// door measures a client on the unix socket of a server without a copy, beside one connected to the master. The
// servers speak TLS, so the cost includes encrypting the client's data.
func (b *bench) door() {
	c := b.newCluster(4)
	defer c.remove()
	pki := subdir(b.tmp) + "/pki"
	for _, s := range c {
		b.exec(b.binary, "cert", "--dir", pki, "--cluster", "bench", "--server", s.id+"=127.0.0.1")
	}
	c.up(clusterOptions{door: c[3], pki: pki})
	b.preload(&peer{uri: c[0].uri(), cluster: c[:3]})
	// Both paths use one identity, so that neither finds the volume held by the other.
	uris := [2]string{c[0].uri(), "nbd+unix:///vol0%3Fclient=127.0.0.1?socket=" + c[3].socket()}
	for _, load := range []job{
		{rw: "randwrite", bs: "4k", depth: 1}, {rw: "randwrite", bs: "4k", depth: 32}, {rw: "write", bs: "1m", depth: 4},
		{rw: "randread", bs: "4k", depth: 1}, {rw: "randread", bs: "4k", depth: 32}, {rw: "read", bs: "1m", depth: 4},
	} {
		load.name = "door"
		var ratios, added []float64
		for round := range b.rounds {
			var s [2]Sample
			for _, i := range []int{round % 2, 1 - round%2} {
				of := &Sample{Job: fmt.Sprintf("%s-%s-%d", load.rw, load.bs, load.depth), Peer: [2]string{"direct", "door"}[i]}
				wait := parallel(2, func(k int) { b.profileServer(c[3*k], of) })
				b.runFio(load, &peer{uri: uris[i]}, &s[i])
				check(wait())
				c[:3].settle()
			}
			ratios, added = append(ratios, iops(&s[1])/iops(&s[0])), append(added, p50(&s[1])-p50(&s[0]))
		}
		name := fmt.Sprintf("%s %s, depth %d, through a door", load.rw, load.bs, load.depth)
		b.res.special(name+", against direct", newStat(ratios).median, "×", fmt.Sprintf("rate; median of %d pairs", b.rounds))
		if load.depth == 1 {
			b.res.special(name+", added latency", newStat(added).median, "µs", "between the medians")
		}
	}
}
