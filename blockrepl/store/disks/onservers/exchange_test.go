package disks_test

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks/diskstest"
)

func TestCloneOfAnotherServersDiskIsNamedAndNeverWritten(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		original := l.drives["d0"].Crashable()
		l.two(time.Hour)
		clone, rack, change := original.Synced(), diskstest.NewRack(), l.Change
		rack.Mount(pathOf("d0"), clone)
		l.Stop(1, true)
		l.Change = func(o *server.Options) {
			if change(o); o.ID.String() == "b" {
				o.Disks, o.DiskHost = []disks.Config{table("d0")}, rack.Host(o.Files)
			}
		}
		l.Start(1)
		l.await("b names the owner of the disk", func() bool {
			d, _ := l.Servers[1].Disks().Get("d0")
			return d.State == disks.Wrong && strings.Contains(d.Why, "holds disk d0 of server a")
		})
		for _, name := range []string{"hit", "other"} {
			l.healthy(name)
			l.write(1, name, "later")
			l.holds(name, "later")
		}
		l.state("d0", disks.OK)
		if n := clone.Changes(); n > 0 {
			t.Errorf("%d changes to the clone", n)
		}
	})
}

func TestJournalDiskOfTwoDisksIsReplacedWithoutARestart(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		for i := range l.tables {
			l.tables[i].Journal = pathOf("d2")
		}
		hit, other := l.two(time.Hour)
		l.drives["d2"].Fail()
		for _, name := range []string{"hit", "other"} {
			l.excluded(name)
			l.write(1, name, "later")
		}
		fresh := l.rack.Add(pathOf("d2"), driveBytes)
		for _, disk := range []string{hit, other} {
			d := l.state(disk, disks.Missing)
			file := filepath.Join(disks.StoreDir("/", d.ID), disks.StoreFile)
			if !strings.HasSuffix(d.Next.Text, pathOf(disk)+file) {
				t.Fatalf("next: %s", d.Next.Text)
			}
			l.Must(nil, l.drives[disk].Files().Remove(file))
		}
		l.holds("hit", "later")
		l.holds("other", "later")
		if l.diskOf("hit") != hit || l.diskOf("other") != other || fresh.JournalBytes() == 0 {
			t.Errorf("the copies are on %s and %s, want %s and %s; the new disk has %d bytes of journals",
				l.diskOf("hit"), l.diskOf("other"), hit, other, fresh.JournalBytes())
		}
	})
}
