package disks_test

import (
	"bytes"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks/diskstest"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

const driveBytes = 8 << 30

// lab is three servers. The first, a, has the disks d0 and d1, and leads all volumes.
type lab struct {
	*servertest.Cluster
	rack     *diskstest.Rack
	drives   map[string]*diskstest.Drive
	tables   []disks.Config
	opened   atomic.Pointer[func()] // called after an image is opened on a disk
	journals vfs.FS                 // if set, it has the journals of the disks, so that only the images meet the faults
}

type labHost struct {
	diskstest.Host
	l *lab
}

func (h labHost) OpenImage(o image.Options) (*image.Image, error) {
	img, err := h.Host.OpenImage(o)
	if f := h.l.opened.Load(); f != nil {
		(*f)()
	}
	return img, err
}

func (h labHost) JournalOptions(o journal.Options) journal.Options {
	if o.FS = h.l.journals; o.FS != nil {
		return o
	}
	return h.Host.JournalOptions(o)
}

func pathOf(disk string) string { return "/mnt/" + disk }

func table(name string, tags ...string) disks.Config {
	return disks.Config{Name: name, Path: pathOf(name), Tags: tags}
}

func inLab(t *testing.T, body func(t *testing.T, l *lab)) { inLabOf(t, 3, body) }

// inLabOf is inLab with n servers.
func inLabOf(t *testing.T, n int, body func(t *testing.T, l *lab)) {
	synctest.Test(t, func(t *testing.T) {
		l := &lab{rack: diskstest.NewRack(), drives: map[string]*diskstest.Drive{}, tables: []disks.Config{table("d0"), table("d1")}}
		for _, name := range []string{"d0", "d1", "d2"} {
			l.drives[name] = l.rack.Add(pathOf(name), driveBytes)
			defer l.drives[name].Repair()
		}
		l.Cluster = servertest.NewMemCluster(t, n, func(o *server.Options) {
			if o.Volumes = nil; o.ID.String() == "a" {
				o.Disks, o.DiskHost = l.tables, labHost{l.rack.Host(o.Files), l}
			}
		})
		body(t, l)
	})
}

func (l *lab) set() *disks.Set { return l.Servers[0].Disks() }

// create makes a volume that holds its own name, and returns its disk on a.
func (l *lab) create(name string, p roster.Placement) string {
	l.T.Helper()
	o := volume.Options{Name: name, Size: 1 << 20, Placement: p}
	for _, a := range l.Addrs {
		o.Servers = append(o.Servers, a.ID)
	}
	l.Must(l.Servers[0].CreateVolume(l.T.Context(), o, false))
	l.healthy(name)
	l.write(0, name, name)
	return l.diskOf(name)
}

func (l *lab) diskOf(name string) string { return l.set().Of(l.Servers[0].Volume(name).Local().Image) }

func (l *lab) status(i int, name string) client.VolumeStatus {
	st, _ := servertest.APIOf(l.Servers[i]).Volume(l.T.Context(), name)
	return st
}

func (l *lab) await(what string, ok func() bool) {
	l.T.Helper()
	for end := time.Now().Add(2 * time.Minute); !ok(); time.Sleep(100 * time.Millisecond) {
		if time.Now().After(end) {
			l.T.Fatalf("never: %s", what)
		}
	}
}

func (l *lab) healthy(name string) {
	l.T.Helper()
	l.await(name+" is healthy", func() bool {
		return l.status(0, name).State == client.StateHealthy && l.status(1, name).State == client.StateHealthy && l.status(2, name).State == client.StateHealthy
	})
}

// excluded waits until b and c serve a volume without a.
func (l *lab) excluded(name string) {
	l.T.Helper()
	l.await(name+" continues without a", func() bool {
		st := l.status(1, name)
		return st.State == client.StateDegraded && strings.Join(st.InSync, "") == "bc"
	})
}

func (l *lab) state(disk string, want disks.State) disks.Disk {
	l.T.Helper()
	var d disks.Disk
	l.await(fmt.Sprint(disk, " is ", want), func() bool {
		d, _ = l.set().Get(disk)
		return d.State == want
	})
	return d
}

func block(text string) []byte { return bytes.Repeat([]byte(text), 4096)[:4096] }

func (l *lab) write(i int, name, text string) {
	l.T.Helper()
	c := l.ConnectTo(i, name)
	defer c.Close()
	c.Write(8192, block(text))
}

// holds checks a volume's content on a, and that it came from a's own disk.
func (l *lab) holds(name, text string) {
	l.T.Helper()
	l.healthy(name)
	c := l.ConnectTo(0, name)
	defer c.Close()
	if got := c.Read(8192, 4096); !bytes.Equal(got, block(text)) {
		l.T.Errorf("%s on a holds %q, want %q", name, got[:16], text)
	}
	if n := l.status(0, name).Scrub.RepairedBlocks; n > 0 {
		l.T.Errorf("%s on a: %d blocks had to be repaired", name, n)
	}
}

func (l *lab) resynced(name string) bool {
	return l.status(1, name).Counters["resync_bytes"]+l.status(2, name).Counters["resync_bytes"] > 0
}

// two starts the servers with a volume on each disk, and returns the disk of "hit".
func (l *lab) two(healAfter time.Duration) (hit, other string) {
	l.T.Helper()
	l.Start(0, 1, 2)
	hit, other = l.create("hit", roster.Placement{HealAfter: healAfter}), l.create("other", roster.Placement{HealAfter: healAfter})
	if hit == other || hit == disks.Data || other == disks.Data {
		l.T.Fatalf("the copies are on %s and %s, want one on each disk", hit, other)
	}
	return hit, other
}

var faults = []struct {
	name  string
	state disks.State
	begin func(l *lab, disk string)
}{
	{"fails", disks.Failed, func(l *lab, disk string) { l.drives[disk].Fail() }},
	{"hangs", disks.Hung, func(l *lab, disk string) { l.drives[disk].Hang() }},
	{"is unmounted", disks.Missing, func(l *lab, disk string) { l.rack.Mount(pathOf(disk), nil) }},
}

func (l *lab) repair(disk string) {
	l.drives[disk].Repair()
	l.rack.Mount(pathOf(disk), l.drives[disk])
}

func TestDiskOfAnIdleCopyFailsAloneAndCatchesUpWhenItReturns(t *testing.T) {
	for _, fault := range faults {
		t.Run(fault.name, func(t *testing.T) {
			inLab(t, func(t *testing.T, l *lab) {
				hit, _ := l.two(time.Hour)
				epoch := l.status(0, "other").Epoch
				fault.begin(l, hit)
				d := l.state(hit, fault.state)
				l.excluded("hit")
				l.write(1, "hit", "later")
				began := time.Now()
				l.write(0, "other", "still")
				if st := l.status(0, "other"); st.State != client.StateHealthy || st.Epoch != epoch || time.Since(began) > time.Second {
					t.Errorf("the other volume is %s in epoch %s after %v, want healthy in %s at once", st.State, st.Epoch, time.Since(began), epoch)
				}
				l.await("the status names the disk and the next step", func() bool {
					st := l.status(0, "hit")
					return strings.Contains(st.Reason, "disk "+hit) && strings.Contains(st.Next, d.Next.Text)
				})
				if got := l.create("new", roster.Placement{}); got == hit {
					t.Errorf("a new copy went onto %s", got)
				}
				l.repair(hit)
				l.holds("hit", "later")
				if l.diskOf("hit") != hit || l.resynced("hit") {
					t.Errorf("the copy is on %s, resynced: %v; want it to catch up on %s", l.diskOf("hit"), l.resynced("hit"), hit)
				}
			})
		})
	}
}

func TestCopyIsRebuiltOnAnotherDiskAndTheOldImageIsDeleted(t *testing.T) {
	for _, fault := range faults {
		t.Run(fault.name, func(t *testing.T) {
			inLab(t, func(t *testing.T, l *lab) {
				hit, other := l.two(20 * time.Second)
				fault.begin(l, hit)
				l.excluded("hit")
				l.await("the copy is on the other disk", func() bool { return l.diskOf("hit") == other })
				l.holds("hit", "hit")
				l.write(1, "hit", "later")
				l.repair(hit)
				l.await("the old image is deleted", func() bool { return len(l.drives[hit].Images()) == 0 })
				l.Kill(0)
				l.Start(0)
				l.holds("hit", "later")
			})
		})
	}
}

func TestWriteThatHangsInTheImageReleasesItsVolume(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		l.journals = vfs.NewMem() // or the write would never reach the image
		hit, other := l.two(20 * time.Second)
		time.Sleep(10 * time.Second) // past the checkpoint, which would wait for the image's locks
		l.drives[hit].HangImages()
		l.write(0, "hit", "stuck")
		l.await("the copy is on the other disk", func() bool { return l.diskOf("hit") == other })
		l.holds("hit", "stuck")
		l.Stop(0, true)
	})
}

