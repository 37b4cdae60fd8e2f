package disks_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/journal"
)

const writtenBytes = 4 << 20

// startTagged starts the servers. Each disk has its name as a tag.
func (l *lab) startTagged() {
	for i := range l.tables {
		l.tables[i].Tags = []string{l.tables[i].Name}
	}
	l.Start(0, 1, 2)
	l.linked()
}

// written makes a volume whose only copy is on a disk of a, and fills it.
func (l *lab) written(name, disk string) {
	l.T.Helper()
	q := client.CreateRequest{SizeBytes: writtenBytes, Servers: []string{"a"}, Tags: []string{disk}, Chosen: true}
	l.Must(l.Operator(0).Create(l.T.Context(), name, q))
	l.rewrite(name)
}

func (l *lab) rewrite(name string) {
	l.T.Helper()
	c := l.ConnectTo(0, name)
	defer c.Close()
	defer c.Leave()
	rnd := servertest.Seeded(l.T)
	for off := int64(0); off < writtenBytes; off += 1 << 20 {
		c.Write(off, servertest.Noise(rnd, 1<<20))
	}
}

// withOldContents is like written, and gives the volume a snapshot that shares no block with it.
func (l *lab) withOldContents(name, disk string) {
	l.T.Helper()
	l.written(name, disk)
	l.Must(l.Operator(0).Snapshot(l.T.Context(), name, client.SnapshotRequest{Name: "before"}))
	l.rewrite(name)
	time.Sleep(time.Minute) // the journal deletes its records
}

func (l *lab) hasSnapshot(name string) bool {
	return len(l.Servers[0].Volume(name).PointInTime().Snapshots()) == 1
}

// fillTo leaves a disk with that many bytes above the level at which its space is scarce.
func (l *lab) fillTo(disk string, spare int64) {
	l.drives[disk].Fill(l.Servers[0].Host().Stores.OnDisk(disk).Reclaim.Disk().Scarce() + spare)
}

func TestSnapshotNeedsNoSpaceOnTheSystemDisk(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		systemFree := int64(1 << 40)
		change := l.Change
		l.Change = func(o *server.Options) {
			change(o)
			open, free := o.OpenJournal, systemFree
			o.OpenJournal = func(j journal.Options) (*journal.Journal, error) {
				if j.FS == nil {
					j.FreeBytes = func() (int64, error) { return free, nil }
				}
				return open(j)
			}
		}
		l.startTagged()
		l.written("v", "d0")
		l.Stop(0, false)
		systemFree = writtenBytes / 4
		l.Start(0)
		l.rewrite("v")
		l.Must(l.Operator(0).Snapshot(t.Context(), "v", client.SnapshotRequest{Name: "before"}))
		l.rewrite("v")
		time.Sleep(time.Minute)
		_, got := l.figures()
		if d := got["d0"]; !l.hasSnapshot("v") || d.SnapshotBytes < writtenBytes || d.SnapshotFreeBytes < driveBytes/2 || d.JournalPath != "" || d.SplitCopies != 0 {
			t.Errorf("got %+v, want the snapshot on that disk", d)
		}
		if n := got["journal"].SnapshotBytes + got["d1"].SnapshotBytes; n != 0 {
			t.Errorf("snapshots take %d bytes of the other disks", n)
		}
	})
}

func TestFullDiskCostsOnlyItsOwnRemovedVolumes(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		l.startTagged()
		for _, disk := range []string{"d0", "d1"} {
			l.written("removed-"+disk, disk)
			l.Must(l.Operator(0).Remove(t.Context(), "removed-"+disk, client.RemoveRequest{}))
			l.withOldContents("kept-"+disk, disk)
		}
		l.fillTo("d0", 1<<20)
		time.Sleep(10 * time.Second) // the journal frees its spare files
		st, _ := l.figures()
		risks := slices.DeleteFunc(st.Servers[0].Findings, func(f client.Finding) bool { return f.Kind != finding.SnapshotsAtRisk })
		if len(risks) != 1 || risks[0].Disk != "d0" {
			t.Errorf("got %+v, want a warning about d0", risks)
		}

		l.fillTo("d0", -writtenBytes/2)
		time.Sleep(time.Minute)
		if left := l.Servers[0].Lifecycle().Removed(); len(left) != 1 || left[0].Name != "removed-d1" || !l.hasSnapshot("kept-d0") {
			t.Fatalf("the removed volumes are %+v, and the snapshot is kept: %v", left, l.hasSnapshot("kept-d0"))
		}

		l.drives["d0"].Fill(0)
		time.Sleep(time.Minute)
		if !l.hasSnapshot("kept-d0") || !l.hasSnapshot("kept-d1") || len(l.Servers[0].Lifecycle().Removed()) != 1 {
			t.Errorf("d0 has its snapshot: %v, d1: %v", l.hasSnapshot("kept-d0"), l.hasSnapshot("kept-d1"))
		}
		st, _ = l.figures()
		if a := st.Servers[0]; a.Unfit != "" || !slices.ContainsFunc(a.Findings, func(f client.Finding) bool { return f.Kind == finding.FullDisk && f.Disk == "d0" }) || strings.Contains(a.Next, "removed-d1") {
			t.Errorf("the server is unfit (%q), does not name its full disk, or advises deleting from another: %+v", a.Unfit, a.Findings)
		}
	})
}

