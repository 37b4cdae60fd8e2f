package peer

import (
	"net"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer/peertest"
	"github.com/blockrepl/blockrepl/journal/record"
)

const beatEvery = 125 * time.Millisecond

// byDefault gives a side the times of a server without peer_timeout.
func byDefault(c *Config) { c.Timeout, c.Silence = 2*time.Second, silentBeats*beatEvery }

// silences returns the lengths that the volume was told of since the last call.
func (v *fakeVolume) silences() (list []time.Duration) {
	events, _ := v.received()
	for _, ev := range events {
		if s, ok := ev.(replica.Silent); ok {
			list = append(list, s.For)
		}
	}
	return list
}

// beat sends heartbeats for a while, and returns right after the last.
func beat(t *testing.T, conn net.Conn, d time.Duration) {
	t.Helper()
	w := wire.Writer{}
	if err := w.Add(0, &wire.Beat{Every: int64(beatEvery)}); err != nil {
		t.Fatal(err)
	}
	for ; d >= 0; d -= beatEvery {
		if _, err := conn.Write(w.AppendTo(nil)); err != nil {
			t.Fatal(err)
		}
		if d >= beatEvery {
			time.Sleep(beatEvery)
		}
	}
}

func TestSilentHostIsReportedAndAFalseAlarmIsNotRepeated(t *testing.T) {
	inBubble(t, func(t *testing.T, n *peertest.Net) {
		b := newSide(t, n, "b", byDefault).start()
		conn, _, err := dialAs(t, n, "a", wire.OldestVersion, wire.Version)
		if err != nil {
			t.Fatal(err)
		}
		v, falls := b.volumes[0], b.Silent(mustID("a"))
		time.Sleep(beatEvery / 2) // or each heartbeat would race with the monitor's tick of the same instant
		beat(t, conn, time.Second)
		time.Sleep(3 * beatEvery)
		if got := v.silences(); got != nil || clock.IsClosed(falls) {
			t.Fatalf("after three missed heartbeats: %v", got)
		}
		time.Sleep(2 * beatEvery)
		if got := v.silences(); len(got) != 1 || got[0] != 4*beatEvery || !clock.IsClosed(falls) {
			t.Fatalf("after five missed heartbeats: %v", got)
		}
		beat(t, conn, time.Second)
		if got := v.silences(); len(got) != 1 || got[0] != 0 || clock.IsClosed(b.Silent(mustID("a"))) {
			t.Fatalf("after it was heard again: %v", got)
		}
		time.Sleep(7 * beatEvery)
		if got := v.silences(); got != nil {
			t.Errorf("a slightly longer gap raised another alarm: %v", got)
		}
		time.Sleep(time.Second)
		if got := v.silences(); len(got) != 1 {
			t.Errorf("a much longer one raised %v", got)
		}
	})
}

// One side's writer waits for its journal, or the other's reader for a volume.
func TestSlowDiskIsNoSilence(t *testing.T) {
	const hang = 3 * time.Second
	for name, hold := range map[string]func(a, b *side, l *Link){
		"writer": func(a, _ *side, l *Link) {
			a.volumes[0].frame = func([]*record.Record, record.Epoch, record.Seq, record.Seq) (*wire.Append, error) {
				time.Sleep(hang)
				return nil, nil
			}
			a.Stream(a.volumes[0], &replica.Stream{To: l.Peer(), Session: l.Session(), From: 1, End: 1})
		},
		"reader": func(a, b *side, l *Link) {
			b.volumes[0].slow.Store(int64(hang))
			l.Send(a.volumes[0].tag, &wire.Query{})
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, n *peertest.Net) {
				a := newSide(t, n, "a", byDefault).start()
				b := newSide(t, n, "b", func(c *Config) { byDefault(c); c.Net = deafNet{n} }).start()
				l := a.await("b")
				time.Sleep(time.Second)
				hold(a, b, l)
				time.Sleep(2 * hang)
				if got := append(a.volumes[1].silences(), b.volumes[1].silences()...); got != nil || a.To(l.Peer()) != l {
					t.Errorf("the sides reported %v", got)
				}
			})
		})
	}
}

// A large cluster has many links that no volume uses.
func TestOnlyAUsedLinkBeatsOften(t *testing.T) {
	inBubble(t, func(t *testing.T, n *peertest.Net) {
		a, b := newSide(t, n, "a", byDefault), newSide(t, n, "b", func(c *Config) { byDefault(c); c.Net = deafNet{n} })
		for _, v := range append(a.volumes, b.volumes...) {
			v.aloof.Store(true)
		}
		a.start()
		l := b.start().await("a")
		every := func() time.Duration {
			time.Sleep(10 * time.Second)
			return time.Duration(l.heartbeatMonitor.every.Load())
		}
		if got := every(); got != 2*time.Second {
			t.Errorf("unused, it beats every %v", got)
		}
		a.volumes[0].aloof.Store(false)
		a.Reconsider(a.volumes[0])
		if got := every(); got != beatEvery {
			t.Errorf("used, it beats every %v", got)
		}
		a.Forget(a.volumes[0])
		if got := every(); got != 2*time.Second {
			t.Errorf("unused again, it beats every %v", got)
		}
		events, messages := b.volumes[0].received()
		if len(messages) != 1 || *messages[0].(*wire.Quiesce) != (wire.Quiesce{}) || len(events) != 1 {
			t.Errorf("the peer's volume got %v and %v, want LinkUp and the end of its rest", events, messages)
		}
	})
}
