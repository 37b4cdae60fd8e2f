package main

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/nbd/nbdtest"
)

// memory records a server's peak memory with one huge volume and with many volumes. The memory should not grow with the
// size of a volume, and should grow little with the number of volumes.
func (b *bench) memory() {
	large := b.newCluster(1)
	defer large.remove()
	large.up(volume{sizeBytes: 1 << 40})
	engine := nbdEngine(large[0].uri())
	b.fio(engine, "--rw=randwrite --bs=4k --iodepth=32 --numjobs=4")
	b.fio(engine, "--rw=randwrite --bs=1m --iodepth=8 --numjobs=2")
	b.fio(engine, "--rw=randread --bs=1m --iodepth=32 --numjobs=2")
	b.record("1 TiB volume", figures{peakMemory: mib(large[0].proc.memory().VmHWM)})

	many := b.newCluster(1)
	volumes := make([]volume, 200)
	defer many.remove()
	for i := range volumes {
		volumes[i] = volume{name: volumeName(i), sizeBytes: 1 << 30, keepBytes: 64 << 20}
	}
	many.up(volumes...)
	for _, v := range volumes {
		many[0].probe(v.name, writeBlock)
	}
	many.kill()
	many.up(volumes...)
	b.record("200 volumes, after a crash", figures{peakMemory: mib(many[0].proc.memory().VmHWM)})
}

// crowds records the peak memory of servers whose volumes all get a large write at once.
func (b *bench) crowds() {
	b.crowd(300, 4<<20)
	b.crowd(40, 32<<20)
}

// crowd gives each of n volumes a write of writeBytes, and then a read: first at the master, and then through a door.
func (b *bench) crowd(n int, writeBytes int64) {
	c := b.newCluster(3)
	defer c.remove()
	master, door := c[0], c[2]
	door.guest = true
	for _, s := range c {
		s.keys = `peer_timeout = "20s"` // the servers and their clients share the processors
	}
	volumes := make([]volume, n)
	for i := range volumes {
		volumes[i] = volume{name: volumeName(i), sizeBytes: writeBytes, keepBytes: 64 << 20}
	}
	c.up(volumes...)
	data := make([]byte, writeBytes)
	rand.Read(data)
	master.writeAndRead(volumes, data)
	clear(data[:writeBytes/2]) // a write that compresses is in memory twice
	door.writeAndRead(volumes, data)
	c[:2].settle()
	for i, name := range []string{"master", "slave", "door"} {
		b.record(fmt.Sprintf("%d volumes with %d MiB each: %s", n, writeBytes>>20, name), figures{peakMemory: mib(c[i].proc.memory().VmHWM)})
	}
}

// writeAndRead writes data to all volumes at once, and reads it back.
func (s *server) writeAndRead(volumes []volume, data []byte) {
	one := func(name string) {
		c := s.open(name + "?client=crowd")
		defer c.Conn.Close()
		check(c.Conn.SetDeadline(time.Now().Add(5 * waitMax)))
		written := must(c.Do(nbdtest.Request{Cmd: 1, Length: uint32(len(data)), Data: data}))
		read := must(c.Do(nbdtest.Request{Cmd: 0, Length: uint32(len(data))}))
		if written.Errno != 0 || !bytes.Equal(read.Data, data) {
			failf("%s: errno %d and %d, or other data than was written", name, written.Errno, read.Errno)
		}
	}
	var all sync.WaitGroup
	for _, v := range volumes {
		all.Go(func() { s.b.problem(catch(func() { one(v.name) })) })
	}
	all.Wait()
}
