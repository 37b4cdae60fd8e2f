package bubble

import (
	"testing"
	"time"
)

func TestFullServerDeletesTheFormerCopyOfAHealthyVolumeOnly(t *testing.T) {
	inJudgedFleet(t, 4, on("a b c"), func(f *fleet) {
		c := f.host("c")
		f.drain(c, true)
		f.settle(c)
		kept := func() bool { return len(c.process().srv.Lifecycle().Removed()) == 1 }
		f.judged.Store(false)
		f.host("d").crash(100)
		time.Sleep(2 * peerTimeout)
		undo := f.fillDisk(c)
		if time.Sleep(10 * time.Second); !kept() {
			f.errorf("the former copy went while its volume was degraded")
		}
		f.bootAll()
		f.judged.Store(true)
		f.awaitVerdict()
		if time.Sleep(10 * time.Second); kept() {
			f.errorf("the former copy of a healthy volume stays on a full disk")
		}
		undo()
	})
}
