package server_test

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// slotBytes is the size of one request in the tests below.
const slotBytes = 64 << 10

// Uploading an empty disk image was a record, and an fsync everywhere, for each 32 MiB of it.
func TestZeroingZeroesNeedsNoRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 3, servertest.Patient)
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		for i := range c.Servers {
			cl := c.ConnectAs(i, volume.ClientInfo{Identity: "db1", Takeover: true})
			cl.Write(0, []byte("x"))
			before := c.Await(i, "all is applied", func(s VolumeStatus) bool { return s.Applied == c.Status(0).Last })
			for off := int64(slotBytes); off < servertest.VolumeSize; off += slotBytes {
				if err := cl.Change(volume.OpHole, off, nil, slotBytes); err != nil {
					t.Fatal(err)
				}
			}
			// A heartbeat may come late, so that the master has no lease for a moment.
			if more := c.Status(i).Last - before.Last; more > servertest.VolumeSize/slotBytes/4 {
				t.Errorf("server %d: %d records for %d times zeroes over a hole", i, more, servertest.VolumeSize/slotBytes)
			}
			// A range that is no hole is zeroed; a trim frees space, and is done everywhere.
			last := c.Status(i).Last
			for _, kind := range []volume.OpKind{volume.OpHole, volume.OpTrim, volume.OpZero} {
				if err := cl.Change(kind, 0, nil, slotBytes); err != nil {
					t.Fatal(err)
				}
				if now := c.Status(i).Last; now != last+1 {
					t.Errorf("server %d: kind %d over what was written or is to be freed: numbers %d to %d, want one record", i, kind, last, now)
				}
				last++
			}
			cl.WantRead(0, make([]byte, slotBytes))
			cl.Close()
		}
	})
}

// slotOp is a write of value to a slot, 0 for zeroes, or a read that saw it.
type slotOp struct {
	read  bool
	value uint64
}

var slotModel = porcupine.Model{
	Init: func() any { return uint64(0) },
	Step: func(state, input, _ any) (bool, any) {
		if op := input.(slotOp); !op.read {
			return true, op.value
		} else {
			return op.value == state.(uint64), state
		}
	},
}

// Clients of all servers zero, write and read the same places at once: zeroes that get no
// record must have their place in the order like those that get one.
func TestNoOpZeroesAreOrderedWithWrites(t *testing.T) {
	const slots, workers, rounds = 6, 3, 400
	c := newCluster(t, 3, servertest.Patient)
	c.Volume.Shared = true
	c.Start(0, 1, 2)
	c.AwaitHealthy(0, 1, 2)
	rng := servertest.Seeded(t)
	began := time.Now()
	var mu sync.Mutex
	histories := make([][]porcupine.Operation, slots)
	var changes uint64
	var wg sync.WaitGroup
	for w := range workers {
		cl := c.Connect(w%3, fmt.Sprint("w", w))
		cl.Write(slots*slotBytes, []byte("attached"))
		rng := rand.New(rand.NewPCG(rng.Uint64(), 0))
		wg.Go(func() {
			for round := range rounds {
				slot := rng.IntN(slots)
				op := slotOp{read: rng.IntN(4) == 0}
				call := time.Since(began)
				err := func() error {
					off := int64(slot) * slotBytes
					if op.read {
						p := make([]byte, 8)
						err := cl.ReadAt(t.Context(), p, off)
						op.value = binary.LittleEndian.Uint64(p)
						return err
					}
					if rng.IntN(10) > 0 {
						return cl.Change(volume.OpHole, off, nil, slotBytes)
					}
					op.value = uint64(w*rounds + round + 1)
					return cl.Change(volume.OpWrite, off, binary.LittleEndian.AppendUint64(nil, op.value), 0)
				}()
				back := time.Since(began)
				if err != nil {
					t.Errorf("worker %d: %v", w, err)
					return
				}
				mu.Lock()
				if !op.read {
					changes++
				}
				histories[slot] = append(histories[slot], porcupine.Operation{ClientId: w, Input: op, Call: int64(call), Return: int64(back)})
				mu.Unlock()
			}
		})
	}
	wg.Wait()
	for slot, history := range histories {
		if got := porcupine.CheckOperationsTimeout(slotModel, history, servertest.Timeout); got != porcupine.Ok {
			t.Errorf("slot %d: %d operations are %v", slot, len(history), got)
		}
	}
	if last := uint64(c.Status(0).Last); last >= changes {
		t.Errorf("%d changes got %d numbers: none was done without", changes, last)
	} else {
		t.Logf("%d changes got %d numbers", changes, last)
	}
	c.EqualImages(0, 1, 2)
}
