package nfs

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"unsafe"

	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/export"
	"golang.org/x/sys/unix"
)

// The ioctls of the file systems, as amd64 and arm64 number them.
const (
	ext4Resize = 0x40086610 // EXT4_IOC_RESIZE_FS
	xfsGrow    = 0x4010586e // XFS_IOC_FSGROWFSDATA
	fsShutDown = 0x8004587d // XFS_IOC_GOINGDOWN, which is also EXT4_IOC_SHUTDOWN

	shutDownAfterSync = 0
	shutDownAtOnce    = 2
)

var errReadOnly = errors.New("it has become read-only")

// fileSystem is the mounted volume.
type fileSystem struct {
	root   *os.File
	device string
	sysDir string     // the device's directory in /sys
	size   superblock // only grow changes it
	isExt4 bool
	// errorsAtMount is ext4's count of errors just after the mount. It includes the errors of earlier mounts.
	errorsAtMount int
}

func mountVolume(ctx context.Context, request export.Request, dir shareDir, l *ledger) (*fileSystem, error) {
	found, err := prepareVolume(ctx, request, l)
	if err != nil {
		return nil, err
	}
	var device unix.Stat_t
	if err := unix.Stat(request.Device, &device); err != nil {
		return nil, fmt.Errorf("stat %s: %w", request.Device, err)
	}
	sysDir, err := filepath.EvalSymlinks(fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(device.Rdev), unix.Minor(device.Rdev)))
	if err != nil {
		return nil, err
	}
	if err := os.Symlink(request.Device, dir.device()); err != nil {
		return nil, err
	}
	if err := mountAt(dir.volume(), request.Device, found.format.name, found.format.mountOptions); err != nil {
		return nil, err
	}
	root, err := os.Open(dir.volume())
	if err != nil {
		return nil, err
	}
	if err := finishFormatting(ctx, root, l); err != nil {
		root.Close()
		return nil, err
	}
	v := &fileSystem{root: root, device: request.Device, sysDir: sysDir, size: found, isExt4: found.format == ext4}
	if v.isExt4 {
		if v.errorsAtMount, err = v.ext4Errors(); err != nil {
			root.Close()
			return nil, err
		}
	}
	return v, nil
}

// finishFormatting lets every user write to the root of a new file system. Otherwise nobody could if root is squashed.
func finishFormatting(ctx context.Context, root *os.File, l *ledger) error {
	if !l.current().Formatting {
		return nil
	}
	if err := root.Chmod(0o777); err != nil {
		return err
	}
	if err := root.Sync(); err != nil {
		return err
	}
	return l.setFormatting(ctx, false)
}

// grow makes the file system fill the device.
func (v *fileSystem) grow() error {
	device, err := os.Open(v.device)
	if err != nil {
		return err
	}
	deviceBytes, err := device.Seek(0, io.SeekEnd)
	device.Close()
	blocks := deviceBytes / v.size.blockBytes
	if err != nil || blocks <= v.size.blocks {
		return err
	}
	// ext4 reads only the first field.
	argument := struct {
		blocks       uint64
		inodePercent uint32
		_            uint32
	}{blocks: uint64(blocks), inodePercent: uint32(v.size.inodePercent)}
	request := uintptr(xfsGrow)
	if v.isExt4 {
		request = ext4Resize
	}
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, v.root.Fd(), request, uintptr(unsafe.Pointer(&argument))); errno != 0 {
		return fmt.Errorf("grow the file system on %s from %d to %d blocks: %w", v.device, v.size.blocks, blocks, errno)
	}
	v.size.blocks = blocks
	return nil
}

// check returns an error if the kernel has shut the file system down, or has made it read-only. It writes nothing.
func (v *fileSystem) check() error {
	if _, err := unix.Fgetxattr(int(v.root.Fd()), "trusted.blockrepl", nil); err == unix.EIO {
		return err
	}
	if !v.isExt4 {
		return nil
	}
	// After an error, older kernels list "ro" in this file, and Linux 6.15 and later list "emergency_ro".
	text, err := os.ReadFile(filepath.Join("/proc/fs/ext4", filepath.Base(v.sysDir), "options"))
	options := strings.Fields(string(text))
	if slices.Contains(options, "ro") || slices.Contains(options, "emergency_ro") {
		return errReadOnly
	}
	if err != nil {
		return err
	}
	// Some kernels, such as Debian's 6.1, list neither option, and only count the error. ext4 refuses all writes after an
	// error that it has counted, because of errors=remount-ro.
	count, err := v.ext4Errors()
	if count > v.errorsAtMount {
		return errReadOnly
	}
	return err
}

// ext4Errors returns how many errors ext4 has met since the last fsck.
func (v *fileSystem) ext4Errors() (int, error) {
	text, err := os.ReadFile(filepath.Join("/sys/fs/ext4", filepath.Base(v.sysDir), "errors_count"))
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(strings.TrimSpace(string(text)))
}

// activity returns the device's counters, and whether it has requests in flight.
func (v *fileSystem) activity() (counters string, inFlight bool) {
	const inFlightField = 8
	text, _ := os.ReadFile(filepath.Join(v.sysDir, "stat"))
	fields := strings.Fields(string(text))
	return string(text), len(fields) > inFlightField && fields[inFlightField] != "0"
}

// settleVolume returns when nothing will wait long for the device any more. If the device works, settleVolume writes what is
// cached. If not, it shuts the file system down, because XFS would repeat its failed writes for ever. Nothing is lost by
// an error here: the journal has all that clients were promised, and they send the rest again.
func settleVolume(dir shareDir) {
	if !isMountPoint(dir.volume()) {
		return
	}
	if _, err := readSuperblock(dir.device()); err != nil || syncFileSystem(dir.volume()) != nil {
		_ = shutDown(dir.volume(), shutDownAtOnce)
	}
}

func syncFileSystem(path string) error {
	root, err := os.Open(path)
	if err != nil {
		return err
	}
	defer root.Close()
	return unix.Syncfs(int(root.Fd()))
}

// shutDown makes the file system that is mounted at path fail all further calls, and write nothing more.
func shutDown(path string, how int) error {
	root, err := os.Open(path)
	if errors.Is(err, unix.EIO) {
		return nil // it is shut down already
	}
	if err != nil {
		return err
	}
	defer root.Close()
	// If the mount were gone, the ioctl would hit the host's own file system.
	var opened, parent unix.Stat_t
	if unix.Fstat(int(root.Fd()), &opened) != nil || unix.Stat(filepath.Dir(path), &parent) != nil || opened.Dev == parent.Dev {
		return fmt.Errorf("no working file system is mounted at %s", path)
	}
	if err := unix.IoctlSetPointerInt(int(root.Fd()), fsShutDown, how); err != nil {
		return fmt.Errorf("shut down the file system at %s: %w", path, err)
	}
	return nil
}
