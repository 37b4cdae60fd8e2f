package peer

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer/peertest"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Both volumes share the link, and each receives only its own messages.
func TestLinkCarriesVolumeMessages(t *testing.T) {
	inBubble(t, func(t *testing.T, n *peertest.Net) {
		a, b, l := pair(t, n)
		for _, v := range b.volumes {
			if events, _ := v.received(); len(events) != 1 || events[0] != (replica.LinkUp{Peer: mustID("a"), Session: b.To(mustID("a")).Session(), Incarnation: record.Incarnation{'a'}}) {
				t.Errorf("b's volume heard %+v, want one LinkUp from a", events)
			}
		}
		a.Send(mustID("b"), l.Session(), a.volumes[0].Tag(), &wire.Query{})
		a.Send(mustID("b"), l.Session()+1, a.volumes[0].Tag(), &wire.Query{}) // of a link that has ended
		if _, got := b.volumes[0].received(); len(got) != 1 {
			t.Errorf("vol0 heard %d messages, want 1", len(got))
		}
		if _, got := b.volumes[1].received(); len(got) != 0 {
			t.Errorf("vol1 heard %+v, which was for vol0", got)
		}
		l.Close("enough")
		if got := a.volumes[1].down(); got != "enough" {
			t.Errorf("a's volume heard that the link ended for %q", got)
		}
		if got := b.volumes[1].down(); got != "the peer closed the link" && got != "the link broke" {
			t.Errorf("b's volume heard that the link ended for %q", got)
		}
		if a.await("b") == l {
			t.Error("the closed link is still the present one")
		}
	})
}

// Records go out in order, in frames, and each once, whatever number the stream's end has when they do.
func TestLinkStreamsRecords(t *testing.T) {
	const count = 3*FrameRecords + 5
	var chain []*record.Record
	epoch, last := record.Epoch{Counter: 1, Server: mustID("a")}, record.Pos{}
	for range count {
		rec := record.NewWrite(0, append(record.Alloc(8)[:0], "content."...))
		rec.Volume, rec.Origin = record.VolumeID{1}, mustID("a")
		rec.Seal(epoch, last, 1)
		last = rec.Pos()
		chain = append(chain, rec)
	}
	inBubble(t, func(t *testing.T, n *peertest.Net) {
		a, b, l := pair(t, n)
		held := record.Seq(count) // the last available record
		a.volumes[0].frame = func(dst []*record.Record, e record.Epoch, from, to record.Seq) (*wire.Append, error) {
			if e != epoch {
				return nil, ErrEpoch
			}
			if from > held {
				return nil, nil
			}
			return &wire.Append{Epoch: e, Records: append(dst, chain[from-1:min(to, held, from-1+FrameRecords)]...)}, nil
		}
		stream := func(e record.Epoch, from, end record.Seq) {
			a.Stream(a.volumes[0], &replica.Stream{To: mustID("b"), Session: l.Session(), Epoch: e, From: from, End: end})
		}
		next := record.Seq(1)
		want := func(upto record.Seq, what string) {
			t.Helper()
			_, messages := b.volumes[0].received()
			for _, m := range messages {
				for _, rec := range m.(*wire.Append).Records {
					if rec.Seq != next {
						t.Fatalf("%s: record %d came, want %d", what, rec.Seq, next)
					}
					next++
				}
			}
			if next != upto+1 {
				t.Fatalf("%s: records came up to %d, want %d", what, next-1, upto)
			}
		}
		stream(epoch, 1, 10)
		stream(epoch, 0, 2000)
		want(2000, "moved end")
		held = 2500
		stream(epoch, 0, count)
		want(2500, "the rest cannot be had yet")
		held = count
		a.Restream(a.volumes[0])
		want(count, "now it can")
		next = 7
		stream(epoch, 7, 9)
		want(9, "sent again")
		stream(record.Epoch{Counter: 2}, 0, 20)
		want(9, "another epoch is followed")
		stream(epoch, 0, 20)
		want(9, "the epoch has ended, and its stream with it")
	})
}

