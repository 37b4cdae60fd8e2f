package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// drive is XFS on a loop device, whose sparse file lies in b.dir.
type drive struct{ dir, loop string }

// newDrive mounts a new drive until later runs. If bytesPerSecond is not 0, it limits the drive's writes and its reads.
func (b *bench) newDrive(later *undo, bytesPerSecond int) drive {
	file := subdir(b.dir) + "/drive"
	later.add(func() { os.Remove(file) })
	b.exec("truncate", "-s", "64G", file)
	b.exec("mkfs.xfs", "-q", file)
	attach := []string{"losetup", "--find", "--show", file}
	if bytesPerSecond > 0 {
		attach = []string{"losetup", "--find", "--show", "--direct-io=on", b.throttled(later, file, bytesPerSecond)}
	}
	d := drive{dir: subdir(b.dir), loop: b.exec(attach...)}
	later.add(func() { cleanup("losetup", "-d", d.loop) })
	b.exec("mount", "-o", "noatime", d.loop, d.dir)
	later.add(func() { cleanup("umount", d.dir) })
	return d
}

// throttled returns a slow view of a file. A control group would not do, because version 1 does not limit writeback.
func (b *bench) throttled(later *undo, file string, bytesPerSecond int) string {
	dir := subdir(b.dir)
	p := b.spawn("nbdfuse", "nbdfuse", dir+"/slow", "--command", "nbdkit", "-s", "--exit-with-parent",
		"--filter=rate", "file", file, fmt.Sprint("rate=", 8*bytesPerSecond), "burstiness=0.1")
	later.add(p.kill)
	later.add(func() { cleanup("umount", "-l", dir) })
	b.retry(p, func() { must(os.Stat(dir + "/slow")) })
	return dir + "/slow"
}

// writtenBytes returns the bytes that the loop device has ever written.
func (d drive) writtenBytes() float64 {
	const sectorsWritten = 6 // the column in the kernel's Documentation/block/stat.rst
	return 512 * must(strconv.ParseFloat(strings.Fields(readFile("/sys/block/" + filepath.Base(d.loop) + "/stat"))[sectorsWritten], 64))
}
