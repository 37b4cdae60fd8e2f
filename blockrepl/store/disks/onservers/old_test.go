package disks_test

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// pair starts the servers with the volume "v" on b and a, and c as its witness. It returns the disk on a.
func (l *lab) pair() string {
	l.T.Helper()
	l.Start(0, 1, 2)
	l.Must(l.Servers[1].CreateVolume(l.T.Context(), volume.Options{Name: "v", Size: 1 << 20, Servers: []record.ServerID{l.Addrs[1].ID, l.Addrs[0].ID},
		Witnesses: []record.ServerID{l.Addrs[2].ID}, OnDegraded: roster.Majority, Placement: roster.Placement{HealAfter: 20 * time.Second}}, false))
	l.healthy("v")
	l.write(1, "v", "first")
	time.Sleep(10 * time.Second) // past the checkpoint
	return l.diskOf("v")
}

// rot damages the block of write on b.
func (l *lab) rot(name string) {
	l.T.Helper()
	time.Sleep(time.Second) // until it is applied
	f, err := l.Options(1).Files.Open(l.Servers[1].Volume(name).Local().Image)
	l.Must(nil, err)
	l.Must(f.WriteAt([]byte("rot"), 8192+100))
	l.Must(nil, f.Close())
}

// names waits until the status of server a has a text.
func (l *lab) names(text string) {
	l.T.Helper()
	l.await("the status says "+text, func() bool {
		st, _ := servertest.Ask[client.ClusterStatus](l.T, l.Servers[1], "GET", "/v1/status?cluster=1", "")
		return strings.Contains(st.Servers[0].Reason, text)
	})
}

func (l *lab) reads(i int, name, text string) {
	l.T.Helper()
	c := l.ConnectTo(i, name)
	defer c.Close()
	if got := c.Read(8192, 4096); !bytes.Equal(got, block(text)) {
		l.T.Errorf("%s on server %d holds %q, want %q", name, i, got[:16], text)
	}
}

// rebuildBesideRot unmounts a's disk, and waits until a has rebuilt its copy without the block that has rotted on b.
func (l *lab) rebuildBesideRot(disk string, meanwhile func()) {
	l.T.Helper()
	l.rack.Mount(pathOf(disk), nil)
	l.await("a is excluded", func() bool { return len(l.status(1, "v").InSync) == 1 })
	meanwhile()
	l.rot("v")
	l.await("a is rebuilt", func() bool { return l.diskOf("v") != disk && len(l.status(1, "v").InSync) == 2 })
	l.names("the old image of v on disk " + disk + " is kept")
}

// The server deleted the old image as soon as its disk was back, with the only intact version of a block.
func TestOldImageSuppliesTheBlockThatTheRebuildLacked(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		disk := l.pair()
		l.rebuildBesideRot(disk, func() {})
		l.repair(disk)
		l.await("the old image is deleted", func() bool { return len(l.drives[disk].Images()) == 0 })
		l.healthy("v")
		l.reads(0, "v", "first")
		l.reads(1, "v", "first")
	})
}

// The note of an old image named the copy's handle, which a removal renames.
func TestOutdatedImageRepairsNothingAndOutlastsEveryChangeOfName(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		disk := l.pair()
		l.rebuildBesideRot(disk, func() { l.write(1, "v", "second") })
		l.repair(disk)
		stays := func(after string) {
			time.Sleep(10 * time.Second)
			if len(l.drives[disk].Images()) != 1 {
				t.Fatalf("the old image is gone after %s", after)
			}
		}
		l.Must(l.Servers[1].RenameVolume(t.Context(), "v", "w"))
		stays("a rename")
		l.Must(l.Operator(1).Remove(t.Context(), "w", client.RemoveRequest{}))
		stays("a removal")
		l.Must(l.Operator(1).Restore(t.Context(), "w", client.RestoreRequest{}))
		l.Kill(0)
		l.Start(0)
		stays("a restore and a restart")
		l.names("the old image of w on disk " + disk + " is kept")
		if lost := l.status(1, "w").Scrub.LostBytes; lost != 4096 {
			t.Errorf("b has lost %d bytes, want the block that the old image has in an earlier version", lost)
		}
		l.Must(nil, l.set().SetDraining(disk, true))
		if r, err := l.Operator(1).CopyMoves(t.Context(), "a/"+disk); err != nil || !strings.Contains(r.Stays, "the old image of w") {
			t.Errorf("the drain of its disk ends with %+v, %v", r, err)
		}
		l.write(1, "w", "third")
		l.await("the old image is deleted", func() bool { return len(l.drives[disk].Images()) == 0 })
	})
}

func TestOldImageOfARemovedVolumeExpiresWithIt(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		disk := l.pair()
		l.rebuildBesideRot(disk, func() {})
		l.Must(l.Operator(1).Remove(t.Context(), "v", client.RemoveRequest{}))
		l.repair(disk)
		time.Sleep(5 * time.Second)
		if len(l.drives[disk].Images()) != 1 {
			t.Fatal("the old image is gone while the volume can be restored")
		}
		l.Servers[0].Lifecycle().Expire(t.Context(), lifecycle.RemovedKept)
		l.await("the old image is deleted", func() bool { return len(l.drives[disk].Images()) == 0 })
	})
}

