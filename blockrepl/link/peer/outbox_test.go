package peer

import (
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Bug: each batch of client writes released a peer that was waiting for the catch-up limit, and the resulting
// debt stalled it once the clients were idle.
func TestClientWritesDoNotBypassTheCatchUpLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := &fakeVolume{}
		var o outbox
		o.init(func(why string) { t.Errorf("link closed: %s", why) })
		take := func() (*cursor, position) { // as the writer does
			var w work
			o.take(&w, false)
			c, _ := w.source.(*cursor)
			return c, w.at
		}
		o.stream(v, &replica.Stream{From: 1, End: 100})
		c, at := take()
		o.later(c, at, time.Second)
		for end := record.Seq(101); end < 110; end++ {
			o.stream(v, &replica.Stream{End: end})
			if c, _ := take(); c != nil {
				t.Fatalf("record %d let it continue", end)
			}
		}
		synctest.Sleep(time.Second)
		if c, at = take(); c == nil {
			t.Fatal("it does not continue after its wait")
		}

		o.advance(c, at, 20)
		o.frameEnded(c)
		c, at = take()
		o.later(c, at, time.Second)
		o.stream(v, &replica.Stream{From: 50, End: 110})
		if c, _ = take(); c == nil {
			t.Fatal("it still waits after it was moved")
		}
		o.later(c, position{next: 20}, time.Second) // the writer looked before it was moved
		if c, _ = take(); c == nil {
			t.Fatal("moved while the writer looked at it, it waits")
		}
		synctest.Sleep(time.Second)
		o.mu.Lock()
		defer o.mu.Unlock()
		if len(o.ready) > 0 {
			t.Error("the wait before the move counts after it")
		}
	})
}

// A link with TLS kept the scratch of the largest record that it ever sent.
func TestLinkReleasesALargeScratchBuffer(t *testing.T) {
	ours, theirs := net.Pipe()
	defer ours.Close()
	go io.Copy(io.Discard, theirs)
	l := &Link{links: new(Links), server: new(server), conn: ours}
	var flat []byte
	for _, size := range []int{4096, record.MaxPayload, 4096} {
		var w wire.Writer
		if err := w.Add(1, &wire.ExtentData{Chunks: []wire.Chunk{{Length: int64(size), Data: make([]byte, size)}}}); err != nil {
			t.Fatal(err)
		}
		var err error
		if flat, err = l.write(&w, flat); err != nil {
			t.Fatal(err)
		}
		if cap(flat) > flatMax {
			t.Errorf("after %d bytes the link keeps %d", size, cap(flat))
		}
	}
}
