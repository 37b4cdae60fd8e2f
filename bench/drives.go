package main

import (
	"fmt"
	"os"
)

// drive is XFS on a loop device, whose sparse file lies in b.dir.
type drive struct{ dir, loop string }

// newDrive mounts a new drive until later runs. If bytesPerSecond is not 0, it limits the drive's writes and its reads.
func (b *bench) newDrive(later *undo, bytesPerSecond int) drive {
	file := subdir(b.dir) + "/drive"
	later.add(func() { os.Remove(file) })
	b.exec("truncate", "-s", "64G", file)
	b.exec("mkfs.xfs", "-q", file)
	d := drive{dir: subdir(b.dir)}
	if bytesPerSecond > 0 { // a control group would not do, because version 1 does not limit writeback
		slow := b.fuse(later, "--command", "nbdkit", "-s", "--exit-with-parent",
			"--filter=rate", "file", file, fmt.Sprint("rate=", 8*bytesPerSecond), "burstiness=0.1")
		d.loop = b.attachLoop(later, slow, "--direct-io=on")
	} else {
		d.loop = b.attachLoop(later, file)
	}
	b.exec("mount", "-o", "noatime", d.loop, d.dir)
	later.add(func() { cleanup("umount", d.dir) })
	return d
}

// writtenBytes returns the bytes that the loop device has ever written.
func (d drive) writtenBytes() float64 { return written(stat(d.loop).Rdev) }