// The side that detects a broken link reports the reason.
func TestGarbageClosesTheLinkWithTheReason(t *testing.T) {
	var w wire.Writer
	if err := w.Add(wire.Tag("vol0"), &wire.Query{}); err != nil {
		t.Fatal(err)
	}
	huge := w.AppendTo(nil)[:wire.HeaderSize] // a whole header with a length that no frame has
	binary.LittleEndian.PutUint32(huge[16:], 1<<31)
	binary.LittleEndian.PutUint32(huge[28:], crc32.Checksum(huge[:28], crc32.MakeTable(crc32.Castagnoli)))
	for _, c := range []struct {
		sent []byte
		want string
	}{
		{bytes.Repeat([]byte("no frame"), 100), "corrupt"},
		{huge, "of 2147483648 bytes, at most"},
	} {
		inBubble(t, func(t *testing.T, n *peertest.Net) {
			b := newSide(t, n, "b", nil).start()
			conn, _, err := dialAs(t, n, "a", wire.OldestVersion, wire.Version)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := conn.Write(c.sent); err != nil && !errors.Is(err, net.ErrClosed) {
				t.Logf("write: %v", err) // closed before it had all
			}
			if got := b.volumes[0].down(); !strings.Contains(got, c.want) {
				t.Errorf("the link ended for %q, want %q", got, c.want)
			}
		})
	}
}

// Bug: a volume that could not work with a peer closed the link every two seconds, indefinitely, which
// disrupted all other volumes.
func TestVolumeThatKeepsClosingTheLinkBacksOff(t *testing.T) {
	inBubble(t, func(t *testing.T, n *peertest.Net) {
		a, _, _ := pair(t, n)
		ups := func(v *fakeVolume) (n int) {
			events, _ := v.received()
			for _, ev := range events {
				if _, ok := ev.(replica.LinkUp); ok {
					n++
				}
			}
			return n
		}
		for range 3 {
			l := a.await("b")
			a.Close(a.volumes[0], mustID("b"), l.Session(), "test")
			<-l.Done()
		}
		a.await("b")
		if bad, good := ups(a.volumes[0]), ups(a.volumes[1]); bad != 2 || good != 4 {
			t.Errorf("the volume that closed three links has used %d, and the other one %d; want 2 and 4", bad, good)
		}
		time.Sleep(2*holdBackMin - backoffMax)
		if n := ups(a.volumes[0]); n != 0 {
			t.Errorf("it uses the new link before %v", 2*holdBackMin)
		}
		time.Sleep(backoffMax)
		if n := ups(a.volumes[0]); n != 1 {
			t.Error("it never uses the new link")
		}
	})
}

// A replacement volume receives LinkUp for the established links, and the peers are asked to resend their
// state.
func TestReplacementVolumeLearnsOfLinks(t *testing.T) {
	inBubble(t, func(t *testing.T, n *peertest.Net) {
		a, b, _ := pair(t, n)
		b.volumes[0].received()
		again := &fakeVolume{tag: a.volumes[0].tag}
		a.Exchange(func() Volume {
			a.volumes[0] = again // the link is idle
			return again
		})
		if events, _ := again.received(); len(events) != 1 || events[0].(replica.LinkUp).Peer != mustID("b") {
			t.Errorf("it heard %+v, want one LinkUp", events)
		}
		if _, got := b.volumes[0].received(); len(got) != 1 {
			t.Errorf("b heard %+v, want one Query", got)
		}
	})
}

func TestStoppingServerAnnouncesItsDeparture(t *testing.T) {
	for _, graceful := range []bool{true, false} {
		inBubble(t, func(t *testing.T, n *peertest.Net) {
			a, b := newSide(t, n, "a", nil).start(), newSide(t, n, "b", nil).start()
			a.await("b")
			a.Stop(graceful)
			synctest.Wait()
			for _, v := range b.volumes {
				if _, got := v.received(); len(got) == 1 != graceful {
					t.Errorf("stopped with words %t, b heard %+v", graceful, got)
				}
			}
		})
	}
}

func TestLinkIsShakyWhileItsServerKeepsRestarting(t *testing.T) {
	inBubble(t, func(t *testing.T, n *peertest.Net) {
		const limit = steadyTimeouts * time.Second
		a, _, _ := pair(t, n)
		relink := func() *Link {
			old := a.await("b")
			old.Close("a restart")
			<-old.Done()
			return a.await("b")
		}
		if a.await("b").IsShaky() {
			t.Error("the first link is shaky")
		}
		l := relink()
		if !l.IsShaky() {
			t.Error("a new link after a short one is not shaky")
		}
		time.Sleep(limit)
		if l.IsShaky() || relink().IsShaky() {
			t.Error("a link that has lasted, or the next one, is shaky")
		}
	})
}
