package main

import (
	"cmp"
	"slices"
)

// The labels of the four measurements: the quiet and the busy volume, each alone and beside the other.
const quietAlone, quietBeside, busyAlone, busyBeside = "quiet alone", "quiet", "busy alone", "busy"

var busyLoads = []load{
	{"1 MiB write, depth 16", "--rw=write --bs=1m --iodepth=16"},
	{"4 KiB write, depth 128", "--rw=randwrite --bs=4k --iodepth=128"},
}

func (b *bench) neighbours() { b.sharedSite(inMemory, sizeBytes()).besideBusy() }

// besideBusy measures how much a busy volume slows a writer of vol0 at queue depth 1, and the reverse. Both volumes
// have the same master. Each load runs alone, and then both run together.
func (s *site) besideBusy() {
	master := s.servers[0]
	s.create("busy", sizeBytes())
	s.fill(master.engine("busy"))
	const ramp = "--ramp_time=200ms" // fio measures only after this time, when both jobs are running
	quiet := fioLoad{master.engine("vol0"), writeLone.plain() + ramp}
	for range *rounds {
		s.servers.settle()
		alone := s.fioAll(quiet)[0]
		for _, l := range busyLoads {
			busy := fioLoad{master.engine("busy"), l.plain() + ramp}
			s.add(l.name, quietAlone, alone)
			s.add(l.name, busyAlone, s.fioAll(busy)[0])
			s.servers.settle()
			both := s.fioAll(quiet, busy)
			s.add(l.name, quietBeside, both[0])
			s.add(l.name, busyBeside, both[1])
			s.servers.settle()
		}
	}
	s.wantMaster("vol0", master)
	s.wantMaster("busy", master)
}

func (r *result) neighbourTable() string {
	var rows [][]string
	for _, l := range busyLoads {
		rows = append(rows, []string{l.name, r.ratio(l.name, quietBeside, quietAlone, iops),
			pair(r.figure(l.name, quietBeside, p50), r.figure(l.name, quietBeside, p99)), r.ratio(l.name, busyBeside, busyAlone, iops)})
	}
	rows = slices.DeleteFunc(rows, func(row []string) bool { return cmp.Or(row[1:]...) == "" })
	return table([]string{"the busy volume", "the quiet one keeps", "its µs: median; p99", "the busy one keeps"}, rows)
}
