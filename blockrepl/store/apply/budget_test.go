package apply

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/memory"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Bug: each volume kept its newest record, whatever its size, and 256 KiB of others.
func TestRingsOfAnyNumberOfVolumesStayWithinTheBudget(t *testing.T) {
	recs := largeChain(2)
	each := cost(recs[0])
	for _, c := range []struct {
		name    string
		applied record.Seq
		most    int64 // in records
	}{{"applied", 2, 8 + 2}, {"not applied", 0, 16 + 1}} {
		b := NewBudget(8 * each)
		rings := make([]Ring, 300)
		for i := range rings {
			r := &rings[i]
			r.Budget = b
			r.Add(largeChain(2), 0)
			if !r.Has(2) {
				t.Fatalf("%s: volume %d lacks the record that its links are about to send", c.name, i)
			}
			r.noteApplied(c.applied)
			if b.Used() > c.most*each {
				t.Fatalf("%s: %d volumes hold %d records, want at most %d", c.name, i+1, b.Used()/each, c.most)
			}
		}
		for i := range rings {
			rings[i].Clear()
		}
		if b.Used() != 0 || len(b.rings) != 0 {
			t.Errorf("%s: closed volumes leave %d bytes and %d rings", c.name, b.Used(), len(b.rings))
		}
	}
}

func TestHungVolumeLosesItsRecordsBeforeAQuietOne(t *testing.T) {
	recs := largeChain(40)
	b := NewBudget(8 * cost(recs[0]))
	quiet, hung := &Ring{Budget: b}, &Ring{Budget: b}
	quiet.Add(largeChain(3), 0)
	for i := range recs {
		hung.Add(recs[i:i+1], 0)
	}
	if !quiet.Has(1) || hung.Has(20) {
		t.Errorf("the quiet volume has its oldest record: %v, the hung one has old records: %v", quiet.Has(1), hung.Has(20))
	}
}

func TestIdleVolumeGivesUpItsRecordsAndItsSlots(t *testing.T) {
	b := NewBudget(4 << 20)
	idle := &Ring{Budget: b}
	idle.Add(chain(record.Pos{}, 4000, 16), 0)
	idle.noteApplied(4000)
	before := len(idle.slots)
	for range 100 {
		busy := &Ring{Budget: b}
		busy.Add(largeChain(1), 0)
		busy.noteApplied(1)
	}
	if len(idle.slots) > before/4 {
		t.Errorf("%d records keep %d of %d slots", idle.count, len(idle.slots), before)
	}
}

func TestUncompressedPayloadCountsUntilItIsApplied(t *testing.T) {
	r := &Ring{Budget: NewBudget(32 << 20)}
	rec := record.NewWrite(0, bytes.Repeat([]byte("text "), 1<<20))
	rec.Seq = 1
	r.Add([]*record.Record{rec}, 0)
	waiting := r.Budget.Used()
	r.noteApplied(1)
	if applied := r.Budget.Used(); waiting < 5<<20 || applied > 1<<20 {
		t.Errorf("a write of 5 MiB that compresses well costs %d bytes, and %d once it is applied", waiting, applied)
	}
}

func TestLargeBatchesWaitForMemoryButNotForAHungDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := NewBudget(1 << 30)
		reserve := func(length int) (release func(), waited time.Duration) {
			a, _, _ := disks(t, newVolume(t), nil)
			a.ring.Budget = b
			a.ring.Add(pressed(t, length), 0)
			began := time.Now()
			return a.reserve(b.batches.Open(a), 1), time.Since(began)
		}
		hung, _ := reserve(record.MaxPayload)
		for _, length := range []int{4096, 1 << 20} {
			release, waited := reserve(length)
			if release(); waited > 0 {
				t.Errorf("a batch of %d bytes has waited for %v", length, waited)
			}
		}
		release, waited := reserve(record.MaxPayload)
		if waited != reservationLife {
			t.Errorf("a batch that does not fit has waited for %v, want %v", waited, reservationLife)
		}
		release()
		hung()
		if free := b.batches.Free(); free != memory.Applying {
			t.Errorf("%d bytes are free in the end, want %d", free, memory.Applying)
		}
	})
}
