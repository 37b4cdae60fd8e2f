package main

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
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
	chosen := slices.DeleteFunc(slices.Clone(jobs), func(j job) bool { return !onlyJobs.MatchString(j.name) })
	var peers []*peer
	for _, k := range kinds {
		if len(chosen) > 0 && onlyPeers.MatchString(k.name) && (k.name != "ceph" || *withCeph) {
			p := &peer{name: k.name, dir: subdir(b.dir)}
			defer p.remove()
			b.attempt("start "+k.name, func() {
				k.start(b, p)
				peers = append(peers, p)
			})
		}
	}
	for _, tree := range []bool{false, true} { // the tree job comes last, because it overwrites the preloaded data
		for round := range *rounds {
			for _, j := range chosen {
				if tree == (j.name == treeJob) {
					b.runRound(round, j, peers)
				}
			}
		}
	}
}

// runRound runs the load j once on each storage system under comparison. A different system goes first in each round.
func (b *bench) runRound(round int, j job, peers []*peer) {
	for i := range peers {
		if p := peers[(i+round)%len(peers)]; j.name != treeJob || p.name != "ceph" {
			b.attempt(j.name+" on "+p.name, func() {
				b.add(j.name, p.name, b.load(j, p))
			})
		}
	}
}

func (b *bench) load(j job, p *peer) figures {
	if j.name == treeJob {
		return b.tree(p)
	}
	return b.withCost(p, func() figures {
		defer b.startProfiles(j.name+"-"+p.name, p.cluster)()
		return b.fio(p.engine, j.options)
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
		file = b.fuse(p.uri, &later)
	}
	loop := b.attachLoop(file, &later)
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

// fuse mounts the NBD export at uri with nbdfuse, and returns the path of the file that represents it.
func (b *bench) fuse(uri string, later *undo) string {
	file := subdir(b.tmp) + "/nbd"
	fuse := b.spawn("nbdfuse", "nbdfuse", file, uri)
	later.add(fuse.kill)
	b.retry(fuse, func() { must(os.Stat(file)) })
	// Unmount lazily, because the loop device releases the file late.
	later.add(func() { cleanup("fusermount3", "-u", "-z", filepath.Dir(file)) })
	return file
}

// attachLoop returns a loop device over a file.
func (b *bench) attachLoop(file string, later *undo) string {
	loop := b.exec("losetup", "--find", "--show", file)
	later.add(func() { cleanup("losetup", "-d", loop) })
	return loop
}
