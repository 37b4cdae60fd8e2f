package attach

import (
	"testing"
	"time"
)

func TestTimeoutFollowsAQueueThatAdvancesSlowly(t *testing.T) {
	var b backlog
	now, done := time.Unix(1000, 0), int64(0)
	after := func(what string, seconds int, rate, open int64, want time.Duration) {
		t.Helper()
		for range seconds {
			now, done = now.Add(time.Second), done+rate
			b.observe(now, done, open, 3*time.Second)
		}
		if b.timeout != want {
			t.Errorf("after %s the timeout is %v, want %v", what, b.timeout, want)
		}
	}
	after("a fast server", 5, 10000, 128, 0)
	after("a hung server", 30, 0, 128, 0)
	after("its first replies", 1, 5, 128, 0)
	after("its recovery", 5, 10000, 128, 0)
	after("a low limit", 2, 10, 128, 26*time.Second)
	after("a pause", 300, 0, 0, 26*time.Second)
	after("a long time without the limit", 300, 10000, 128, 0)
}
