package disks_test

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal"
)

// beforeJournalSyncs calls f before each fsync of a journal of a, with the name of its disk. It must precede a's start.
func (l *lab) beforeJournalSyncs(f func(disk string) error) {
	change := l.Change
	data := vfs.NewMem()
	l.Change = func(o *server.Options) {
		if change(o); o.ID.String() != "a" {
			return
		}
		open := o.OpenJournal
		o.OpenJournal = func(j journal.Options) (*journal.Journal, error) {
			disk := disks.Data
			for name, d := range l.drives {
				if _, err := d.Files().List(filepath.Dir(j.Dir)); err == nil {
					disk = name
				}
			}
			if j.FS == nil {
				j.FS = data
			}
			j.FS = errorfs.Wrap(j.FS, errorfs.InjectorFunc(func(op errorfs.Op) error {
				if op.Kind == errorfs.OpFileSync || op.Kind == errorfs.OpFileSyncData {
					return f(disk)
				}
				return nil
			}))
			return open(j)
		}
	}
}

// unharmed writes to "other" for a while, and fails if a write waits or the volume changes its state.
func (l *lab) unharmed(d time.Duration) {
	l.T.Helper()
	epoch := l.status(0, "other").Epoch
	c := l.ConnectTo(0, "other")
	defer c.Close()
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(200 * time.Millisecond) {
		began := time.Now()
		c.Write(0, block("still"))
		took := time.Since(began)
		if st := l.status(0, "other"); took > 50*time.Millisecond || st.State != client.StateHealthy || st.Epoch != epoch {
			l.T.Fatalf("a write to the other volume took %v, and it is %s in epoch %s: %s", took, st.State, st.Epoch, st.Reason)
		}
	}
}

func TestWritesAndSnapshotsLeaveTheDataDirectoryAlone(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		var syncs atomic.Int64
		l.beforeJournalSyncs(func(disk string) error {
			if disk == disks.Data {
				syncs.Add(1)
			}
			return nil
		})
		_, other := l.two(time.Hour)
		time.Sleep(20 * time.Second) // past the first checkpoints, which save the volumes' sizes
		before := syncs.Load()
		l.Must(l.Operator(0).Snapshot(t.Context(), "other", client.SnapshotRequest{Name: "m"}))
		l.unharmed(20 * time.Second)
		if n := syncs.Load() - before; n > 0 || before == 0 {
			t.Errorf("the data directory's journal was synced %d times for the writes, and %d times before", n, before)
		}
		h := l.Servers[0].Host()
		if got := h.ByName("other").Store().Disk; got != other || len(h.Data.Sums.Files()) > 0 {
			t.Errorf("the store is on %s, want %s; the data directory has the checksums %q", got, other, h.Data.Sums.Files())
		}
	})
}

func TestFailedSyncEndsOnlyItsStore(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		var failing atomic.Value
		l.beforeJournalSyncs(func(disk string) error {
			if failing.Load() == disk {
				return syscall.EIO
			}
			return nil
		})
		hit, _ := l.two(time.Hour)
		failing.Store(hit)
		l.write(1, "hit", "later")
		l.excluded("hit")
		l.state(hit, disks.Failed)
		l.unharmed(5 * time.Second)
		failing.Store("")
		l.holds("hit", "later")
		if l.resynced("hit") {
			t.Error("the copy was resynced, want it to catch up")
		}
	})
}

func TestHungJournalDelaysNoVolumeOnAnotherDisk(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		hit, _ := l.two(time.Hour)
		c := l.ConnectTo(1, "hit")
		l.drives[hit].HangJournal()
		done := c.Begin(volume.OpWrite, 8192, block("later"), 0)
		l.unharmed(20 * time.Second)
		l.Must(nil, <-done)
		c.Close()
		l.excluded("hit")
		l.repair(hit)
		l.holds("hit", "later")
	})
}

