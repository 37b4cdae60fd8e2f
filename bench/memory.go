package main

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
