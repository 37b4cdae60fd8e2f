package apply

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums/sumstest"
)

// Bug: after a second restart the block kept its old checksum, so an outdated image could undo the write.
func TestNoCheckpointPassesARedoneWriteToADamagedBlock(t *testing.T) {
	v := newVolume(t)
	a, c, img := disks(t, v, pressed(t, 512))
	table := sumstest.Table()
	table.Set(sums.Update{Lo: 0, Hi: 1, Fill: sums.Of(0, []byte("what the disk has lost"))})
	img.UseSums(table)
	img.BeginRedo()
	if _, _, failed := a.step(1, 1); failed != nil {
		t.Fatal(failed.err)
	}
	a.applied.Store(1)
	if err := c.Sync(); err != nil || v.synced != 0 || c.dirty.Load() == 0 {
		t.Fatalf("during the redo: got checkpoint %d, %d dirty bytes, %v; want the checkpoint postponed", v.synced, c.dirty.Load(), err)
	}
	img.EndRedo()
	if err := c.Sync(); err != nil || v.synced != 1 {
		t.Errorf("after the redo: got checkpoint %d, %v; want 1", v.synced, err)
	}
}

// Bug: the checkpoint waited for the end of the redo, which on a full disk waited for the checkpoint.
func TestRedoThatStandsStillGetsItsCheckpoint(t *testing.T) {
	for _, intact := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			v := newVolume(t)
			a, c, img := disks(t, v, pressed(t, 512, 1024))
			content := bytes.Repeat([]byte{2}, 1024)
			if !intact {
				content = append(content, "what the disk has lost"...)
			}
			table := sumstest.Table()
			table.Set(sums.Update{Lo: 0, Hi: 1, Fill: sums.Of(0, content)})
			img.UseSums(table)
			img.BeginRedo()
			a.redoTo.Store(2)
			if _, _, failed := a.step(1, 1); failed != nil {
				t.Fatal(failed.err)
			}
			a.applied.Store(1)
			go c.Run()
			defer c.Close()
			c.Ask(1)
			time.Sleep(2 * checkpointEvery)
			synctest.Wait()
			if v.synced != 1 || img.HasSum(0) != intact {
				t.Errorf("got checkpoint %d, checksum kept: %v; want 1, %v", v.synced, img.HasSum(0), intact)
			}
		})
	}
}
