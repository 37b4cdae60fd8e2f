package importer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"golang.org/x/sys/unix"
)

// hostFile is a file or device that holds the disk or a part of it.
type hostFile struct {
	*os.File
	path      string // absolute, because QEMU takes a relative name with a colon for a protocol
	sizeBytes int64
	opened    fs.FileInfo // as it was when the import began
}

func describeFile(file *os.File, path string) (f *hostFile, err error) {
	f = &hostFile{File: file, path: path}
	if f.opened, err = file.Stat(); err != nil {
		return nil, err
	}
	f.sizeBytes, err = file.Seek(0, io.SeekEnd)
	return f, err
}

func (f *hostFile) regular() bool { return f.opened.Mode().IsRegular() }

func (f *hostFile) lastSector() ([]byte, error) {
	tail := make([]byte, min(sectorBytes, f.sizeBytes))
	_, err := f.ReadAt(tail, f.sizeBytes-int64(len(tail)))
	return tail, err
}

// useFile opens a file or device of the source, unless somebody may write to it. It returns the same hostFile each
// time for one file.
func (s *Source) useFile(ctx context.Context, name string) (*hostFile, error) {
	path, err := filepath.Abs(name)
	if err != nil {
		return nil, err
	}
	info, err := os.Stat(name)
	if err != nil {
		return nil, err
	}
	for _, f := range s.files {
		if os.SameFile(f.opened, info) {
			return f, nil
		}
	}
	flags := os.O_RDONLY
	if info.Mode().Type() == fs.ModeDevice {
		flags |= os.O_EXCL // with O_EXCL, opening a mounted device fails
	}
	file, err := os.OpenFile(name, flags, 0)
	if errors.Is(err, unix.EBUSY) {
		return nil, errInUse(name, deviceBusy)
	} else if err != nil {
		return nil, err
	}
	s.onClose(func() { file.Close() })
	f, err := describeFile(file, path)
	if err != nil {
		return nil, err
	}
	if how := f.writer(ctx); how != "" {
		return nil, errInUse(name, how)
	}
	s.files = append(s.files, f)
	return f, nil
}

// useRedirected makes the checks of useFile for a file or device that is the standard input, as after "< disk.img". It
// leaves the position in the file unchanged.
func (s *Source) useRedirected(ctx context.Context, stdin io.Reader) error {
	file, ok := stdin.(*os.File)
	if !ok {
		return nil
	}
	info, err := file.Stat()
	if err != nil {
		return err
	}
	f := &hostFile{File: file, opened: info}
	switch {
	case info.Mode().Type() == fs.ModeDevice:
		if err := s.claimRedirected(file); err != nil {
			return err
		}
	case !f.regular():
		return nil
	}
	if how := f.writer(ctx); how != "" {
		return errInUse(s.Name, how)
	}
	s.files = append(s.files, f)
	return nil
}

// claimRedirected opens a device again with O_EXCL, so that it is not mounted until the source is closed.
func (s *Source) claimRedirected(device *os.File) error {
	claim, err := os.OpenFile(fmt.Sprint("/proc/self/fd/", device.Fd()), os.O_RDONLY|os.O_EXCL, 0)
	switch {
	case errors.Is(err, unix.EBUSY):
		return errInUse(s.Name, deviceBusy)
	case err != nil: // a user with more rights may have opened the device
		s.Warnings = append(s.Warnings, fmt.Sprintf("%s is a device, and the import cannot check whether it is mounted: %v", s.Name, err))
	default:
		s.onClose(func() { claim.Close() })
	}
	return nil
}

// deviceBusy says why a device cannot be opened with O_EXCL.
const deviceBusy = "mounted, or a part of another device"

func errInUse(name, how string) error {
	return refused("unmount the source, stop its virtual machine or let its download finish; or import a snapshot of it",
		"%s is in use (%s), so a copy of it would be inconsistent", name, how)
}

// writer describes who may write to f, or returns "".
func (f *hostFile) writer(ctx context.Context) string {
	if f.lockedByQEMU() {
		return "QEMU has it open for writing"
	}
	if loop := f.writableLoop(); loop != "" {
		return "the file is attached to the loop device " + loop
	}
	// Check several times, because a process that is just exiting or starting another program may hold a descriptor for
	// a moment longer.
	const attempts, pause = 5, 50 * time.Millisecond
	for range attempts {
		if !f.openForWriting() || !clock.Sleep(ctx, pause) {
			return ""
		}
	}
	return "a program has it open for writing"
}

// lockedByQEMU reports whether QEMU has f open for writing, which it announces by a lock on one byte. That also works
// for a device, and across NFS.
func (f *hostFile) lockedByQEMU() bool {
	const writeByte = 101
	lock := unix.Flock_t{Type: unix.F_WRLCK, Start: writeByte, Len: 1}
	return unix.FcntlFlock(f.Fd(), unix.F_OFD_GETLK, &lock) == nil && lock.Type != unix.F_UNLCK
}

// writableLoop returns a loop device through which f can be written, or "".
func (f *hostFile) writableLoop() string {
	loops, _ := filepath.Glob("/sys/block/loop*") // the pattern is valid
	for _, loop := range loops {
		backing, _ := os.ReadFile(loop + "/loop/backing_file") // a free device has none
		readOnly, _ := os.ReadFile(loop + "/ro")
		info, err := os.Stat(strings.TrimSuffix(string(backing), "\n"))
		if err == nil && os.SameFile(info, f.opened) && string(readOnly) != "1\n" {
			return "/dev/" + filepath.Base(loop)
		}
	}
	return ""
}

// openForWriting reports whether any process has f open for writing. It finds out by requesting a read lease, which the
// kernel refuses in that case. Only root and the file's owner can request one. On a network file system it returns
// false, because those refuse leases for other reasons too.
func (f *hostFile) openForWriting() bool {
	// A program may pass its own temporary file as the standard input. That descriptor alone would prevent the lease.
	if flags, err := unix.FcntlInt(f.Fd(), unix.F_GETFL, 0); err != nil || flags&unix.O_ACCMODE != unix.O_RDONLY {
		return false
	}
	var system unix.Statfs_t
	if unix.Fstatfs(int(f.Fd()), &system) != nil {
		return false
	}
	switch system.Type {
	case unix.NFS_SUPER_MAGIC, unix.CIFS_SUPER_MAGIC, unix.SMB2_SUPER_MAGIC:
		return false
	}
	_, err := unix.FcntlInt(f.Fd(), unix.F_SETLEASE, unix.F_RDLCK)
	if err == nil {
		_, _ = unix.FcntlInt(f.Fd(), unix.F_SETLEASE, unix.F_UNLCK) // closing the file ends the lease too
	}
	return errors.Is(err, unix.EAGAIN)
}

// checkUnchanged fails if a file of the source has been written to, or mounted, since it was opened.
func (s *Source) checkUnchanged() error {
	for _, f := range s.files {
		now, err := f.Stat()
		if err != nil {
			return err
		}
		written := f.regular() && (now.Size() != f.opened.Size() || !now.ModTime().Equal(f.opened.ModTime()))
		if written || f.lockedByQEMU() || f.writableLoop() != "" {
			return fmt.Errorf("%s changed while it was read", f.Name())
		}
	}
	return nil
}
