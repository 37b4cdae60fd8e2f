package main

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// job is one load that runs on all peers, which are the storage systems under comparison.
type job struct {
	name    string
	unit    string // the unit of the figure by which the peers are compared
	options string // for fio
	flushed string // the name of the same job with a flush after each write, or ""
}

const treeJob = "tree" // the job that unpacks a source tree; all other jobs use fio

// jobs lists the loads in the order in which the report's tables show them.
var jobs = []job{
	{"randwrite-4k-qd32", iops, "--rw=randwrite --bs=4k --iodepth=32", "fsync-4k-qd32"},
	{"randwrite-4k-qd1", iops, "--rw=randwrite --bs=4k --iodepth=1", "fsync-4k-qd1"},
	{"randread-4k-qd32", iops, "--rw=randread --bs=4k --iodepth=32", ""},
	{"randread-4k-qd1", iops, "--rw=randread --bs=4k --iodepth=1", ""},
	{"fsync-4k-qd1", iops, "--rw=randwrite --bs=4k --iodepth=1 --fsync=1", ""},
	{"fsync-4k-qd32", iops, "--rw=randwrite --bs=4k --iodepth=32 --fsync=1", ""},
	{"fsync-1m-qd4", mbps, "--rw=write --bs=1m --iodepth=4 --fsync=1", ""},
	{"seqwrite-1m-qd4", mbps, "--rw=write --bs=1m --iodepth=4", "fsync-1m-qd4"},
	{"seqread-1m-qd4", mbps, "--rw=read --bs=1m --iodepth=4", ""},
	{"random-4k-qd32", iops, "--rw=randwrite --bs=4k --iodepth=32 --buffer_compress_percentage=0", ""},
	{treeJob, "s", "", ""},
}

// durableOn returns the name of the job that does j's writes durably on the named storage system. That is j itself for
// blockrepl and Ceph, which need no flush, and j.flushed for the others.
func (j job) durableOn(peer string) string {
	if j.flushed != "" && (strings.HasPrefix(peer, "blockrepl") || peer == "ceph") {
		return j.name
	}
	return j.flushed
}

// runJobs starts the storage systems under comparison (the peers), and runs every benchmark load on each of them.
func (b *bench) runJobs() {
	var loads []load
	for _, j := range jobs {
		if onlyJobs.MatchString(j.name) && j.name != treeJob {
			loads = append(loads, load{j.name, j.options})
		}
	}
	withTree := onlyJobs.MatchString(treeJob)
	var ways []way
	for _, k := range kinds {
		if (len(loads) > 0 || withTree) && onlyPeers.MatchString(k.name) && (k.name != "ceph" || *withCeph) {
			p := &peer{name: k.name, dir: subdir(b.dir)}
			defer p.remove()
			b.attempt("start "+k.name, func() {
				k.start(b, p)
				ways = append(ways, way{p.name, func(l load) figures { return b.load(l, p) }})
			})
		}
	}
	b.compare(loads, ways)
	if withTree { // last, because it overwrites the preloaded data
		b.compare([]load{{name: treeJob}}, ways)
	}
}

func (b *bench) load(l load, p *peer) figures {
	switch {
	case l.name == treeJob && p.name == "ceph": // Ceph has neither an NBD export nor a file to mount
		return nil
	case l.name == treeJob:
		return b.tree(p)
	}
	return b.withCost(p, func() figures {
		defer b.startProfiles(l.name+"-"+p.name, p.cluster)()
		return b.fio(p.engine, l.options)
	})
}

// tree times mkfs, mount, unpacking the Go sources and a flush, on a loop device over nbdfuse. It needs root.
func (b *bench) tree(p *peer) figures {
	archive, file, mnt := b.tmp+"/tree.tar", p.dir+"/file.img", subdir(b.tmp)
	if _, err := os.Stat(archive); err != nil {
		b.exec("tar", "-cf", archive, "-C", b.exec("go", "env", "GOROOT")+"/src", ".")
		check(os.Truncate(archive, min(must(os.Stat(archive)).Size(), 100<<20, sizeBytes()*2/3))) // to fit the volume
	}
	var later undo
	defer later.run()
	if p.uri != "" {
		file = b.fuse(&later, p.uri)
	}
	loop := b.attachLoop(&later, file)
	defer cleanup("umount", mnt) // deferred, so that the measured cost excludes the unmount
	return b.withCost(p, func() figures {
		device := stat(loop).Rdev
		before := written(device)
		took := timed(func() {
			b.exec("mkfs.ext4", "-q", "-F", "-E", "nodiscard", loop)
			b.exec("mount", "-o", "noatime", loop, mnt)
			_, err := output(b.ctx, "tar", "-xf", archive, "-C", mnt)
			if exit, ok := errors.AsType[*exec.ExitError](err); !ok || exit.ExitCode() != 2 { // 2: the archive is truncated
				check(err)
			}
			b.exec("sync", "-f", mnt)
		})
		return figures{"s": took, clientBytes: written(device) - before}
	})
}

// fuse mounts an NBD export, and returns the path of the file that represents it. source is a URI, or the arguments with
// which nbdfuse starts a server.
func (b *bench) fuse(later *undo, source ...string) string {
	file := subdir(b.tmp) + "/nbd"
	fuse := b.spawn("nbdfuse", append([]string{"nbdfuse", file}, source...)...)
	later.add(fuse.kill)
	b.retry(fuse, func() { must(os.Stat(file)) })
	// Unmount lazily, because the loop device releases the file late.
	later.add(func() { cleanup("fusermount3", "-u", "-z", filepath.Dir(file)) })
	return file
}

// attachLoop returns a loop device over a file.
func (b *bench) attachLoop(later *undo, file string, options ...string) string {
	loop := b.exec(append([]string{"losetup", "--find", "--show", file}, options...)...)
	later.add(func() { cleanup("losetup", "-d", loop) })
	return loop
}
