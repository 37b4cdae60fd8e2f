package disks

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
)

// Comes from: each status of the server. Does: test-writes to the directories that hold its votes. Goes to: a finding.
//
// A witness, or a server whose copies lie on other disks, writes nothing there until a takeover needs its vote.

// systemWait is how long a status waits for its test. A slower test is judged by a later status.
const systemWait = 100 * time.Millisecond

// systemProbe is one test of the data directory and its journal's directory.
type systemProbe struct {
	imageProbe
	began   time.Time
	earlier error // the result of the test before, which stands until this one ends
}

// ProbeSystem returns an error if the server could not store a vote, because a disk refuses writes or hangs.
func (s *Set) ProbeSystem(ctx context.Context) error {
	p := s.startSystemProbe()
	ctx, cancel := context.WithTimeout(ctx, systemWait)
	defer cancel()
	select {
	case <-p.done:
		return p.err
	case <-ctx.Done():
	}
	if time.Since(p.began) > hangTimeouts*s.o.PeerTimeout {
		return fmt.Errorf("the disk of %s, or of its journal, does not answer", s.o.DataDir)
	}
	return p.earlier
}

// startSystemProbe starts a test, or returns the running one, so that tests do not pile up on a hung disk.
func (s *Set) startSystemProbe() *systemProbe {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.system != nil && !clock.IsClosed(s.system.done) {
		return s.system
	}
	p := &systemProbe{imageProbe: imageProbe{done: make(chan struct{})}, began: time.Now()}
	if s.system != nil {
		p.earlier = s.system.err
	}
	s.system = p
	go func() {
		defer close(p.done)
		for _, dir := range slices.Compact([]string{filepath.Clean(s.o.DataDir), filepath.Dir(s.o.JournalDir)}) {
			probe := filepath.Join(dir, unlistedProbeName)
			if err := faultOfDisk(writeProbe(s.o.Host, probe)); p.err == nil && !errors.Is(err, fs.ErrNotExist) { // the volumes report missing files
				p.err = err
			}
			_ = s.o.Host.Remove(probe) // the next test reuses a file that stays
		}
	}()
	return p
}