func TestVoteWaitsForTheDataDirectory(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		var hangs atomic.Bool
		answers := make(chan struct{})
		l.beforeJournalSyncs(func(disk string) error {
			if disk == disks.Data && hangs.Load() {
				<-answers
			}
			return nil
		})
		l.two(time.Hour)
		time.Sleep(20 * time.Second)
		hangs.Store(true)
		l.Kill(2)
		c := l.ConnectTo(0, "hit")
		defer c.Close()
		done := c.Begin(volume.OpWrite, 8192, block("later"), 0)
		time.Sleep(3 * time.Second)
		if len(done) > 0 {
			t.Error("c was excluded with a vote that the data directory of a lacks")
		}
		close(answers)
		l.Must(nil, <-done)
	})
}

func TestFastDiskHasTheLogsAndTheSlowOneTheSnapshots(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		l.tables = []disks.Config{{Name: "d0", Path: pathOf("d0"), Journal: pathOf("d2")}}
		l.Start(0, 1, 2)
		l.create("hit", roster.Placement{HealAfter: time.Hour})
		l.Must(l.Operator(0).Snapshot(t.Context(), "hit", client.SnapshotRequest{Name: "m"}))
		l.write(0, "hit", "new")
		v := l.Servers[0].Volume("hit")
		st := v.Store()
		hasLog, _ := st.Journal.Has(v.ID())
		hasOld, _ := st.Snapshots.Has(datadir.SnapshotLogID(v.ID()))
		if !hasLog || !hasOld || !strings.HasPrefix(st.LogDir, pathOf("d2")) || !strings.HasPrefix(st.SnapshotDir, pathOf("d0")) {
			t.Fatalf("%s has the log: %v; %s has the old contents: %v", st.LogDir, hasLog, st.SnapshotDir, hasOld)
		}
		l.rack.Mount(pathOf("d2"), nil)
		l.state("d0", disks.Missing)
		l.write(1, "hit", "later")
		if names, _ := l.rack.At(pathOf("d2")).Files().List("/"); len(names) > 0 {
			t.Errorf("the empty mount point has %q", names)
		}
		l.repair("d2")
		l.holds("hit", "later")
		if n := len(l.Servers[0].Volume("hit").PointInTime().Snapshots()); n != 1 || l.resynced("hit") {
			t.Errorf("%d snapshots, resynced: %v", n, l.resynced("hit"))
		}
	})
}

func TestLogsOfARebuiltOrDeletedCopyLeaveTheDisk(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		hit, other := l.two(20 * time.Second)
		l.Must(l.Operator(0).Snapshot(t.Context(), "hit", client.SnapshotRequest{Name: "m"}))
		hasLogs := func(disk string, want int) bool {
			st := l.Servers[0].Host().Stores.OnDisk(disk)
			if st == nil {
				return false
			}
			ids, err := st.Journal.Volumes()
			return err == nil && len(ids) == want
		}
		l.drives[hit].Fail()
		l.await("the log is on the other disk", func() bool { return l.Servers[0].Volume("hit").Store().Disk == other })
		l.holds("hit", "hit")
		l.repair(hit)
		l.await("the old logs are deleted", func() bool { return hasLogs(hit, 0) })
		l.Must(l.Operator(0).Remove(t.Context(), "hit", client.RemoveRequest{}))
		l.Servers[0].Lifecycle().Expire(t.Context(), 8*24*time.Hour)
		l.await("only the other volume has a log", func() bool { return hasLogs(other, 1) })
		l.holds("other", "other")
	})
}

// With four voters, the loss of one more must not suspend the volume.
func TestMemberKeepsItsVotesWhileItsStoreIsAway(t *testing.T) {
	inLabOf(t, 4, func(t *testing.T, l *lab) {
		l.Start(3)
		hit, _ := l.withOldImage(time.Hour)
		self := func() roster.Member {
			r := l.Servers[1].Volume("hit").State().Roster
			m, _ := r.Member(l.Addrs[0].ID)
			return m
		}
		before := self()
		l.Kill(0)
		l.Kill(3)
		l.rack.Mount(pathOf(hit), nil)
		l.Start(0)
		l.excluded("hit")
		l.write(1, "hit", "last")
		accepted := l.Servers[0].Volume("hit").State().Accepted
		if now := self(); now != before {
			t.Errorf("a has changed from %+v to %+v", before, now)
		}
		for i := range 3 {
			l.Kill(i)
		}
		l.repair(hit)
		l.Start(0)
		v := l.Servers[0].Volume("hit")
		hard, _, err := datadir.LoadHard(v.Journal())
		if err != nil || v.Store().Disk != hit || hard.State.Compare(accepted) < 0 || hard.DistrustReason != "" {
			t.Errorf("the log on %s has %+v, want the roster %+v: %v", v.Store().Disk, hard, accepted, err)
		}
	})
}

