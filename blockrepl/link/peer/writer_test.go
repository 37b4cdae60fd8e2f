package peer

import (
	"crypto/rand"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer/peertest"
	"github.com/blockrepl/blockrepl/journal/record"
)

// onSlowLink calls f with two sides, and the link on which a sends 1 MiB a second.
func onSlowLink(t *testing.T, change func(*Config), f func(t *testing.T, a, b *side, l *Link)) {
	synctest.Test(t, func(t *testing.T) {
		n := new(peertest.Shaped)
		n.Host("a").SetRate(1 << 20)
		a := newSide(t, n.Host("a"), "a", change).start()
		b := newSide(t, deafNet{n.Host("b")}, "b", nil).start()
		f(t, a, b, a.await("b"))
	})
}

func forwardOf(bytes int) *wire.Forward {
	data := record.Alloc(bytes)
	_, _ = rand.Read(data) // it never fails
	rec := record.NewWrite(0, data)
	rec.Volume, rec.Origin, rec.Attachment, rec.Operation = record.VolumeID{1}, mustID("a"), 1, 1
	rec.SealDraft()
	return &wire.Forward{Index: 1, Records: []*record.Record{rec}}
}

func answerOf(bytes int) *wire.ExtentData {
	return &wire.ExtentData{Chunks: []wire.Chunk{{Length: int64(bytes), Data: record.Alloc(bytes)}}}
}

// kinds returns the types of the messages that have arrived since the last call.
func (v *fakeVolume) kinds() (list []string) {
	_, messages := v.received()
	for _, m := range messages {
		list = append(list, fmt.Sprintf("%T", m))
	}
	return list
}

func TestVotesAndSmallWritesOvertakeALargeWrite(t *testing.T) {
	onSlowLink(t, nil, func(t *testing.T, a, b *side, l *Link) {
		busy, quiet := b.volumes[0], b.volumes[1]
		l.Send(busy.tag, forwardOf(8<<20))
		time.Sleep(time.Second)
		l.Send(busy.tag, &wire.StatusMessage{})
		l.Send(busy.tag, &wire.StateAck{})
		l.Send(quiet.tag, forwardOf(4096))
		time.Sleep(200 * time.Millisecond)
		if got := append(busy.kinds(), quiet.kinds()...); !slices.Equal(got, []string{"*wire.StateAck", "*wire.Forward"}) {
			t.Errorf("during the large write: %v", got)
		}
		time.Sleep(8 * time.Second)
		if got := busy.kinds(); !slices.Equal(got, []string{"*wire.Forward", "*wire.StatusMessage"}) {
			t.Errorf("the status must stay behind its volume's write: %v", got)
		}
	})
}

func TestPeerExpectsAnswersForAsLongAsTheyAreQueued(t *testing.T) {
	onSlowLink(t, nil, func(t *testing.T, a, b *side, l *Link) {
		back, first, second := b.await("a"), b.volumes[0], b.volumes[1]
		l.Send(first.tag, answerOf(4<<20))
		l.Send(second.tag, answerOf(4<<20))
		time.Sleep(500 * time.Millisecond)
		for len(second.kinds()) == 0 {
			if !back.Expects(second.tag) {
				t.Fatal("the second answer is not expected")
			}
			time.Sleep(100 * time.Millisecond)
		}
		if back.Expects(first.tag) {
			t.Error("the first answer is still expected, 4 s after it has come")
		}
	})
}

func TestOnlyCopiesWaitForTheirCap(t *testing.T) {
	capped := func(c *Config) { c.CopyDelay = func(int64) time.Duration { return 3 * time.Second } }
	onSlowLink(t, capped, func(t *testing.T, a, b *side, l *Link) {
		v := b.volumes[0]
		l.Send(v.tag, answerOf(4096))
		l.Send(v.tag, forwardOf(4096))
		time.Sleep(2 * time.Second)
		if got := v.kinds(); !slices.Equal(got, []string{"*wire.Forward"}) || !b.await("a").Expects(v.tag) {
			t.Errorf("before the delay's end: %v, or the answer is not expected", got)
		}
		time.Sleep(2 * time.Second)
		if got := v.kinds(); !slices.Equal(got, []string{"*wire.ExtentData"}) {
			t.Errorf("after it: %v", got)
		}
	})
}

func TestStoppingServerSaysSoBehindQueuedWrites(t *testing.T) {
	onSlowLink(t, nil, func(t *testing.T, a, b *side, l *Link) {
		v := b.volumes[0]
		l.Send(v.tag, forwardOf(8<<20))
		time.Sleep(time.Second)
		a.Stop(true)
		time.Sleep(time.Second)
		if got := v.kinds(); !slices.Equal(got, []string{"*wire.Leaving"}) {
			t.Errorf("got %v", got)
		}
	})
}

func TestLeavingAndPromisesWaitForNoQueuedForward(t *testing.T) {
	for _, last := range []wire.Message{&wire.Leaving{Failed: true}, &wire.Promise{OK: true, Epoch: record.Epoch{Counter: 2}}} {
		onSlowLink(t, nil, func(t *testing.T, a, b *side, l *Link) {
			v := b.volumes[0]
			for range 32 {
				l.Send(v.tag, forwardOf(256<<10))
			}
			l.Send(v.tag, &wire.StatusMessage{})
			time.Sleep(time.Second)
			l.Send(v.tag, last)
			time.Sleep(time.Second)
			got := slices.Compact(v.kinds())
			if want := []string{"*wire.Forward", "*wire.StatusMessage", fmt.Sprintf("%T", last)}; !slices.Equal(got, want) {
				t.Errorf("got %v, want %v", got, want)
			}
		})
	}
}
