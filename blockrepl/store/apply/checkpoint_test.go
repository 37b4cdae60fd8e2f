package apply

import (
	"bytes"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/blockrepl/store/sums/sumstest"
	"github.com/blockrepl/blockrepl/journal/record"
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

// stalledRedo returns an applier that has redone only the first of recs, on a block that has the checksum of content.
// Its checkpointer runs.
func stalledRedo(t *testing.T, recs []*record.Record, content []byte) (*volume, *Applier) {
	v := newVolume(t)
	a, c, img := disks(t, v, recs)
	table := sumstest.Table()
	table.Set(sums.Update{Lo: 0, Hi: 1, Fill: sums.Of(0, content)})
	img.UseSums(table)
	img.BeginRedo()
	a.redoTo.Store(uint64(len(recs)))
	a.To(1)
	if _, _, failed := a.step(1, 1); failed != nil {
		t.Fatal(failed.err)
	}
	a.applied.Store(1)
	go c.Run()
	t.Cleanup(c.Close)
	c.Ask(1)
	return v, a
}

// wantVerdict gives the checkpointer time, and then checks the checkpoint and whether the first block has a checksum.
func wantVerdict(t *testing.T, v *volume, a *Applier, checkpoint record.Seq, kept bool) {
	t.Helper()
	synctest.Sleep(2 * checkpointEvery)
	if v.synced != checkpoint || a.img.HasSum(0) != kept {
		t.Errorf("got checkpoint %d, checksum kept: %v; want %d, %v", v.synced, a.img.HasSum(0), checkpoint, kept)
	}
}

// Bug: the checkpoint waited for the end of the redo, which on a full disk waited for the checkpoint.
func TestRedoThatStandsStillGetsItsCheckpoint(t *testing.T) {
	for _, intact := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			content := bytes.Repeat([]byte{2}, 1024)
			if !intact {
				content = append(content, "what the disk has lost"...)
			}
			v, a := stalledRedo(t, pressed(t, 512, 1024), content)
			a.To(2)
			wantVerdict(t, v, a, 1, intact)
		})
	}
}

// Bug: a record that restored a damaged block's old content proved the old checksum right, and was then cut.
func TestUncommittedRecordResolvesNoDoubt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v, a := stalledRedo(t, pressed(t, 512, 1024), bytes.Repeat([]byte{2}, 1024))
		wantVerdict(t, v, a, 0, true)
		a.To(2)
		wantVerdict(t, v, a, 1, true)
	})
}

func TestDamagedRecordWithholdsNoCheckpoint(t *testing.T) {
	for _, damaged := range []int{2, 3} { // record 2 makes the block match
		synctest.Test(t, func(t *testing.T) {
			recs := pressed(t, 512, 1024, 512)
			recs[damaged-1].Codec = record.CodecZstd // so that its payload does not decode
			v, a := stalledRedo(t, recs, bytes.Repeat([]byte{2}, 1024))
			a.To(3)
			wantVerdict(t, v, a, 1, damaged > 2)
		})
	}
}

// scatterWrites leaves several steps of writeback to do.
func scatterWrites(t *testing.T, img *image.Image) {
	for i := range int64(256) {
		if err := img.Apply([]image.Change{{Kind: record.KindWrite, Off: i << 16, Len: 512, Data: make([]byte, 512)}}); err != nil {
			t.Fatal(err)
		}
	}
	if more, err := img.WriteBackSome(); !more && err == nil {
		t.Skip("needs a temporary directory on a disk")
	}
}

func TestWriteBackYieldsToACheckpointThatCannotWait(t *testing.T) {
	for name, event := range map[string]func(*Checkpointer){
		"nothing":     func(*Checkpointer) {},
		"a request":   func(c *Checkpointer) { c.Ask(1) },
		"many writes": func(c *Checkpointer) { c.Dirtied(writeBackLagBytes) },
		"a stop":      (*Checkpointer).Close,
	} {
		_, c, img := disks(t, newVolume(t), pressed(t, 512))
		scatterWrites(t, img)
		event(c)
		if err := c.writeBack(); err != nil {
			t.Fatalf("after %s: %v", name, err)
		}
		if left, err := img.WriteBackSome(); err != nil || left != (name != "nothing") {
			t.Errorf("after %s: writes are left: %v, %v", name, left, err)
		}
	}
}

// slowDisk is an image.Guard that delays each call.
type slowDisk struct{ delay time.Duration }

func (d *slowDisk) Run(f func()) error {
	time.Sleep(d.delay)
	return d.Finish(f)
}
func (d *slowDisk) Try(f func()) error  { return d.Run(f) }
func (*slowDisk) Finish(f func()) error { f(); return nil }
func (*slowDisk) Synced()               {}
func (*slowDisk) Err() error            { return nil }

// Bug: on a slow disk the writeback took all its steps, and the metric of fsyncs left them out.
func TestSlowWriteBackIsMeasuredAndEndsInTime(t *testing.T) {
	for delay, steps := range map[time.Duration]time.Duration{writeBackTimeMax / 2: 2, time.Hour: 1} {
		synctest.Test(t, func(t *testing.T) {
			_, c, img := disks(t, newVolume(t), nil)
			disk := new(slowDisk)
			img.UseGuard(disk)
			scatterWrites(t, img)
			disk.delay = delay
			var took []time.Duration
			c.took = func(d time.Duration) { took = append(took, d) }
			inLastStep := steps*delay - time.Millisecond
			time.AfterFunc(inLastStep, func() {
				if got := c.Waits(); got != inLastStep {
					t.Errorf("the checkpoint has waited for %v, want %v", got, inLastStep)
				}
			})
			began := time.Now()
			if err := errors.Join(c.take(false), c.take(true)); err != nil {
				t.Fatal(err)
			}
			if all := time.Since(began); took[0]+took[1] != all || took[0]-took[1] != steps*delay {
				t.Errorf("checkpoints with and without writeback report %v of %v, want a difference of %v", took, all, steps*delay)
			}
		})
	}
}