func TestLastGoodCopyIsNeverRebuilt(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		hit, _ := l.two(20 * time.Second)
		l.Kill(2)
		l.await("c is excluded", func() bool { return len(l.status(0, "hit").InSync) == 2 })
		l.write(0, "hit", "later")
		l.Kill(1)
		l.drives[hit].Fail()
		l.Start(2)
		l.Must(nil, l.set().SetDraining(hit, true))
		time.Sleep(time.Minute)
		if st := l.status(0, "hit"); l.diskOf("hit") != hit || !strings.Contains(st.Reason, "last good") {
			t.Fatalf("the copy is on %s: %s", l.diskOf("hit"), st.Reason)
		}
		l.repair(hit)
		l.state(hit, disks.OK)
		l.Start(1)
		l.holds("hit", "later")
	})
}

func TestOldImageStaysUntilTheRebuildIsComplete(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		hit, other := l.two(0)
		l.drives[hit].Fail()
		l.excluded("hit")
		l.opened.Store(new(func() { l.drives[other].Fill(0) }))
		l.Must(nil, l.set().SetDraining(hit, true))
		l.await("the copy is on the other disk", func() bool { return l.diskOf("hit") == other })
		l.repair(hit)
		time.Sleep(20 * time.Second)
		if len(l.drives[hit].Images()) != 1 {
			t.Error("the old image is gone")
		}
		l.repair(other)
		l.holds("hit", "hit")
		l.await("the old image is deleted", func() bool { return len(l.drives[hit].Images()) == 0 })
	})
}

