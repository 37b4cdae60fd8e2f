package volume

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/memory"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
)

func TestFullInboxOfAHungLoopDropsRecordsOnly(t *testing.T) {
	in := newInbox(memory.NewMeter(memory.Received))
	receive := func(m wire.Message, n int) { in.receive(replica.Received{Msg: m}, n) }
	receive(&wire.Append{}, memory.Received+1)
	receive(&wire.Heartbeat{}, 0)
	receive(&wire.Append{}, 1)
	receive(&wire.Forward{}, 1)
	round := in.take()
	if got := len(round.events); got != 3 {
		t.Errorf("the loop finds %d messages, want all but the second Append", got)
	}
	in.done(round)
	receive(&wire.Append{}, 1)
	if got := len(in.take().events); got != 1 {
		t.Errorf("the loop finds %d messages after it woke, want 1", got)
	}
}

// Bug: each hung volume queued 64 MiB.
func TestInboxesOfHungVolumesShareOneBoundAndHoldNoOtherVolume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const volumes, frame = 40, 1 << 20
		received := memory.NewMeter(memory.Received)
		var hung []*inbox
		var queued int64
		for range volumes {
			in := newInbox(received)
			for range 100 {
				in.receive(replica.Received{Msg: &wire.Append{}}, frame)
			}
			queued += in.now.recv
			hung = append(hung, in)
		}
		if most := int64(memory.Received + volumes*frame); queued > most {
			t.Errorf("%d MiB are queued, want at most %d", queued>>20, most>>20)
		}

		well := newInbox(received)
		began := time.Now()
		go func() {
			for range 100 {
				well.receive(replica.Received{Msg: &wire.Append{}}, frame)
			}
		}()
		for got := 0; got < 100; {
			<-well.wake
			round := well.take()
			got += len(round.events)
			well.done(round)
		}
		if waited := time.Since(began); waited > 0 {
			t.Errorf("a working volume has waited for %v", waited)
		}

		for _, in := range hung {
			round := in.take()
			in.close()
			in.done(round)
		}
		if received.TooMuch(memory.Received) || !received.TooMuch(memory.Received+1) {
			t.Error("closed volumes have not returned exactly what they held")
		}
	})
}