func (h *host) serves() {
	h.T.Helper()
	h.await("the volume is healthy", func() bool { return h.status(0, "v").State == client.StateHealthy })
}

// needsTheOperator checks that the only copy is not believed for the given reason, nor after a second start, which may
// find other evidence. It then accepts the copy.
func (h *host) needsTheOperator(reason string) {
	h.T.Helper()
	for _, reason := range []string{reason, ""} {
		h.Kill(0)
		h.Start(0)
		time.Sleep(10 * time.Second)
		if st := h.status(0, "v"); st.State != client.StateDiverged || !strings.Contains(fmt.Sprint(st), reason) {
			h.T.Fatalf("the volume is %s: %s; want %q", st.State, st.Reason, reason)
		}
	}
	h.Must(h.Operator(0).Promote(h.T.Context(), "v", client.PromoteRequest{AcceptLoss: true}))
	h.serves()
}

func TestStoreThatWentBackInTimeIsNotBelieved(t *testing.T) {
	for reason, lacksVote := range map[string]bool{"the marks file remembers": false, "lacks a vote": true} {
		onHost(t, true, func(t *testing.T, h *host) {
			backup := filepath.Join(t.TempDir(), "backup")
			synctest.Wait()
			h.Must(nil, os.CopyFS(backup, os.DirFS(h.disk)))
			if lacksVote {
				h.restart()
			}
			h.write(0, "v", "second")
			h.Stop(0, true)
			h.Must(nil, errors.Join(os.RemoveAll(h.disk), os.Rename(backup, h.disk)))
			h.needsTheOperator(reason)
			h.reads(0, "v", "first")
		})
	}
}

// Bug: the start on an old clone of the disk left its distrust in the data directory, so the right disk was refused too.
func TestRightDiskIsBelievedAfterItsOldClones(t *testing.T) {
	for _, lacksVote := range []bool{false, true} {
		onHost(t, true, func(t *testing.T, h *host) {
			clone := func() string {
				dir := filepath.Join(t.TempDir(), "clone")
				synctest.Wait()
				h.Must(nil, os.CopyFS(dir, os.DirFS(h.disk)))
				return dir
			}
			swap := func(dir string) {
				h.Must(nil, errors.Join(os.Rename(h.disk, dir+".aside"), os.Rename(dir, h.disk), os.Rename(dir+".aside", dir)))
			}
			oldest := clone()
			if lacksVote {
				h.restart()
			}
			h.snapshotAndWrite()
			older := clone()
			h.write(0, "v", "third")
			h.Stop(0, true)
			for _, dir := range []string{oldest, older, oldest} {
				swap(dir)
				h.Start(0)
				time.Sleep(10 * time.Second)
				if st := h.status(0, "v"); st.State != client.StateDiverged {
					t.Fatalf("on an old clone the volume is %s", st.State)
				}
				h.Stop(0, true)
				swap(dir)
			}
			h.Start(0)
			h.serves()
			h.reads(0, "v", "third")
			h.Must(h.Operator(0).Rollback(t.Context(), "v", client.RollbackRequest{To: "m"}))
			h.reads(0, "v", "first")
		})
	}
}

func TestLostJournalOfADiskIsReplacedOnlyOnRequest(t *testing.T) {
	onHost(t, true, func(t *testing.T, h *host) {
		h.Stop(0, true)
		dir := filepath.Dir(h.image)
		h.Must(nil, os.RemoveAll(filepath.Join(dir, "journal")))
		h.Start(0)
		file := filepath.Join(dir, "store.json")
		if d := h.state("d0", disks.Missing); !strings.Contains(d.Next.Text, file) {
			t.Fatalf("next: %s", d.Next.Text)
		}
		h.Must(nil, os.Remove(file))
		h.needsTheOperator("has lost the copy's log")
		h.restart()
	})
}

