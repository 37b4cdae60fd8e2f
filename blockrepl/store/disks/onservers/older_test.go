package disks_test

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
)

// Bug: the image and its checksums went back together, and writes after the checkpoint had voided the samples. So the copy
// stayed in sync without an acknowledged write.
func TestDiskThatWentBackInTimeWithoutItsLogIsNotBelieved(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		const checkpointed = 10 * time.Second
		slow, fast := l.drives["d0"].Crashable(), l.drives["d2"].Crashable()
		l.tables = []disks.Config{{Name: "d0", Path: pathOf("d0"), Journal: pathOf("d2")}}
		l.Start(0, 1, 2)
		l.create("hit", roster.Placement{HealAfter: time.Hour})
		time.Sleep(checkpointed)
		older := slow.Synced()
		l.write(1, "hit", "acknowledged")
		c := l.ConnectTo(1, "hit")
		for range datadir.SamplesMax {
			c.Write(0, block("hot"))
			time.Sleep(time.Second)
		}
		time.Sleep(checkpointed)
		c.Write(0, block("hotter"))
		c.Close()
		time.Sleep(time.Second)
		log := fast.Synced()
		l.Kill(0)
		l.rack.Mount(pathOf("d0"), older)
		l.rack.Mount(pathOf("d2"), log)
		l.Start(0)
		l.holds("hit", "acknowledged")
	})
}
