package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// A copy of a mounted file system has a journal to replay, which the kernel cannot do on a read-only device. The driver
// then mounts a snapshot of the device mapper, whose writes go to a nameless file on this node. The volume never
// changes, so any number of nodes can do this at once. The kernel holds all parts, so they outlast the driver.
//
// Rejected: replaying on the volume, which needs a writer's grant while other nodes read; and norecovery, which hides
// the files that are only in the journal.

// overlayName returns the device-mapper name of d's overlay, the writable snapshot on which a read-only volume's
// journal is replayed.
func (d *device) overlayName() string {
	return "blockrepl-replay-" + filepath.Base(d.path) + "-" + d.ID
}

// overlay returns the path of the device-mapper snapshot on top of d, or "" if there is none.
func (d *device) overlay() string { return holder(d.plain(), d.overlayName()) }

// addOverlay puts a writable device-mapper snapshot on top of d, so that a mount can replay the file system's journal
// without changing the volume. Its writes go to a nameless file in dir.
func (d *device) addOverlay(dir string) error {
	origin, err := diskAt(d.plain())
	if err != nil {
		return err
	}
	// Ignore a failure of modprobe, because the kernel usually loads these modules on demand. If that fails too, the
	// next steps report it.
	_ = exec.Command("modprobe", "-a", "loop", "dm-snapshot").Run()
	changes, err := d.overlayFile(dir)
	if err != nil {
		return internal(err)
	}
	defer changes.Close()
	if err := changes.Truncate(min(origin.size, overlayBytesMax) + mib); err != nil {
		return internal(err)
	}
	loop, err := loopOn(changes)
	if err != nil {
		return status.Errorf(codes.Internal, "set up a loop device: %v", err)
	}
	defer loop.Close()
	_ = dmsetup("remove", d.overlayName()) // an interrupted attempt may have left a device with this name
	return dmsetup("create", d.overlayName(), "--table",
		fmt.Sprintf("0 %d snapshot %s %s N %d", origin.size/sectorBytes, origin.path, loop.Name(), overlayChunkBytes/sectorBytes))
}

// overlayFile returns a nameless file for the writes to d's overlay. For an encrypted volume the file is in memory,
// because it will hold plain text.
func (d *device) overlayFile(dir string) (*os.File, error) {
	if d.decrypted() != "" {
		fd, err := unix.MemfdCreate("blockrepl-replay", unix.MFD_CLOEXEC)
		return os.NewFile(uintptr(fd), "overlay"), err
	}
	f, err := os.CreateTemp(dir, "replay")
	if err != nil {
		return nil, err
	}
	if err := os.Remove(f.Name()); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// loopOn opens a loop device on a file. The kernel frees the device when its last user closes it.
func loopOn(file *os.File) (*os.File, error) {
	control, err := os.Open("/dev/loop-control")
	if err != nil {
		return nil, err
	}
	defer control.Close()
	config := unix.LoopConfig{Fd: uint32(file.Fd()), Info: unix.LoopInfo64{Flags: unix.LO_FLAGS_AUTOCLEAR}}
	for try := 1; ; try++ {
		number, err := unix.IoctlRetInt(int(control.Fd()), unix.LOOP_CTL_GET_FREE)
		if err != nil {
			return nil, err
		}
		loop, err := os.OpenFile(fmt.Sprint("/dev/loop", number), os.O_RDWR, 0)
		if err != nil {
			return nil, err
		}
		if err = unix.IoctlLoopConfigure(int(loop.Fd()), &config); err == nil {
			return loop, nil
		}
		loop.Close()
		if !errors.Is(err, unix.EBUSY) || try == loopTries {
			return nil, err
		}
	}
}

func dmsetup(args ...string) error { return runMapper("dmsetup", "", args) }