func TestMissingDiskHasNoOpenFileAndReturnsWithoutARestart(t *testing.T) {
	onHost(t, true, func(t *testing.T, h *host) {
		h.PutDay("v", "monday", "m")
		h.write(0, "v", "second")
		away := filepath.Join(t.TempDir(), "away")
		isBusy := func() bool {
			fds, _ := filepath.Glob("/proc/self/fd/*")
			return slices.ContainsFunc(fds, func(fd string) bool {
				path, _ := os.Readlink(fd)
				return strings.HasPrefix(path, away)
			})
		}
		h.Must(nil, errors.Join(os.Rename(h.disk, away), os.Mkdir(h.disk, 0o700)))
		if !isBusy() {
			t.Fatal("the test does not see the open files")
		}
		h.await("all files are closed", func() bool { return !isBusy() })
		h.Must(nil, errors.Join(os.Remove(h.disk), os.Rename(away, h.disk))) // fails if the mount point has got a file
		h.serves()
		h.reads(0, "v", "second")
		if n := len(h.Servers[0].Volume("v").PointInTime().Snapshots()); n != 1 {
			t.Errorf("%d snapshots, want 1", n)
		}
	})
}

func TestStoppedServerHasAWholeImageAndRaisesItsVersionOnlyForADisk(t *testing.T) {
	for version, withDisk := range map[string]bool{"1": false, "2": true} {
		onHost(t, withDisk, func(t *testing.T, h *host) {
			h.write(0, "v", "last")
			h.Stop(0, true)
			if got, _ := os.ReadFile(h.handle); len(got) != 1<<20 || !bytes.HasPrefix(got[8192:], block("last")) {
				t.Error("the image lacks the last write")
			}
			if got, _ := os.ReadFile(filepath.Join(h.data, "identity")); !bytes.Contains(got, []byte(`"version": `+version)) {
				t.Errorf("the identity is %s, want version %s", got, version)
			}
		})
	}
}

func TestDeletedStoreIsSavedWithItsSnapshots(t *testing.T) {
	for _, pattern := range []string{"*", "*/journal", "*/journal/MANIFEST-*"} {
		onHost(t, true, func(t *testing.T, h *host) {
			h.PutDay("v", "monday", "m")
			old := h.Servers[0].Volume("v").Store()
			h.Must(nil, removeAll(filepath.Join(h.disk, pattern)))
			h.write(0, "v", "second") // the journal needs a new file for the old content
			h.await("the log is in a new store on the disk", func() bool {
				st := h.Servers[0].Volume("v").Store()
				return st != old && !st.IsData()
			})
			h.Kill(0)
			h.Start(0)
			h.serves()
			h.reads(0, "v", "second")
			h.Must(h.Operator(0).Rollback(t.Context(), "v", client.RollbackRequest{To: "m"}))
			h.reads(0, "v", "first")
		})
	}
}

func TestDeletedLogsOnAFastDiskAreSaved(t *testing.T) {
	onHost(t, true, func(t *testing.T, h *host) {
		fast, change := t.TempDir(), h.Change
		h.Change = func(o *server.Options) {
			change(o)
			o.Disks[0].Journal = fast
		}
		h.restart()
		h.Must(nil, removeAll(filepath.Join(fast, "*")))
		h.write(0, "v", "second")
		h.await("the logs are saved", func() bool { return h.told(client.EventFileSaved) })
		h.Kill(0)
		h.Start(0)
		h.serves()
		h.reads(0, "v", "second")
	})
}

func TestDiskThatHasOnlyALogStaysInUse(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		l.tables = []disks.Config{table("d0")}
		l.Start(0, 1, 2)
		l.create("hit", roster.Placement{})
		l.Must(nil, l.Servers[0].UseDisks([]disks.Config{table("d0"), table("d1")}))
		st, err := l.Servers[0].Host().Stores.For("d1")
		l.Must(nil, err)
		l.Must(nil, l.Servers[0].Volume("hit").MoveStore(t.Context(), st))
		if err := l.Servers[0].UseDisks(l.tables); err == nil || !strings.Contains(err.Error(), "the log of hit") {
			t.Errorf("a reload without the disk: got %v, want a refusal", err)
		}
		l.Kill(0)
		l.Start(0)
		l.holds("hit", "hit")
		if l.resynced("hit") {
			t.Error("the copy has lost its log")
		}
	})
}
