package main

import (
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"
)

// The labels in the results of the benchmark part "stores".
const (
	oneDisk, fourDisks, twelveDisks = "one disk", "four disks", "twelve disks"
	toSystem, toAll                 = "to the system disk", "to all disks"

	twelveVolumes = "twelve busy volumes"
	withSnapshot  = ", after a snapshot"

	// slowBytesPerSecond is so low that the disks bound a server with two cores.
	slowBytesPerSecond = 4e6
)

var storeLoads = []load{writeLarge, writeDeep}

// diskServer is a single server with a system disk and data disks, over which its volumes are spread evenly.
type diskServer struct {
	*site
	drives  []drive // the first is the system disk
	volumes int
}

// stores measures what a server gains from more disks, and what they cost.
func (b *bench) stores() {
	b.use(inMemory)
	b.attempt("bytes to the disks", b.storeBytes)
	b.attempt("rate of slow disks", b.storeRates)
	b.attempt("memory with "+oneDisk, func() { b.storeMemory(oneDisk, 1) })
	b.attempt("memory with "+twelveDisks, func() { b.storeMemory(twelveDisks, 12) })
}

func (b *bench) newDiskServer(later *undo, disks, volumes, bytesPerSecond int) *diskServer {
	s := &diskServer{site: b.newSite(1, false), drives: []drive{b.newDrive(later, 0)}, volumes: volumes}
	server := s.servers[0]
	server.dir = s.drives[0].dir
	if bytesPerSecond > 0 {
		server.keys = "peer_timeout = \"5s\"\n" // a probe waits behind the disk's other writes
	}
	for i := range disks {
		d := b.newDrive(later, bytesPerSecond)
		s.drives = append(s.drives, d)
		server.keys += fmt.Sprintf("[[disk]]\nname = \"d%d\"\ntags = [\"d%[1]d\"]\npath = %q\n", i, d.dir)
	}
	later.add(s.servers.kill)
	s.start()
	for i := range volumes {
		b.retry(server.proc, func() {
			s.command("volume", "create", volumeName(i), fmt.Sprint(max(*sizeMiB/2, 1), "MiB"), "--copies", "1", "--tags", fmt.Sprint("d", i%disks))
		})
	}
	server.await("healthy", healthy)
	return s
}

// write gives each volume that many MiB, to all at the same time. It returns their sum in bytes, and the seconds until
// they are in the images on the disks.
func (s *diskServer) write(options string, eachMiB int64) (bytes, took float64) {
	var loads []fioLoad
	for i := range s.volumes {
		loads = append(loads, fioLoad{s.servers[0].engine(volumeName(i)), fmt.Sprintf("%s %s --io_size=%dm", options, untimed, max(eachMiB, 1))})
	}
	for _, f := range s.fioAll(loads...) {
		bytes += f[clientBytes]
		took = max(took, f[clientBytes]/f[mbps]/1e6)
	}
	return bytes, took + timed(s.flush)
}

func (s *diskServer) flush() {
	s.servers.settle()
	var all errgroup.Group
	for _, d := range s.drives {
		all.Go(func() error { return catch(func() { s.exec("sync", "-f", d.dir) }) })
	}
	check(all.Wait())
}

// writtenBytes waits for the checkpoints, and returns what the system disk and all disks have written.
func (s *diskServer) writtenBytes() (system, all float64) {
	time.Sleep(6 * time.Second)
	s.flush()
	for _, d := range s.drives {
		all += d.writtenBytes()
	}
	return s.drives[0].writtenBytes(), all
}

func (b *bench) storeBytes() {
	var later undo
	defer later.run()
	s := b.newDiskServer(&later, 4, 4, 0)
	eachMiB := map[load]int64{writeLarge: *sizeMiB / 2, writeDeep: *sizeMiB / 16}
	system, all := s.writtenBytes()
	for _, when := range []string{"", withSnapshot} {
		for n, l := range storeLoads {
			for i := range s.volumes {
				if when == withSnapshot {
					s.command("snapshot", "create", fmt.Sprint(volumeName(i), "@s", n))
				}
			}
			bytes, _ := s.write(l.plain(), eachMiB[l])
			systemNow, allNow := s.writtenBytes()
			b.add(l.name+when, fourDisks, figures{toSystem: (systemNow - system) / bytes, toAll: (allNow - all) / bytes})
			system, all = systemNow, allNow
		}
	}
}

func (b *bench) storeRates() {
	var later undo
	defer later.run()
	eachMiB := map[load]int64{writeLarge: *sizeMiB / 20, writeDeep: *sizeMiB / 80}
	with := func(name string, disks int) way {
		s := b.newDiskServer(&later, disks, 4, slowBytesPerSecond)
		s.write(writeDeep.plain(), *sizeMiB/16) // a growing memtable starts many logs, each with a MiB of zeroes
		return way{name, func(l load) figures {
			s.flush()
			bytes, took := s.write(l.plain(), eachMiB[l])
			return figures{mbps: bytes / took / 1e6}
		}}
	}
	b.compare(storeLoads, []way{with(oneDisk, 1), with(fourDisks, 4)})
}

func (b *bench) storeMemory(name string, disks int) {
	var later undo
	defer later.run()
	s := b.newDiskServer(&later, disks, 12, 0)
	s.write(writeLarge.plain(), *warmMiB/6)
	s.write(writeDeep.plain()+"--bs=16k", *warmMiB/6)
	b.add(twelveVolumes, name, figures{peakMemory: mib(s.servers[0].proc.memory().VmHWM)})
}

func (r *result) storeTables() string {
	compared := func(text, job, several, unit string) []string {
		return []string{text, r.figure(job, oneDisk, unit), r.figure(job, several, unit), r.ratio(job, several, oneDisk, unit)}
	}
	var gains, bytes [][]string
	for _, l := range storeLoads {
		gains = append(gains, compared("MB/s with four slow disks: "+l.name, l.name, fourDisks, mbps))
		for _, job := range []string{l.name, l.name + withSnapshot} {
			bytes = append(bytes, []string{job, r.figure(job, fourDisks, toSystem), r.figure(job, fourDisks, toAll)})
		}
	}
	gains = append(gains, compared("MiB of memory at the peak, with twelve disks", twelveVolumes, twelveDisks, peakMemory))
	return table([]string{"the same load", "on one disk", "on all", "ratio"}, gains) + table([]string{"bytes for each byte of the clients", toSystem, toAll}, bytes)
}
