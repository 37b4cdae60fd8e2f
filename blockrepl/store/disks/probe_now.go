package disks

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/lvm"
)

// Comes from: a failed read, a late call, or the Rescuer. Does: tests the disk below one image, of any kind. Goes to:
// the decision between a bad sector and a failed disk.

const (
	// unlistedProbeName is the file that a probe creates beside an image on an unlisted disk, and removes again.
	unlistedProbeName = ".blockrepl-probe"
	// devicePlaces is how many blocks the probe of a device reads. The device has failed if half are unreadable.
	devicePlaces = 16
)

// imageProbe is one test of the disk below an image.
type imageProbe struct {
	done chan struct{}
	err  error // set before done is closed
}

// result does not wait for the probe.
func (p *imageProbe) result() error {
	if !clock.IsClosed(p.done) {
		return errors.New("the disk does not answer")
	}
	return p.err
}

// ProbeNow tests the disk of the image at handle, so that the caller can tell a bad sector from a disk that has failed.
func (s *Set) ProbeNow(ctx context.Context, handle string) error {
	p := s.startProbe(handle)
	late := time.NewTimer(max(s.o.IOTimeout, slowTimeouts*s.o.PeerTimeout))
	defer late.Stop()
	select {
	case <-p.done:
	case <-late.C:
	case <-ctx.Done():
	}
	return p.result()
}

// startProbe starts a probe for an image, or returns the running one, so that probes do not pile up on a hung disk.
func (s *Set) startProbe(handle string) *imageProbe {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p := s.probes[handle]; p != nil {
		return p
	}
	p := &imageProbe{done: make(chan struct{})}
	s.probes[handle] = p
	go func() {
		p.err = s.probeImage(handle)
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.probes, handle)
		close(p.done)
	}()
	return p
}

func (s *Set) probeImage(handle string) error {
	l := s.read(handle)
	at, d, g := s.locate(l)
	switch {
	case at.Err != nil:
		return at.Err
	case d == nil && l.thin:
		return probeThin(s.o.LVM, s.o.Pool, l.target)
	case d == nil:
		return s.probeUnlisted(handle)
	}
	_, err := Ask(g.Run, func() (struct{}, error) {
		if now, _ := s.current(d); d.lvm != nil {
			return struct{}{}, probeThin(d.lvm, now.Pool, l.target)
		}
		return struct{}{}, writeProbe(s.o.Host, filepath.Join(filepath.Dir(s.pathOf(d, l)), probeName))
	})
	return err
}

// probeThin tests a logical volume. It reads the pool's data, because the holes of a volume are readable without the
// disk. It reads the volume too, because a pool whose metadata has failed refuses every read.
func probeThin(store *lvm.Store, pool lvm.Name, device string) error {
	if err := store.Probe(pool); err != nil {
		return err
	}
	return probeStack(device)
}

func (s *Set) probeUnlisted(path string) error {
	if IsDevice(path) || image.MayCreate(path) != nil { // the second is true of a device that has vanished
		return probeStack(path)
	}
	if target, err := filepath.EvalSymlinks(path); err == nil {
		path = target
	}
	probe := filepath.Join(filepath.Dir(path), unlistedProbeName)
	err := writeProbe(s.o.Host, probe)
	_ = s.o.Host.Remove(probe) // the next probe reuses a file that stays
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EROFS) {
		// The server may have access to the image alone. A file system that has met errors refuses that too.
		var f io.Closer
		if f, err = s.o.Host.Open(path); err == nil {
			err = f.Close()
		}
	}
	return faultOfDisk(err)
}

// probeDevice reads a device past the page cache. It writes nothing, because the whole device may be the image.
func probeDevice(path string) error {
	f, err := os.OpenFile(path, os.O_RDONLY|unix.O_DIRECT, 0)
	if err != nil {
		return faultOfDisk(err)
	}
	defer f.Close() // nothing was written
	size, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return faultOfDisk(err)
	}
	block, err := unix.Mmap(-1, 0, probeBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
	if err != nil {
		return faultOfDisk(err)
	}
	defer unix.Munmap(block)
	return faultOfDisk(readPlaces(f, size, block))
}

// readPlaces reads evenly spread blocks of a device, and returns an error if half of them are unreadable.
func readPlaces(device io.ReaderAt, size int64, block []byte) error {
	failed := 0
	for i := range int64(devicePlaces) {
		if n, err := device.ReadAt(block, size/probeBytes*i/devicePlaces*probeBytes); n == 0 {
			failed++
			if failed == devicePlaces/2 {
				return fmt.Errorf("the device is unreadable in %d of %d places: %w", failed, i+1, err)
			}
		}
	}
	return nil
}

// faultOfDisk returns err, or nil if err says nothing about the disk.
func faultOfDisk(err error) error {
	ofProcess := []error{fs.ErrPermission, syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM, syscall.EINVAL}
	if slices.ContainsFunc(ofProcess, func(cause error) bool { return errors.Is(err, cause) }) {
		return nil
	}
	return err
}
