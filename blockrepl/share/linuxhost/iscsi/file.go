package iscsi

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/configfs"
	"golang.org/x/sys/unix"
)

// fifoBytes is how much LIO can write before it waits for us. The kernel takes the memory only while it is used.
const fifoBytes = 1 << 20

// reservationFile is the file to which LIO writes a share's reservations after each change, DBROOT/pr/aptpl_SERIAL. It is a
// link to a FIFO in the share's directory. A FIFO cannot be truncated, and keeps each version until we have read it.
type reservationFile struct {
	link, fifo string
	fd         int    // -1 once closed
	buffer     []byte // for one read
	partial    []byte // the beginning of a version that LIO is still writing
}

func fifoPath(dir string) string { return filepath.Join(dir, "reservations") }

// linkPath returns the path that LIO opens. DBROOT cannot change while the host has a backstore.
func linkPath(serial string) (string, error) {
	root, err := configfs.Read(lioRoot + "/dbroot")
	return filepath.Join(root, "pr", "aptpl_"+serial), err
}

// createReservationFile must be called after the share's backstore has been made.
func createReservationFile(serial, dir string) (*reservationFile, error) {
	link, err := linkPath(serial)
	if err != nil {
		return nil, err
	}
	f := &reservationFile{link: link, fifo: fifoPath(dir), fd: -1, buffer: make([]byte, 16<<10)}
	if err := f.create(); err != nil {
		f.close()
		return nil, fmt.Errorf("make %s, in which the kernel reports persistent reservations: %w", link, err)
	}
	return f, nil
}

func (f *reservationFile) create() error {
	if err := os.MkdirAll(filepath.Dir(f.link), 0o755); err != nil {
		return err
	}
	if err := configfs.Remove(f.link, f.fifo); err != nil { // the link outlives a crash of the host
		return err
	}
	if err := unix.Mkfifo(f.fifo, 0o600); err != nil {
		return err
	}
	fd, err := unix.Open(f.fifo, unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	f.fd = fd
	if _, err := unix.FcntlInt(uintptr(fd), unix.F_SETPIPE_SZ, fifoBytes); err != nil {
		return err
	}
	if err := os.Symlink(f.fifo, f.link); err != nil {
		return err
	}
	// The kernel's threads see the mounts of process 1. A gateway without the right to look at those trusts its unit.
	for _, dir := range []string{filepath.Dir(f.link), filepath.Dir(f.fifo)} {
		if err := checkSameFile(dir, "/proc/1/root"+dir); err != nil && !errors.Is(err, fs.ErrPermission) {
			return fmt.Errorf("the gateway must see the host's own %s: %w", dir, err)
		}
	}
	return nil
}

func checkSameFile(a, b string) error {
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	if err := errors.Join(errA, errB); err != nil {
		return err
	}
	if !os.SameFile(infoA, infoB) {
		return fmt.Errorf("%s is not %s", a, b)
	}
	return nil
}

// checkNotInContainer refuses a gateway that cannot tell whether it sees the same files as the kernel's threads.
func checkNotInContainer() error {
	const hostPIDNamespace = 0xeffffffc // the inode that Linux always gives it
	var stat unix.Stat_t
	if err := unix.Stat("/proc/self/ns/pid", &stat); err == nil && stat.Ino != hostPIDNamespace {
		return errors.New("a gateway in a container cannot serve iSCSI, because the kernel reports persistent reservations in a file of the host")
	}
	return nil
}

// written returns the versions that LIO has written since the last call, oldest first. It never waits.
func (f *reservationFile) written() ([]reservations, error) {
	var versions []reservations
	for {
		n, err := unix.Read(f.fd, f.buffer)
		if errors.Is(err, unix.EAGAIN) {
			return versions, nil
		}
		if err != nil {
			return nil, fmt.Errorf("read %s: %w", f.fifo, err)
		}
		f.partial = append(f.partial, f.buffer[:n]...)
		for bytes.IndexByte(f.partial, 0) >= 0 { // each version ends with a zero byte
			text, rest, _ := bytes.Cut(f.partial, []byte{0})
			version, err := parseFile(string(text))
			if err != nil {
				return nil, fmt.Errorf("read the kernel's persistent reservations: %w", err)
			}
			versions = append(versions, version)
			f.partial = rest
		}
	}
}

// check returns an error if LIO's writes would no longer reach the FIFO.
func (f *reservationFile) check() error {
	if err := checkSameFile(f.link, f.fifo); err != nil {
		return fmt.Errorf("another program has changed the file of the persistent reservations: %w", err)
	}
	return nil
}

func (f *reservationFile) close() {
	if f.fd >= 0 {
		unix.Close(f.fd)
		f.fd = -1
	}
}

// removeReservationFile must be called before the share's backstore is removed.
func removeReservationFile(serial, dir string) error {
	link, err := linkPath(serial)
	if errors.Is(err, fs.ErrNotExist) { // LIO is not loaded
		return configfs.Remove(fifoPath(dir))
	}
	if err != nil {
		return err
	}
	if _, err := os.Lstat(link); err != nil { // removing it would fail on a read-only file system, even if it is absent
		return configfs.Remove(fifoPath(dir))
	}
	return configfs.Remove(link, fifoPath(dir))
}