func TestFullLogDiskStopsItsCopiesAndCostsNoSnapshot(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		l.tables[0].Journal = pathOf("d2")
		l.startTagged()
		l.withOldContents("v", "d0")
		_, got := l.figures()
		if d, log := got["d0"], got["journal-d0"]; d.JournalPath != pathOf("d2") || d.SnapshotPath != "" || d.SnapshotBytes == 0 ||
			log.State != client.DiskJournal || log.JournalBytes == 0 || log.SnapshotBytes != 0 || log.SizeBytes != driveBytes {
			t.Errorf("got %+v, want the snapshot on d0, and its log on a disk of its own", got)
		}
		for range 2 { // again after the journal has freed its spare files
			l.drives["d2"].Fill(0)
			time.Sleep(time.Minute)
		}
		if full := l.Servers[0].Host().FullDisks(); len(full) != 1 || full[0].Path != pathOf("d2") || !l.hasSnapshot("v") {
			t.Errorf("the full disks are %+v, and the snapshot is kept: %v", full, l.hasSnapshot("v"))
		}
		load, unfit := l.Servers[0].Storage().Load(l.Servers[0].Volume("v").ID())
		if unfit != "" || load.Disks[0].Unfit != "full disk" || load.Disks[1].Unfit != "" {
			t.Errorf("got %+v and %q, want only d0 to refuse new copies", load.Disks, unfit)
		}
		l.drives["d2"].Repair()
		l.rewrite("v")
	})
}

func TestDiskThatReturnsHasItsSnapshotsAndIsReclaimedAgain(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		l.startTagged()
		l.withOldContents("v", "d0")
		l.drives["d0"].Fail()
		l.state("d0", disks.Failed)
		time.Sleep(time.Minute)
		if full := l.Servers[0].Host().FullDisks(); len(full) > 0 {
			t.Errorf("a failed disk counts as full: %+v", full)
		}
		l.drives["d0"].Repair()
		l.await("the copy is back", func() bool { return l.status(0, "v").State == client.StateHealthy && l.hasSnapshot("v") })
		l.Must(l.Operator(0).Remove(t.Context(), "v", client.RemoveRequest{}))
		l.drives["d0"].Fill(0)
		l.await("the removed volume gives way", func() bool { return len(l.Servers[0].Lifecycle().Removed()) == 0 })
	})
}

func TestNearlyFullDiskRefusesANewVolume(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		l.startTagged()
		l.written("v", "d0")
		time.Sleep(time.Minute)
		l.fillTo("d0", -16<<20)
		time.Sleep(10 * time.Second)
		q := client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"a"}, Tags: []string{"d0"}, Chosen: true}
		l.WantCause(client.CauseNoSpace)(l.Operator(0).Create(t.Context(), "new", q))
		l.rewrite("v")
		l.written("elsewhere", "d1")
	})
}

// Bug: the server had forgotten the deletion by the time that the disk returned, and asked whether a volume lacks data.
func TestDiskThatWasAwayLosesTheLogsOfADeletedVolume(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		l.startTagged()
		l.withOldContents("v", "d0")
		l.drives["d0"].Fail()
		l.state("d0", disks.Failed)
		l.Must(l.Operator(0).Remove(t.Context(), "v", client.RemoveRequest{NoMajority: true, AcceptLoss: true}))
		l.Servers[0].Lifecycle().Expire(t.Context(), 8*24*time.Hour)
		l.Stop(0, false)
		l.drives["d0"].Repair()
		l.Start(0)
		l.await("the logs are deleted", func() bool {
			st := l.Servers[0].Host().Stores.OnDisk("d0")
			if st == nil {
				return false
			}
			ids, err := st.Journal.Volumes()
			return err == nil && len(ids) == 0
		})
	})
}

// Bug: a thin volume counted with its full size against its project's bound, which then deleted it.
func TestRemovedVolumeOnAFailedDiskTakesNoSpace(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		l.startTagged()
		l.written("v", "d0")
		l.Must(l.Operator(0).Remove(t.Context(), "v", client.RemoveRequest{}))
		l.drives["d0"].Fail()
		l.state("d0", disks.Failed)
		time.Sleep(time.Minute)
		srv := l.Servers[0]
		if bytes, err := srv.Storage().RemovedBytes(t.Context(), &srv.Lifecycle().Removed()[0]); bytes != 0 || err != nil {
			t.Errorf("got %d bytes, %v", bytes, err)
		}
	})
}
