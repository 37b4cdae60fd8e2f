package recovery_test

import (
	"bytes"
	"path"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// crashWithSnapshots takes the snapshots "old" and "new" between writes, and kills the servers before a checkpoint. The
// images lose the last write. It returns the contents of the snapshots.
func (l *lab) crashWithSnapshots(servers ...int) map[string][]byte {
	contents := map[string][]byte{}
	for i, name := range []string{"old", "new"} {
		time.Sleep(10 * time.Second) // past a checkpoint
		l.Must(l.operator().Snapshot(l.T.Context(), "v", client.SnapshotRequest{Name: name}))
		contents[name] = slices.Clone(l.content)
		l.write(servers[0], "v", i*4096, bytes.Repeat([]byte(name+"!"), 2048))
	}
	for _, i := range servers {
		l.Kill(i)
	}
	for _, i := range servers {
		l.spoil(i, l.image(i), 0, contents["new"])
	}
	return contents
}

// hasSnapshots reads the snapshots of "v" by rolling back to each.
func (l *lab) hasSnapshots(contents map[string][]byte, servers ...int) {
	l.T.Helper()
	for _, i := range servers {
		l.await("the snapshots have arrived", func() bool { return len(l.Servers[i].Volume("v").PointInTime().Snapshots()) == len(contents) })
	}
	for _, name := range []string{"new", "old"} {
		l.Must(l.operator().Rollback(l.T.Context(), "v", client.RollbackRequest{To: name}))
		l.content = contents[name]
		l.holds("v", servers...)
	}
}

func TestDiskKeepsEveryWriteAndSnapshotWithoutItsDataDirectory(t *testing.T) {
	for name, row := range map[string]struct {
		members       []string
		before, after []int
		lose          func(l *lab)
	}{
		"the only server is reinstalled": {[]string{"c"}, []int{c}, []int{c}, func(l *lab) { l.reinstall(c) }},
		"all servers are reinstalled":    {[]string{"a", "b", "c"}, []int{a, b, c}, []int{a, b, c}, func(l *lab) { l.reinstall(a, b, c) }},
		"another server gets the disk":   {[]string{"c"}, []int{c}, []int{b}, func(l *lab) { l.moveDisk(c, b) }},
	} {
		t.Run(name, func(t *testing.T) {
			inLab(t, 3, func(t *testing.T, l *lab) {
				l.create(client.CreateRequest{}, row.members...)
				contents := l.crashWithSnapshots(row.before...)
				row.lose(l)
				time.Sleep(time.Minute) // no sweep may take the logs
				if r := l.recover(client.RecoverRequest{Volume: "v", NoMajority: true}); len(r.Warnings) > 0 {
					t.Errorf("warnings: %q", r.Warnings)
				}
				l.holds("v", row.after...)
				time.Sleep(time.Minute)
				l.Kill(row.after[0])
				l.Start(row.after[0])
				l.holds("v", row.after...)
				l.hasSnapshots(contents, row.after...)
			})
		})
	}
}

func TestReinstalledMemberHasItsSnapshotsAgain(t *testing.T) {
	inLab(t, 3, func(t *testing.T, l *lab) {
		l.create(client.CreateRequest{}, "a", "b", "c")
		contents := l.crashWithSnapshots(c)
		l.reinstall(c)
		l.holds("v", c)
		l.hasSnapshots(contents, c)
	})
}

func TestLogIsNotAppliedToAnImageThatWasChangedWithoutIt(t *testing.T) {
	inLab(t, 3, func(t *testing.T, l *lab) {
		l.create(client.CreateRequest{}, "c")
		l.crashWithSnapshots(c)
		l.content = bytes.Repeat([]byte("fsck"), size/4)
		l.spoil(c, l.image(c), 0, l.content)
		l.reinstall(c)
		l.is("v", client.StateUnreachable)
		for _, dryRun := range []bool{true, false} {
			_, err := l.operator().Recover(t.Context(), client.RecoverRequest{Volume: "v", DryRun: dryRun})
			l.wantText(err, "cannot be recovered", "--accept-loss")
		}
		l.is("v", client.StateUnreachable) // a refusal gives nothing up
		l.wantText(l.recover(client.RecoverRequest{Volume: "v", AcceptLoss: true}).Warnings, "lacks its last writes and its snapshots")
		l.holds("v", c)
	})
}

// forgetLateWrite takes a snapshot on c, and overwrites a block. It puts these directories of the store back to the time
// before that write, and reinstalls c.
func (l *lab) forgetLateWrite(dirs ...string) {
	l.create(client.CreateRequest{}, "c")
	time.Sleep(10 * time.Second) // past a checkpoint
	l.Must(l.operator().Snapshot(l.T.Context(), "v", client.SnapshotRequest{Name: "old"}))
	time.Sleep(10 * time.Second)
	l.Kill(c)
	store, older := path.Dir(l.image(c)), vfs.NewMem()
	for _, name := range dirs {
		dir := path.Join(store, name)
		l.Must(vfs.Clone(l.drive(c).Files().FS, older, dir, dir))
	}
	l.Start(c)
	l.is("v", client.StateHealthy)
	l.write(c, "v", 5*4096, bytes.Repeat([]byte("late"), 1024)) // no sample covers this block
	time.Sleep(10 * time.Second)
	l.Kill(c)
	for _, name := range dirs {
		dir := path.Join(store, name)
		l.Must(nil, l.drive(c).Files().FS.RemoveAll(dir))
		l.Must(vfs.Clone(older, l.drive(c).Files().FS, dir, dir))
	}
	l.reinstall(c)
	time.Sleep(time.Minute)
}

// recoversWithWarning checks that the dry run and the recovery both warn.
func (l *lab) recoversWithWarning(acceptLoss bool, want ...string) {
	l.T.Helper()
	for _, dryRun := range []bool{true, false} {
		l.wantText(l.recover(client.RecoverRequest{Volume: "v", NoMajority: true, AcceptLoss: acceptLoss, DryRun: dryRun}).Warnings, want...)
	}
}

// Bug: only blocks with a newer checksum were read, so the wrong snapshot was inherited without a warning.
func TestRecoveryRefusesIfTheChecksumsWentBackWithTheJournal(t *testing.T) {
	inLab(t, 3, func(t *testing.T, l *lab) {
		l.forgetLateWrite("journal", "sums")
		for _, dryRun := range []bool{true, false} {
			_, err := l.operator().Recover(t.Context(), client.RecoverRequest{Volume: "v", NoMajority: true, DryRun: dryRun})
			l.wantText(err, "could not be verified", "--accept-loss")
		}
		l.is("v", client.StateUnreachable)
		l.recoversWithWarning(true, "could not be verified", "not those that were written")
		l.holds("v", c)
	})
}

// Bug: the snapshot was inherited, and showed the later write.
func TestRecoveryLeavesOutSnapshotsWhoseJournalWentBack(t *testing.T) {
	inLab(t, 3, func(t *testing.T, l *lab) {
		l.forgetLateWrite("journal")
		for _, dryRun := range []bool{true, false} {
			_, err := l.operator().Recover(t.Context(), client.RecoverRequest{Volume: "v", NoMajority: true, DryRun: dryRun})
			l.wantText(err, "went back in time", "--accept-loss")
		}
		l.is("v", client.StateUnreachable) // a refusal gives nothing up
		l.recoversWithWarning(true, "lacks its snapshots", "went back in time")
		l.holds("v", c)
		if got := l.snapshots(c).Snapshots(); len(got) > 0 {
			t.Errorf("the volume has the snapshots %+v", got)
		}
	})
}
