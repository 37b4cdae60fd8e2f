package bubble

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
)

// A server that is far behind catches up over a link slower than the clients' writes, without stopping them.
func TestServerOnASlowLinkRejoinsUnderLoad(t *testing.T) {
	inBubble(t, seedOf(), 2, func(w *world) {
		w.memTable = 256 << 10 // each fsync in memory copies the whole log, which is about this long
		w.volume.OnDegraded = roster.Continue
		w.bootAll()
		cl := w.client(0, "db1")
		defer cl.leave(false)
		a, b := w.machines[0], w.machines[1]
		w.awaitHealthy()
		cl.moveTo(a)
		write := func(d time.Duration) (n int) {
			for end := time.Now().Add(d); time.Now().Before(end); n++ {
				cl.must(n%sectors, 1)
				time.Sleep(time.Millisecond)
			}
			return n
		}
		w.isolate(b, true)
		write(10 * time.Second)
		w.net.mu.Lock()
		w.net.narrow = map[string]int64{b.name: 450 << 10}
		w.net.mu.Unlock()
		w.isolate(b, false)
		least, began := 1000, time.Now()
		for !w.serving() {
			if time.Since(began) > 5*time.Minute {
				w.describe()
				w.fatalf("b is not in sync after %v of writes", time.Since(began))
			}
			least = min(least, write(time.Second))
		}
		t.Logf("in sync after %v; clients wrote %d times in the slowest second", time.Since(began), least)
		w.end()
	})
}
