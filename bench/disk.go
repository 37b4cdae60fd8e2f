package main

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

const (
	bareDisk, onVolume = "bare disk", "volume"

	diskTimes = 10 // the volume on a real disk is this many times the flag -size
)

var diskLoads = []load{writeLone, writeDeep, writeLarge, mixedDeep, readDeep}

// diskSite returns the shared benchmark cluster whose data is on a real disk, not in memory.
func (b *bench) diskSite() *site {
	checkOnDisk()
	return b.sharedSite(onDisk(), diskTimes*sizeBytes())
}

func checkOnDisk() {
	var st unix.Statfs_t
	check(unix.Statfs(onDisk(), &st))
	if st.Type == unix.TMPFS_MAGIC {
		failf("%s is in memory; set BENCH_DIR to a directory on a disk", onDisk())
	}
}

// disk measures a large volume with three copies on one disk, beside a file that is written synchronously.
func (b *bench) disk() {
	s := b.diskSite()
	b.use(onDisk())
	master := s.servers[0]
	path := b.dir + "/bare"
	defer os.Remove(path)
	file := []string{"--ioengine=libaio", "--direct=1", "--filename=" + path, fmt.Sprint("--size=", diskTimes*sizeBytes())}
	b.fill(file)
	cold := func(engine []string) func(load) figures {
		return func(l load) figures {
			s.servers.settle()
			b.exec("sync", "-f", b.dir) // so that the previous load's writeback does not slow this load
			evict(master.dir, diskTimes*sizeBytes())
			defer s.wantMaster("vol0", master)
			return b.fio(engine, l.plain()+lasting(1.5))
		}
	}
	b.compare(diskLoads, []way{{bareDisk, cold(append(file, "--sync=dsync"))}, {onVolume, cold(master.engine("vol0"))}})
	s.besideBusy()
}

// evict drops the volume images under dir from the page cache, so that reads reach the disk. It recognizes an image by
// its size.
func evict(dir string, size int64) {
	found := false
	// Errors are ignored, because journal files vanish during the walk.
	_ = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error {
		if info, err := os.Stat(path); err == nil && info.Size() == size {
			f := must(os.Open(path))
			defer f.Close()
			check(unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED))
			found = true
		}
		return nil
	})
	if !found {
		failf("%s has no image of %d bytes", dir, size)
	}
}

func (r *result) diskTables() string { return r.besideBareDisk(diskLoads) + r.neighbourTable() }

// besideBareDisk returns the table that compares a volume with the bare disk.
func (r *result) besideBareDisk(loads []load) string {
	var rows [][]string
	for _, l := range loads {
		rows = append(rows, []string{l.name, r.figure(l.name, bareDisk, iops), r.figure(l.name, onVolume, iops),
			r.ratio(l.name, onVolume, bareDisk, iops), pair(r.figure(l.name, onVolume, p50), r.figure(l.name, onVolume, p99))})
	}
	return table([]string{"requests a second", bareDisk, onVolume, "ratio", "the volume's µs: median; p99"}, rows)
}
