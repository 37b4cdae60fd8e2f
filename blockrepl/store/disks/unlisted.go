package disks

import (
	"fmt"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/lvm"
)

// Comes from: the opening of an image on an unlisted disk, which is a disk without a [[disk]] table: a device or file
// that the operator has named, or the disk Data. Does: gives the image a gate of its own, which gives the disk up if it
// hangs. Goes to: the Rescuer, like a copy on any other disk.
//
// An unlisted disk is probed only when a call is late or has failed, because the disk may belong to other programs too.
// An image on the journal's file system gets no gate: the peers notice a hung journal, and a gate slows each call.

// lateCallTimeouts is how long one call may take although the probes of its disk succeed, in multiples of io_timeout.
// It is long because the fsync of a slow disk can take minutes, on all copies at once.
const lateCallTimeouts = 10

// OpenUnlisted opens an image whose path links to no configured disk. openFile opens a plain file or device. The pool
// is zero unless the image is a logical volume of this server.
func (s *Set) OpenUnlisted(o image.Options, openFile func(image.Options) (*image.Image, error)) (*image.Image, lvm.Name, error) {
	if err := s.stillHangs(o.Path); err != nil {
		return nil, lvm.Name{}, err
	}
	open := func(o image.Options) (*image.Image, lvm.Name, error) {
		img, err := openFile(o)
		return img, lvm.Name{}, err
	}
	if s.o.LVM.Manages(o.Path) {
		open = s.o.LVM.Open
	} else if s.liesWithJournal(o.Path) {
		return open(o)
	}
	g := newGate()
	g.patience = max(s.o.IOTimeout, hangTimeouts*s.o.PeerTimeout)
	g.onLate = func(done <-chan struct{}) { s.watchLateCall(o.Path, g, done) }
	return openThrough(g, o, open)
}

// liesWithJournal reports whether the image at path, which need not exist, is a file on the journal's file system.
func (s *Set) liesWithJournal(path string) bool {
	var img, journal unix.Stat_t
	if unix.Stat(s.o.JournalDir, &journal) != nil || unix.Stat(path, &img) != nil && unix.Stat(filepath.Dir(path), &img) != nil {
		return filepath.Dir(path) == s.dir
	}
	return img.Mode&unix.S_IFMT != unix.S_IFBLK && img.Dev == journal.Dev
}

// watchLateCall returns once a late call is done, or it has given the disk up. It counts ticks, like awaitProbe.
func (s *Set) watchLateCall(path string, g *gate, done <-chan struct{}) {
	tick := time.NewTicker(g.patience)
	defer tick.Stop()
	for quiet, syncs := 1, g.syncs.Load(); ; {
		probe := s.startProbe(path)
		select {
		case <-done:
			return
		case <-g.shut:
			return
		case <-tick.C:
		}
		quiet++
		if now := g.syncs.Load(); now != syncs {
			quiet, syncs = 0, now
		} else if probe.result() != nil || quiet >= lateCallTimeouts {
			s.giveUpUnlisted(path, g, fmt.Errorf("the disk of %s hangs: it has not answered for %v", path, time.Duration(quiet)*g.patience))
			return
		}
	}
}

func (s *Set) giveUpUnlisted(path string, g *gate, why error) {
	defer s.wakeRescuer()
	thin := s.read(path).thin
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hung[path] = g
	g.giveUp(why)
	if thin {
		s.dataPool.giveUp(why)
		s.dataPool = g
	}
}

// gateOfDataPool returns the gate for the descriptions in the thin pool of the disk Data. It is shut while an image
// hangs there, because a volume that waits for lvm could not be closed.
func (s *Set) gateOfDataPool() *gate {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.dataPool.Err() != nil && s.dataPool.running.Load() == 0 {
		s.dataPool = newGate()
	}
	return s.dataPool
}

// stillHangs returns an error while abandoned calls to the image at path are running, because one of them may still write.
func (s *Set) stillHangs(path string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if g := s.hung[path]; g != nil && g.running.Load() > 0 {
		return g.Err()
	}
	delete(s.hung, path)
	return nil
}
