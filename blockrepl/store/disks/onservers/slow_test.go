package disks_test

import (
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

func TestStopWaitsForTheDeletedJournalOfASlowDisk(t *testing.T) {
	onHost(t, true, func(t *testing.T, h *host) {
		old := h.Servers[0].Volume("v").Store()
		_ = old.Try(func() { time.Sleep(time.Second) }) // the disk now counts as busy
		h.Must(nil, removeAll(filepath.Join(h.disk, "*", "journal")))
		h.Servers[0].Host().AwaitSaves()
		if h.Servers[0].Volume("v").Store() == old {
			t.Fatal("the stop would continue before the log is saved")
		}
		h.restart()
	})
}

// withHungOpening runs test while the witness a hangs in the opening of its old image.
func withHungOpening(t *testing.T, test func(*lab)) {
	inLab(t, func(t *testing.T, l *lab) {
		hit, _ := l.withOldImage(time.Hour)
		l.drives[hit].Fail()
		l.state(hit, disks.Failed)
		l.await("the image is closed", func() bool { return l.Servers[0].Volume("hit").Image == nil })
		var openings atomic.Int64
		answers := make(chan struct{})
		defer close(answers)
		l.opened.Store(new(func() {
			if openings.Add(1) == 2 { // the first one is a trial
				<-answers
			}
		}))
		l.repair(hit)
		l.await("the opening hangs", func() bool { return openings.Load() >= 2 })
		test(l)
	})
}

// Bug: no link could start while a witness opened its image, so the server's other volumes lacked their peer.
func TestImageThatHangsAtItsOpeningDelaysNoVolumeOnAnotherDisk(t *testing.T) {
	withHungOpening(t, func(l *lab) {
		l.Kill(2)
		l.Start(2)
		l.write(0, "other", "still")
		l.holds("other", "still")
	})
}

// Bug: the stop waited for the opening before it had started the timer that closes the disks.
func TestStopEndsAlthoughAnImageHangsAtItsOpening(t *testing.T) {
	withHungOpening(t, func(l *lab) {
		stopped := make(chan struct{})
		go func() {
			defer close(stopped)
			l.Kill(0)
		}()
		select {
		case <-stopped:
		case <-time.After(2 * volume.StopTimeout):
			l.T.Errorf("the stop still waits after %v", 2*volume.StopTimeout)
		}
	})
}