func TestCopyThatHasLostItsImageIsRebuilt(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		hit, other := l.two(20 * time.Second)
		l.Stop(0, true)
		for path := range l.drives[hit].Images() {
			l.Must(nil, l.drives[hit].Files().Remove(path))
		}
		l.Start(0)
		l.holds("hit", "hit")
		if got := l.diskOf("hit"); got != other {
			t.Errorf("the copy is on %s, want %s", got, other)
		}
	})
}

func TestWithoutHealingACopyWaitsUntilItsDiskIsDrainedOrReplaced(t *testing.T) {
	for _, replaced := range []bool{false, true} {
		inLab(t, func(t *testing.T, l *lab) {
			hit, want := l.two(0)
			l.drives[hit].Fail()
			time.Sleep(160 * time.Second)
			if st := l.status(0, "hit"); l.diskOf("hit") != hit || !strings.Contains(st.Reason, "heal_after is off") {
				t.Fatalf("the copy is on %s: %s", l.diskOf("hit"), st.Reason)
			}
			if replaced {
				fresh := l.rack.Add(pathOf(hit), driveBytes)
				if d := l.state(hit, disks.Missing); !strings.HasSuffix(d.Next.Text, "blockrepl disk replace "+pathOf(hit)) || fresh.Changes() > 0 {
					t.Fatalf("next: %q; %d changes to the new disk", d.Next.Text, fresh.Changes())
				}
				l.Must(fresh.Files().Create("/blockrepl-replace"))
				l.state(hit, disks.OK)
			} else {
				l.Must(nil, l.set().SetDraining(hit, true))
			}
			l.holds("hit", "hit")
			if got := l.diskOf("hit"); !replaced && got != want { // after a replacement both disks fit
				t.Errorf("the copy is on %s, want %s", got, want)
			}
		})
	}
}

