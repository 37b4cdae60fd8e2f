package main

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"
)

// treeArchive returns a tar file of the Go sources, truncated to fit the volume. It is built once.
func (b *bench) treeArchive() string {
	archive := filepath.Join(b.tmp, "tree.tar")
	if _, err := os.Stat(archive); err != nil {
		b.exec("tar", "-cf", archive, "-C", b.exec("go", "env", "GOROOT")+"/src", ".")
		check(os.Truncate(archive, min(must(os.Stat(archive)).Size(), min(100, b.sizeMiB*2/3)<<20)))
	}
	return archive
}

// sampleTree times mkfs, mount, unpacking and a flush, on a loop device over nbdfuse. It needs root.
func (b *bench) sampleTree(p *peer, s *Sample) {
	archive, file, mnt := b.treeArchive(), p.file, subdir(b.tmp)
	if p.uri != "" {
		file = subdir(b.tmp) + "/nbd"
		fuse := b.spawn("nbdfuse", "nbdfuse", file, p.uri)
		defer fuse.stop(syscall.SIGTERM)
		b.retry(fuse, func() { must(os.Stat(file)) })
		defer cleanup("fusermount3", "-u", filepath.Dir(file))
	}
	loop := b.exec("losetup", "--find", "--show", file)
	defer cleanup("losetup", "-d", loop)
	defer cleanup("umount", mnt) // after the meter has stopped
	b.meter(p, s, func() {
		device := "/sys/block/" + filepath.Base(loop)
		before, began := deviceWritten(device), time.Now()
		b.exec("mkfs.ext4", "-q", "-F", "-E", "nodiscard", loop)
		b.exec("mount", "-o", "noatime", loop, mnt)
		_, err := output(b.ctx, "tar", "-xf", archive, "-C", mnt)
		if exit, ok := errors.AsType[*exec.ExitError](err); !ok || exit.ExitCode() != 2 { // 2: the archive is truncated
			check(err)
		}
		b.exec("sync", "-f", mnt)
		s.ElapsedSecond, s.ClientBytes = time.Since(began).Seconds(), deviceWritten(device)-before
		s.BytesPerSec = float64(s.ClientBytes) / s.ElapsedSecond
	})
}
