package main

import (
	"fmt"
	"os"
	"time"
)

// memoryUnderLoad checks that memory does not grow with the size of a volume.
func (b *bench) memoryUnderLoad() {
	c := b.newCluster(1)
	defer c.remove()
	c.up(clusterOptions{sizeBytes: 1 << 40})
	for _, j := range []job{
		{name: "load", rw: "randwrite", bs: "4k", depth: 32, conns: 4},
		{name: "load", rw: "randwrite", bs: "1m", depth: 8, conns: 2},
		{name: "load", rw: "randread", bs: "1m", depth: 32, conns: 2},
	} {
		b.runFio(j, &peer{uri: c[0].uri()}, &Sample{})
	}
	b.peak("1 TiB volume", c[0])
}

// manyVolumes measures the start, the idle CPU and the memory of a server with many volumes.
func (b *bench) manyVolumes() {
	const n, idle = 200, 3 * time.Second
	c := b.newCluster(1)
	defer c.remove()
	c.up(clusterOptions{sizeBytes: 1 << 30, volumes: n, keepBytes: 64 << 20})
	s, name := c[0], fmt.Sprint(n, " volumes")
	for i := range n {
		s.probe(fmt.Sprint("vol", i), writeBlock)
	}
	s.proc.stop(os.Kill)
	began := time.Now()
	s.start()
	s.await("healthy", healthy)
	b.res.special(name+": start", time.Since(began).Seconds(), "s", "after kill -9, until all are healthy")
	before := s.proc.cpuSeconds()
	time.Sleep(idle)
	b.res.special(name+": idle", (s.proc.cpuSeconds()-before)/idle.Seconds()*100, "% CPU", "of one core, without clients")
	b.peak(name, s)
}

func (b *bench) peak(name string, s *server) {
	b.res.special(name+": peak memory", float64(s.proc.memory("VmHWM"))/(1<<20), "MiB", "most resident memory since its start")
}