func TestSwappedDisksAreNamedAndNeverWritten(t *testing.T) {
	for _, running := range []bool{true, false} {
		inLab(t, func(t *testing.T, l *lab) {
			l.two(20 * time.Second)
			if !running {
				l.Stop(0, true)
			}
			if l.rack.Swap(pathOf("d0"), pathOf("d1")); !running {
				l.Start(0)
			}
			if d := l.state("d0", disks.Wrong); d.Why != "/mnt/d0 holds disk d1" {
				t.Errorf("d0: %s", d.Why)
			}
			l.state("d1", disks.Wrong)
			l.excluded("hit")
			changes := func() int { return l.drives["d0"].Changes() + l.drives["d1"].Changes() }
			before := changes()
			l.write(1, "hit", "later")
			l.Must(l.Operator(1).Remove(t.Context(), "other", client.RemoveRequest{}))
			time.Sleep(time.Minute)
			if n := changes() - before; n > 0 {
				t.Errorf("%d changes to the swapped disks", n)
			}
			l.Must(nil, l.Servers[0].UseDisks([]disks.Config{{Name: "d0", Path: pathOf("d1")}, {Name: "d1", Path: pathOf("d0")}}))
			l.holds("hit", "later")
		})
	}
}

func TestServerStartsAndStopsWithADiskThatCannotBeUsed(t *testing.T) {
	for _, fault := range faults {
		t.Run(fault.name, func(t *testing.T) {
			inLab(t, func(t *testing.T, l *lab) {
				hit, _ := l.two(time.Hour)
				fault.begin(l, hit)
				l.Stop(0, true)
				l.Start(0)
				l.state(hit, fault.state)
				l.holds("other", "other")
				if at := l.rack.At(pathOf(hit)); at != l.drives[hit] && at.Changes() > 0 {
					t.Errorf("%d changes to the empty mount point", at.Changes())
				}
				l.repair(hit)
				l.holds("hit", "hit")
			})
		})
	}
}

func TestImageOfADeletedVolumeGoesWhenItsDiskAnswers(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		hit, _ := l.two(time.Hour)
		l.drives[hit].Hang()
		l.excluded("hit")
		uuid := l.status(1, "hit").UUID
		l.Must(l.Operator(0).Remove(t.Context(), "hit", client.RemoveRequest{}))
		l.await("a has removed it", func() bool { return l.Servers[0].Volume("hit") == nil && len(l.Servers[0].Lifecycle().Removed()) == 1 })
		l.Must(l.Operator(0).Remove(t.Context(), "hit~"+uuid[:8], client.RemoveRequest{AcceptLoss: true}))
		l.Kill(0)
		l.Start(0)
		l.repair(hit)
		l.await("the image is deleted", func() bool { return len(l.drives[hit].Images()) == 0 })
	})
}

