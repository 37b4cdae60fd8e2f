package main

import "fmt"

// sums measures the cost of block checksums, by comparing with a build that has them switched off. It uses one server,
// which is the worst case, because no replication dilutes the cost.
func (b *bench) sums() {
	programs := map[bool]string{
		true:  b.build("cmd/blockrepl", "with-sums", ""),
		false: b.build("cmd/blockrepl", "without-sums", "-X github.com/blockrepl/blockrepl/blockrepl/volume.withoutSums=yes"),
	}
	b.sumsOf("1 GiB", 1<<30, programs)
	b.sumsOf("thin 1 TiB", 1<<40, programs)
}

func (b *bench) sumsOf(name string, size int64, programs map[bool]string) {
	const small = "--bs=4k --iodepth=32 "
	full := size <= 1<<30
	pairs := 2 * *rounds
	servers := map[bool]cluster{}
	for with, program := range programs {
		c := b.newCluster(1)
		defer c.remove()
		servers[with] = c
		c[0].program = program
		c.up(volume{sizeBytes: size})
		if full {
			b.fio(nbdEngine(c[0].uri()), "--rw=write --bs=1m --iodepth=4 --time_based=0 --runtime=0")
		}
	}
	load := func(what string, options func(turn int) string) (last map[bool]figures) {
		step := "checksums, " + name + ": " + what
		turns := map[bool]int{}
		last = map[bool]figures{}
		b.pairs(step, pairs, func(_, with bool) figures {
			for _, c := range servers {
				c.settle()
			}
			b.diskBytes()
			turns[with]++
			defer b.startProfiles(fmt.Sprint("sums-", size, "-", what, "-", with), servers[with])()
			s := servers[with][0]
			cpu := cpuSeconds(s.proc)
			last[with] = b.fio(nbdEngine(s.uri()), options(turns[with]))
			b.record(fmt.Sprint(step, map[bool]string{true: ", with", false: ", without"}[with]),
				figures{iops: last[with][iops], cpuPerRequest: (cpuSeconds(s.proc) - cpu) * 1e6 / last[with][requests]})
			return last[with]
		})
		return last
	}
	// Each run gets a new seed and writes different blocks, so that the thin volume keeps gaining checksums.
	wrote := load("4 KiB writes", func(turn int) string {
		return fmt.Sprint(small, "--rw=randwrite --randseed=", turn)
	})
	load("4 KiB reads", func(int) string {
		if full {
			return small + "--rw=randread"
		}
		// On the thin volume, random reads would find only holes, so the reads repeat the offsets of the last writes.
		n := int64(min(wrote[true][requests], wrote[false][requests]))
		return fmt.Sprint(small, "--rw=randread --time_based=0 --loops=1000 --randseed=", pairs, " --io_size=", n*blockSize)
	})
	if full {
		load("1 MiB reads", func(int) string { return "--rw=read --bs=1m --iodepth=4" })
	}
}
