package attach

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// sectorBytes is the unit in which the kernel counts a device's size.
const sectorBytes = 512

// nbdDevice reads a device's state from sysfs and procfs.
type nbdDevice struct {
	path  string // /dev/nbd0
	index int
	sys   string // /sys/block
	proc  string // /proc
}

// parseDevice accepts "/dev/nbd0" and "nbd0".
func parseDevice(name string) (nbdDevice, error) {
	number, ok := strings.CutPrefix(filepath.Base(name), "nbd")
	index, err := strconv.Atoi(number)
	if !ok || err != nil || index < 0 || strconv.Itoa(index) != number {
		return nbdDevice{}, fmt.Errorf("%q is not an NBD device, as /dev/nbd0", name)
	}
	if !strings.Contains(name, "/") {
		name = "/dev/" + name
	}
	return nbdDevice{path: name, index: index, sys: "/sys/block", proc: "/proc"}, nil
}

// file returns the path of a sysfs attribute of the device.
func (d nbdDevice) file(name string) string {
	return filepath.Join(d.sys, fmt.Sprintf("nbd%d", d.index), name)
}

// readTrimmed returns the content of a small file without the space around it, or "" if it cannot be read.
func readTrimmed(path string) string {
	text, _ := os.ReadFile(path)
	return strings.TrimSpace(string(text))
}

// attached reports whether the device is attached, or was detached but is still held open.
func (d nbdDevice) attached() bool {
	_, err := os.Stat(d.file("pid"))
	return err == nil
}

// backend returns the backend identifier of an attached device, or false if it has none, as before
// Linux 5.14.
func (d nbdDevice) backend() (string, bool) {
	text, err := os.ReadFile(d.file("backend"))
	return strings.TrimSpace(string(text)), err == nil
}

// size returns the size in bytes, or 0 if the device is not attached.
func (d nbdDevice) size() int64 {
	sectors, _ := strconv.ParseInt(readTrimmed(d.file("size")), 10, 64)
	return sectors * sectorBytes
}

// requestKiB is the request size that the device must allow. Servers store large writes with less work, and reflink
// writes of 1 MiB or more. Older kernels split requests at 128 KiB by default.
const requestKiB = 1024

// widenRequests raises the device's maximum request size to requestKiB. It ignores errors, because a failure costs only
// speed.
func (d nbdDevice) widenRequests() {
	name := d.file("queue/max_sectors_kb")
	if kib, err := strconv.Atoi(readTrimmed(name)); err == nil && kib < requestKiB {
		_ = os.WriteFile(name, []byte(strconv.Itoa(requestKiB)), 0o644)
	}
}

// number returns the device number as major:minor.
func (d nbdDevice) number() string { return readTrimmed(d.file("dev")) }

// readOne reads one block with O_DIRECT, so it blocks until the server replies.
func (d nbdDevice) readOne() error {
	f, err := os.OpenFile(d.path, os.O_RDONLY|unix.O_DIRECT, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	page, err := unix.Mmap(-1, 0, os.Getpagesize(), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
	if err != nil {
		return err
	}
	defer unix.Munmap(page) //nolint:errcheck // it is ours
	_, err = f.ReadAt(page, 0)
	return err
}

// progressWait is how long the method progressing waits for requests to complete, and progressPoll is how often it
// checks.
const (
	progressWait = time.Second
	progressPoll = 2 * time.Millisecond
)

// progressing reports whether in-flight requests complete: within progressWait either none remain, or as many
// have completed as were in flight. The server replies to writes in order.
func (d nbdDevice) progressing() bool {
	before, open := d.requests()
	for end := time.Now().Add(progressWait); time.Now().Before(end); time.Sleep(progressPoll) {
		if done, now := d.requests(); now == 0 || done-before >= open {
			return true
		}
	}
	return false
}

// requests returns the numbers of completed and in-flight requests.
func (d nbdDevice) requests() (done, open int64) {
	for i, field := range strings.Fields(readTrimmed(d.file("stat"))) {
		n, err := strconv.ParseInt(field, 10, 64)
		if err != nil {
			return 0, 0
		}
		switch i {
		case 0, 4, 11, 15: // reads, writes, discards, flushes
			done += n
		case 8:
			open = n
		}
	}
	return done, open
}

// openChecked opens the device node and verifies its device number against sysfs.
func (d nbdDevice) openChecked() (*os.File, error) {
	f, err := os.Open(d.path)
	if err != nil {
		return nil, err
	}
	var st unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &st); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	if got, want := deviceNumber(st.Rdev), d.number(); got != want {
		return nil, errors.Join(fmt.Errorf("%s is device %s, nbd%d is %q: %w", d.path, got, d.index, want, fs.ErrInvalid), f.Close())
	}
	return f, nil
}

// deviceNumber formats n as major:minor.
func deviceNumber(n uint64) string { return fmt.Sprintf("%d:%d", unix.Major(n), unix.Minor(n)) }
