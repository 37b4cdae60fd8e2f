package main

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

const (
	// productionTimes is the size of the volume in the benchmark part "production", as a multiple of the flag -size.
	productionTimes = 20
	// dataPerMemory is the size of the production volume, as a multiple of each server's memory limit.
	dataPerMemory = 10
	// serverMemoryMin is the least memory that a server needs under full load.
	serverMemoryMin = 512 << 20

	archivePerByte = "archive bytes a client byte"
)

var productionLoads = []load{writeLone, writeDeep, writeLarge, mixedDeep, readLone, readDeep}

// productionSite is a cluster whose volume is archived, has snapshots, and does not fit in the servers' memory.
type productionSite struct {
	*site
	archive   string // the directory that receives the backups
	snapshots int    // how many have been taken
}

// production measures a volume that is configured as in real use, with backups, snapshots and more data than memory. It
// compares the volume with a file of the same size that is written synchronously.
func (b *bench) production() {
	checkOnDisk()
	size := productionTimes * sizeBytes()
	if size/dataPerMemory < serverMemoryMin {
		failf("a server needs %d MiB, so this part needs -size %d or more", serverMemoryMin>>20, serverMemoryMin*dataPerMemory/productionTimes>>20)
	}
	b.use(onDisk())
	defer os.RemoveAll(b.dir)
	s := &productionSite{site: b.newSite(3, false), archive: subdir(b.dir)}
	defer s.all().remove()
	for _, server := range s.servers {
		server.keys += fmt.Sprintf("\narchive = {url = %q}", "file://"+s.archive)
		b.limitMemory(server, size/dataPerMemory)
	}
	s.all().useTLS()
	s.start()
	s.create("vol0", size)
	s.fill(s.servers[0].engine("vol0"))
	s.command("volume", "set", "vol0", "snapshots=hourly:24")
	s.awaitBackup()

	file := []string{"--ioengine=libaio", "--direct=1", "--filename=" + b.dir + "/bare", fmt.Sprint("--size=", size)}
	b.fill(file)
	bare := func(l load) figures {
		b.exec("sync", "-f", b.dir) // so that the previous load's writeback does not slow this load
		return b.fio(append(file, "--sync=dsync"), l.plain()+lasting(2))
	}
	b.compare(productionLoads, []way{{bareDisk, bare}, {onVolume, s.afterSnapshot}})
}

// afterSnapshot takes a snapshot and runs a load at once. That is the worst case, because nearly every write must first
// save the old content of its block. The measured costs include backing up the load's writes.
func (s *productionSite) afterSnapshot(l load) figures {
	master := s.servers[0]
	s.snapshots++
	s.command("snapshot", "create", fmt.Sprint("vol0@hour", s.snapshots))
	archived := treeBytes(s.archive)
	f := s.withCost(s.servers.asPeer(), func() figures {
		defer s.awaitBackup()
		defer s.startProfiles(strings.ReplaceAll(s.part+" "+l.name, " ", "-"), s.servers)()
		return s.fio(master.engine("vol0"), l.plain()+lasting(2))
	})
	f[archivePerByte] = (treeBytes(s.archive) - archived) / f[clientBytes]
	s.wantMaster("vol0", master)
	return f
}

func (s *productionSite) awaitBackup() { s.command("backup", "wait", "vol0", "--timeout", "30m") }

// treeBytes returns the length of all files below a directory.
func treeBytes(dir string) (sum float64) {
	// Errors are ignored, because lock and upload files vanish during the walk.
	_ = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error {
		if info, err := os.Stat(path); err == nil && !info.IsDir() {
			sum += float64(info.Size())
		}
		return nil
	})
	return sum
}

func (r *result) productionTables() string { return r.besideBareDisk(productionLoads) }

// costTable shows what the loads of the part production cost the three servers.
func (r *result) costTable() string {
	var rows [][]string
	for _, l := range []load{writeLone, writeDeep, writeLarge, readDeep} {
		row := []string{l.name}
		for _, unit := range []string{cpuPerRequest, resident, diskPerByte, slavePerByte, archivePerByte} {
			if l.writes() || unit == cpuPerRequest || unit == resident {
				row = append(row, r.figure(l.name, onVolume, unit))
			} else {
				row = append(row, "")
			}
		}
		rows = append(rows, row)
	}
	return table([]string{"load", "µs of CPU for each request, on all servers", "MiB of memory in the largest server",
		"bytes to all disks, for each byte written", "bytes to each slave", "bytes to the archive"}, rows)
}
