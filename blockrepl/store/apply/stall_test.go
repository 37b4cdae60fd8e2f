package apply

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestJournalHangsOnlyWhileNoBatchEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit = 10 * time.Second
		reports := make(chan time.Duration, 8)
		w := NewStallWatch(limit, func(d time.Duration) { reports <- d })
		w.begin() // it stays under way throughout
		for range 5 {
			w.begin()
			time.Sleep(limit - time.Second)
			w.end()
		}
		if len(reports) > 0 {
			t.Fatal("a slow journal counts as hung")
		}
		for range 2 {
			began := time.Now()
			if d := <-reports; d != limit || time.Since(began) < limit || time.Since(began) > limit+time.Second {
				t.Errorf("a hang of %v is reported after %v", d, time.Since(began))
			}
			w.begin()
			time.Sleep(5 * limit)
			w.end()
			if d := <-reports; d != 0 {
				t.Errorf("the answer is reported as %v", d)
			}
		}
		w.end()
		time.Sleep(2 * limit)
		if len(reports) > 0 {
			t.Error("an idle journal counts as hung")
		}
	})
}
