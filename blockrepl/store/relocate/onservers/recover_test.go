package relocate_test

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// stuckSwitch makes the next switch to the store in a directory hang, while its log becomes whole.
type stuckSwitch struct {
	dir     atomic.Pointer[string]
	hangs   atomic.Bool
	answers chan struct{}
}

func (s *stuckSwitch) before(op errorfs.Op) error {
	dir := s.dir.Load()
	if dir != nil && op.Kind == errorfs.OpCreate && strings.HasPrefix(op.Path, *dir) && strings.HasSuffix(op.Path, "/log") && !s.hangs.Swap(true) {
		<-s.answers
	}
	return nil
}

// loseDataDirectory writes 3 to the volume v on d0, calls move, and writes 4. It returns the disks after a power cut.
func loseDataDirectory(t *testing.T, move func(lab, *stuckSwitch)) (left *vfs.MemFS) {
	synctest.Test(t, func(t *testing.T) {
		fs, stuck := vfs.NewCrashableMem(), &stuckSwitch{answers: make(chan struct{})}
		defer close(stuck.answers)
		l := boot(t, errorfs.Wrap(fs, errorfs.InjectorFunc(stuck.before)))
		l.drain("d1", true)
		c := l.create("a")
		l.drain("d1", false)
		time.Sleep(time.Second) // until the image is described
		c.Write(0, chunk(3))
		move(l, stuck)
		c.Write(0, chunk(4))
		c.WantRead(0, chunk(4))
		l.Must(nil, l.volume("v").Checkpoint())
		synctest.Wait() // until a moved image is described
		left = fs.CrashClone(vfs.CrashCloneCfg{})
		l.Must(nil, left.RemoveAll("/data"))
	})
	return left
}

func TestRecoveryNeverReplaysTheLogThatAMoveHasAbandoned(t *testing.T) {
	both := []disks.Config{{Name: "d0", Path: "/d0"}, {Name: "d1", Path: "/d1", Journal: "/fast"}}
	toData := func(l lab, _ *stuckSwitch) {
		v, data := l.volume("v"), l.Servers[0].Host().Stores.Data
		go func() { _ = v.MoveStore(l.T.Context(), data) }()
		synctest.Wait() // the old log stays a moment for its readers
		l.await("the log is in the data directory", func() bool { return v.Store() == data })
	}
	stuckToData := func(l lab, s *stuckSwitch) {
		v, data := l.volume("v"), l.Servers[0].Host().Stores.Data
		s.dir.Store(new("/data/"))
		go func() { _ = v.MoveStore(l.T.Context(), data) }()
		l.await("the switch hangs", s.hangs.Load)
	}
	stuckFromData := func(l lab, s *stuckSwitch) {
		l.Must(nil, l.volume("v").MoveStore(l.T.Context(), l.Servers[0].Host().Stores.Data))
		s.dir.Store(new("/d0/"))
		l.await("the way back hangs", func() bool { return !l.settled("") && s.hangs.Load() })
	}
	stuckDrain := func(l lab, s *stuckSwitch) {
		s.dir.Store(new("/d1/"))
		l.drain("d0", true)
		l.await("the switch hangs", s.hangs.Load)
	}
	drain := func(l lab, _ *stuckSwitch) {
		l.drain("d0", true)
		l.awaitOnly("v", "d1")
	}
	for name, row := range map[string]struct {
		move    func(lab, *stuckSwitch)
		disks   []disks.Config // of the reinstalled server
		doubted bool
	}{
		"source of a move to the data directory":   {toData, both, true},
		"target of a move from the data directory": {stuckFromData, both, true},
		"unfinished move to the data directory":    {stuckToData, both, false},
		"target without its source":                {stuckDrain, both[1:], true},
		"target beside its source":                 {stuckDrain, both, false},
		"finished move":                            {drain, both[1:], false},
	} {
		t.Run(name, func(t *testing.T) {
			fs := loseDataDirectory(t, row.move)
			synctest.Test(t, func(t *testing.T) {
				l := bootWith(t, fs, row.disks...)
				time.Sleep(time.Minute) // no sweep may take the logs
				r, err := l.Operator(0).Recover(t.Context(), client.RecoverRequest{Volume: "v", NoMajority: true, AcceptLoss: row.doubted})
				l.Must(nil, err)
				if strings.Contains(fmt.Sprint(r.Warnings), "was being moved") != row.doubted {
					t.Errorf("the warnings are %q", r.Warnings)
				}
				l.await("v is healthy", func() bool { return servertest.StatusOf(l.volume("v")).State == client.StateHealthy })
				l.ConnectTo(0, "v").WantRead(0, chunk(4))
				if !row.doubted {
					view := l.view("v", "first")
					defer view.Close()
					wantView(t, view, 1)
				}
			})
		})
	}
}
