package disks

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
)

// badStart is a device that is unreadable below an offset.
type badStart int64

func (end badStart) ReadAt(p []byte, off int64) (int, error) {
	if off < int64(end) {
		return 0, syscall.EIO
	}
	return len(p), nil
}

func TestDeviceHasFailedOnlyIfHalfOfItIsUnreadable(t *testing.T) {
	const size = 1 << 40
	for end, want := range map[badStart]error{0: nil, 4096: nil, size / 4: nil, size / 2: syscall.EIO, size: syscall.EIO} {
		if got := readPlaces(end, size, make([]byte, probeBytes)); !errors.Is(got, want) {
			t.Errorf("unreadable below %d: got %v, want %v", end, got, want)
		}
	}
}

// Bug: a pool counted as working until its next periodic probe, so its failure passed for a bad sector.
func TestProbeOnDemandReadsTheLogicalVolume(t *testing.T) {
	o, _ := onFiles(t)
	s := withPools(t, o, "blockrepl-test")
	d := s.disks[0]
	d.ID, d.State, d.gate = fmt.Sprintf("%012x", 1), OK, newGate()
	if err := s.probeImage(linkInto(t, o, d, d.ID)); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("got %v, want that the device is gone", err)
	}
}

func TestOnlyAFileOnTheFileSystemOfTheJournalGoesWithoutAGate(t *testing.T) {
	s := newSet(Options{DataDir: t.TempDir(), JournalDir: t.TempDir()})
	if !s.liesWithJournal(t.TempDir()+"/new.img") || s.liesWithJournal("/dev/null") {
		t.Error("the file systems are not told apart")
	}
}

func TestDescriptionDoesNotWaitForTheDefaultPoolWhileItHangs(t *testing.T) {
	o, _ := onFiles(t)
	o.Wall = time.Now
	s := newSet(o)
	handle := datadir.ImageFile(o.DataDir, "v")
	must(t, os.Symlink("/dev/vg/blockrepl-v-0123456789ab", handle))
	g, release, hangs := newGate(), make(chan struct{}), errors.New("it hangs")
	done := g.start(func() { <-release })
	s.giveUpUnlisted(handle, g, hangs)
	if err := s.Describe(handle, Description{}); !errors.Is(err, hangs) {
		t.Errorf("got %v, want that the pool hangs", err)
	}
	close(release)
	<-done
	must(t, s.gateOfDataPool().Err())
}