func TestReloadAddsADiskAndRemovesOnlyAnEmptyOne(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		l.tables = nil
		l.Start(0, 1, 2)
		if got := l.create("old", roster.Placement{}); got != disks.Data {
			t.Fatalf("the copy is on %s", got)
		}
		use := l.Servers[0].UseDisks
		l.Must(nil, use([]disks.Config{table("d0"), table("d1", "ssd"), table("d2")}))
		for _, name := range []string{"fast1", "fast2"} {
			if got := l.create(name, roster.Placement{Tags: "ssd"}); got != "d1" {
				t.Errorf("%s is on %s, want the disk with its tag", name, got)
			}
		}
		if err := use([]disks.Config{table("d0")}); err == nil || !strings.Contains(err.Error(), "still holds fast1, fast2") {
			t.Errorf("removing a disk with copies: %v", err)
		}
		l.Must(nil, use([]disks.Config{table("d0", "ssd"), table("d1")}))
		var names []string
		for _, d := range l.set().List() {
			names = append(names, d.Name)
		}
		if got := l.create("fast3", roster.Placement{Tags: "ssd"}); got != "d0" || fmt.Sprint(names) != "[d0 d1 data]" {
			t.Errorf("fast3 is on %s, and the disks are %v", got, names)
		}
		l.Must(nil, l.set().SetDraining("d0", true))
		l.Stop(0, true)
		l.tables = []disks.Config{table("d0")}
		l.Start(0)
		l.holds("old", "old")
		l.holds("fast1", "fast1")
		if d, _ := l.set().Get("d0"); !d.Draining {
			t.Error("the restart has ended the drain")
		}
	})
}

func TestNewMemberGetsADiskWithTheVolumesTags(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		l.tables = []disks.Config{table("d0"), table("d1", "ssd")}
		l.Start(0, 1, 2)
		o := volume.Options{Name: "v", Size: 1 << 20, Servers: []record.ServerID{l.Addrs[1].ID, l.Addrs[2].ID}, Placement: roster.Placement{Tags: "ssd"}}
		l.Must(l.Servers[1].CreateVolume(t.Context(), o, false))
		l.Must(nil, l.Servers[1].Lifecycle().Invite(t.Context(), l.Servers[1].Volume("v"), l.Addrs[0].ID, roster.Copy, true))
		if got := l.diskOf("v"); got != "d1" {
			t.Errorf("the copy is on %s", got)
		}
	})
}

func TestFullDiskStrandsOnlyItsOwnCopies(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		hit, other := l.two(time.Hour)
		l.drives[hit].Fill(0)
		l.await("the disk is reported as full", func() bool {
			full := l.Servers[0].Host().FullDisks()
			return len(full) == 1 && full[0].Path == pathOf(hit)
		})
		l.write(0, "other", "still")
		l.holds("other", "still")
		if got := l.create("new", roster.Placement{}); got != other {
			t.Errorf("a new copy went onto %s", got)
		}
		l.state(hit, disks.OK)
	})
}

func TestCloneAndRestoredVolumeStayOnTheDisks(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		hit, _ := l.two(0)
		op := l.Operator(0)
		l.Must(op.Snapshot(t.Context(), "hit", client.SnapshotRequest{Name: "b"}))
		l.Must(op.Clone(t.Context(), "hit", client.CloneRequest{At: "b", To: "clone"}, nil))
		l.holds("clone", "hit")
		l.Must(op.Remove(t.Context(), "hit", client.RemoveRequest{}))
		l.Must(op.Restore(t.Context(), "hit", client.RestoreRequest{}))
		l.holds("hit", "hit")
		if l.diskOf("hit") != hit || l.diskOf("clone") == disks.Data {
			t.Errorf("the restored copy is on %s, the clone on %s", l.diskOf("hit"), l.diskOf("clone"))
		}
		l.await("the partial volume's image is deleted", func() bool { return len(l.drives["d0"].Images())+len(l.drives["d1"].Images()) == 3 })
	})
}

// The server panicked when it closed the image of a clone that it had made itself.
func TestCloneIsRebuiltLikeAnyCopy(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		l.two(20 * time.Second)
		l.Must(l.Operator(0).Snapshot(t.Context(), "hit", client.SnapshotRequest{Name: "b"}))
		l.Must(l.Operator(0).Clone(t.Context(), "hit", client.CloneRequest{At: "b", To: "clone"}, nil))
		l.holds("clone", "hit")
		disk := l.diskOf("clone")
		l.drives[disk].Fail()
		l.await("the clone is on the other disk", func() bool { return l.diskOf("clone") != disk })
		l.holds("clone", "hit")
	})
}
