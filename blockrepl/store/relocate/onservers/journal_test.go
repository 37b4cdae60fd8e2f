package relocate_test

import (
	"cmp"
	"fmt"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// withJournal runs a server whose only disk has that key journal.
func withJournal(t *testing.T, fs vfs.FS, key string, body func(lab)) {
	synctest.Test(t, func(t *testing.T) { body(bootWith(t, fs, disks.Config{Name: "d0", Path: "/d0", Journal: key})) })
}

// createAndCut returns the files of a server after a power cut. The last write to its volume is only in the log.
func createAndCut(t *testing.T, key string) *vfs.MemFS {
	fs := vfs.NewCrashableMem()
	withJournal(t, fs, key, func(l lab) {
		l.create("a").Write(offsetOf(1), blockOf(1))
		fs = fs.CrashClone(vfs.CrashCloneCfg{})
	})
	return fs
}

func (l lab) wantLogOnlyIn(fs vfs.FS, key string) {
	l.T.Helper()
	l.wantWhole("v", 2, 1)
	l.ConnectTo(0, "v").WantRead(offsetOf(1), blockOf(1))
	st := l.volume("v").Store()
	if onDisk, _ := st.Snapshots.Has(l.volume("v").UUID()); st.LogHome != cmp.Or(key, "/d0") || onDisk != (key == "") {
		l.T.Errorf("the log is in %s, and on the disk: %v; want it only in %q", st.LogHome, onDisk, key)
	}
	for _, dir := range []string{"/fast", "/d1"} {
		if names, _ := fs.List(disks.StoreDir(dir, st.ID) + "/journal"); dir != key && len(names) > 0 {
			l.T.Errorf("%s still has %v", dir, names)
		}
	}
}

func TestPowerCutWhileTheJournalOfADiskMovesLosesNothing(t *testing.T) {
	for _, keys := range [][2]string{{"", "/fast"}, {"/fast", "/d1"}, {"/fast", ""}} {
		c := &cutter{fs: createAndCut(t, keys[0]), rng: servertest.Seeded(t)}
		c.on.Store(true)
		withJournal(t, errorfs.Wrap(c.fs, errorfs.InjectorFunc(c.before)), keys[1], func(l lab) {
			c.on.Store(false)
			l.wantLogOnlyIn(c.fs, keys[1])
		})
		for i, cut := range c.cuts {
			if testing.Short() && i%9 != 0 || t.Failed() || strings.HasPrefix(cut.before, "/data") {
				continue
			}
			t.Run(fmt.Sprint(keys, i, cut.before), func(t *testing.T) {
				key := keys[i%2] // the operator may also take the change back
				withJournal(t, cut.fs, key, func(l lab) { l.wantLogOnlyIn(cut.fs, key) })
			})
		}
	}
}

func TestDiskIsBusyWhileItsJournalMovesAndHungIfThatStalls(t *testing.T) {
	fs := createAndCut(t, "")
	synctest.Test(t, func(t *testing.T) {
		var saves atomic.Int64
		answers := make(chan struct{})
		l := bootWith(t, errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpRename && strings.Contains(op.Path, "store.json") && saves.Add(1) == 2 { // the logs are copied
				<-answers
			}
			return nil
		})), disks.Config{Name: "d0", Path: "/d0", Journal: "/fast"})
		for _, want := range []disks.State{disks.Busy, disks.Hung} {
			time.Sleep(20 * l.Options(0).PeerTimeout)
			d, _ := l.Servers[0].Disks().Get("d0")
			why := fmt.Sprint(l.Servers[0].Host().Rescuer.Obstacle(l.volume("v").Path()))
			if d.State != want || strings.Contains(why, "until its journal has moved") != (want == disks.Busy) {
				t.Errorf("the disk is %s, want %s; the obstacle to a rebuild: %s", d.State, want, why)
			}
		}
		close(answers)
		l.wantLogOnlyIn(fs, "/fast")
	})
}

func TestJournalStaysIfItsNewPlaceIsUnusable(t *testing.T) {
	fs := createAndCut(t, "")
	failing := errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileWrite && strings.HasPrefix(op.Path, "/fast/") && strings.HasSuffix(op.Path, ".log") {
			return syscall.EIO
		}
		return nil
	}))
	for _, key := range []string{"/absent", "/fast"} {
		withJournal(t, failing, key, func(l lab) { l.wantLogOnlyIn(fs, "") })
	}
}

func TestJournalThatIsMountedElsewhereIsUsedOnceTheKeySaysSo(t *testing.T) {
	fs := createAndCut(t, "/fast")
	if err := fs.Rename("/fast", "/other"); err != nil {
		t.Fatal(err)
	}
	for _, key := range []string{"/fast", "", "/d1"} {
		withJournal(t, fs, key, func(l lab) {
			time.Sleep(5 * time.Second)
			if d, _ := l.Servers[0].Disks().Get("d0"); d.State != disks.Missing || !strings.Contains(d.Next.Text, "/fast/") {
				l.T.Errorf("with the key %q the disk is %+v", key, d.Condition)
			}
		})
	}
	withJournal(t, fs, "/other", func(l lab) { l.wantLogOnlyIn(fs, "/other") })
}

func TestNewDisksAreJudgedWithTheirJournalDirectories(t *testing.T) {
	withJournal(t, createAndCut(t, "/fast"), "/fast", func(l lab) {
		l.Must(nil, l.Servers[0].UseDisks([]disks.Config{{Name: "d0", Path: "/d0", Journal: "/fast"}, {Name: "fast", Path: "/fast"}, {Name: "d1", Path: "/d1", Journal: "/absent"}}))
		if d := l.Servers[0].Disks().Known(); d[1].State != disks.OK || d[1].ID == d[0].ID || d[2].State != disks.Missing {
			l.T.Errorf("got %+v, want fast with an id of its own, and d1 missing", d)
		}
	})
}

func TestReloadKeepsADiskThatHoldsOnlyALog(t *testing.T) {
	fs := createAndCut(t, "")
	synctest.Test(t, func(t *testing.T) {
		l := boot(t, fs)
		l.wantWhole("v", 2, 1)
		other, err := l.Servers[0].Host().Stores.For("d1")
		l.Must(nil, err)
		l.Must(nil, l.volume("v").MoveStore(t.Context(), other))
		if err := l.Servers[0].UseDisks([]disks.Config{{Name: "d0", Path: "/d0"}}); err == nil || !strings.Contains(err.Error(), "disk drain a/d1") {
			t.Errorf("got %v, want a refusal", err)
		}
	})
}