// leave makes a's copy a former one.
func (l *lab) leave() {
	l.T.Helper()
	l.Must(servertest.Command[any](l.T.Context(), l.Servers[1].Volume("v"), "set", `{"on_degraded":"suspend"}`))
	l.Must(servertest.Command[client.MemberReport](l.T.Context(), l.Servers[1].Volume("v"), "member", `{"server":"a","role":"","yes":true}`))
	l.await("a sets its copy aside", func() bool {
		_, err := l.Servers[0].Lifecycle().RemoveWith(l.T.Context(), lifecycle.Removal{Name: "v", Skip: lifecycle.Forced, Copy: true})
		return err == nil
	})
}

func (l *lab) findRot() {
	l.T.Helper()
	l.rot("v")
	time.Sleep(time.Second / 3) // between two rounds of offers, which would repair it at once
	l.Must(l.Servers[1].Volume("v").Verify(l.T.Context(), client.VerifyRequest{}))
	if l.status(1, "v").Scrub.LostBytes == 0 {
		l.T.Fatal("verify has not found the damage")
	}
}

func TestFormerCopySuppliesALostBlock(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		l.pair()
		l.leave()
		l.findRot()
		l.await("the block is repaired", func() bool { return l.status(1, "v").Scrub.LostBytes == 0 })
		l.reads(1, "v", "first")
	})
}

// A former copy returns without a read of any image. Damage must show before the copy that it replaces expires.
func TestScrubFollowsTheReturnOfAFormerCopy(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		l.pair()
		l.leave()
		l.Must(servertest.Command[client.MemberReport](t.Context(), l.Servers[1].Volume("v"), "member", `{"server":"a","role":"copy"}`))
		l.await("a is in sync", func() bool { return len(l.status(1, "v").InSync) == 2 })
		began := time.Now()
		time.Sleep(11 * time.Minute)
		if checked := l.status(0, "v").Scrub.Checked; !checked.After(began) {
			t.Errorf("the last scrub ended at %v, before the return at %v", checked, began)
		}
	})
}

// The image of a copy that had become a witness was intact, and nobody asked it.
func TestCopyThatBecameAWitnessSuppliesALostBlock(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		l.pair()
		l.Must(servertest.Command[client.MemberReport](t.Context(), l.Servers[1].Volume("v"), "member", `{"server":"a","role":"witness","yes":true}`))
		l.findRot()
		l.await("the block is repaired", func() bool { return l.status(1, "v").Scrub.LostBytes == 0 })
		l.reads(1, "v", "first")
	})
}

func TestFormerCopyNeitherExpiresNorMakesSpaceWhileBlocksAreLost(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		disk := l.pair()
		l.leave()
		l.write(1, "v", "second")
		l.findRot()
		l.drives[disk].Fill(0)
		l.Servers[0].Lifecycle().Expire(t.Context(), lifecycle.RemovedKept)
		l.names("is kept, since the image may have blocks that are damaged on b")
		if _, err := l.Operator(0).Remove(t.Context(), "v~"+l.status(1, "v").UUID[:8], client.RemoveRequest{}); err == nil || !strings.Contains(err.Error(), "--accept-loss") {
			t.Errorf("volume remove: %v", err)
		}
		time.Sleep(5 * time.Second)
		if len(l.drives[disk].Images()) != 1 {
			t.Fatal("the former copy is gone")
		}
		l.repair(disk)
		l.write(1, "v", "third")
		l.await("nothing is lost", func() bool { return l.status(1, "v").Scrub.LostBytes == 0 })
		l.Servers[0].Lifecycle().Expire(t.Context(), time.Hour)
		l.await("the former copy is deleted", func() bool { return len(l.drives[disk].Images()) == 0 })
	})
}

// The status advised to wait for a rebuild that had no source.
func TestOnlyCopyOnAReplacedDiskIsCalledLostAndReturnsWithTheOldDisk(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		l.Start(0, 1, 2)
		l.Must(l.Servers[0].CreateVolume(t.Context(), volume.Options{Name: "v", Size: 1 << 20, Servers: []record.ServerID{l.Addrs[0].ID}}, false))
		l.write(0, "v", "first")
		disk := l.diskOf("v")
		fresh := l.rack.Add(pathOf(disk), driveBytes)
		l.Must(fresh.Files().Create("/blockrepl-replace"))
		l.await("the volume is called lost", func() bool { return strings.Contains(l.status(0, "v").Reason, "the volume is lost") })
		if next := l.status(0, "v").Next; strings.Contains(next, "wait") || !strings.Contains(next, "volume remove v") || !strings.Contains(next, "touch "+pathOf(disk)) {
			t.Errorf("next: %s", next)
		}
		l.repair(disk)
		l.Must(l.drives[disk].Files().Create("/blockrepl-replace"))
		l.await("the volume is back", func() bool { return l.status(0, "v").State == client.StateHealthy })
		l.reads(0, "v", "first")
	})
}
