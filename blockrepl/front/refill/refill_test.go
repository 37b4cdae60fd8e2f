package refill

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"golang.org/x/time/rate"
)

func TestThrottleSlowsACopyOnlyWhileClientsWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for busy, want := range map[bool]time.Duration{false: 0, true: 1300 * time.Millisecond} {
			slow := throttle{func() bool { return busy }, rate.NewLimiter(busyRate, chunkBytes)}
			began := time.Now()
			if err := slow.wait(t.Context(), busyRate+chunkBytes); err != nil {
				t.Fatal(err)
			}
			slow.rest(t.Context(), time.Now().Add(-100*time.Millisecond))
			if got := time.Since(began).Round(time.Millisecond); got != want {
				t.Errorf("busy %v: a second's bytes and a write of 100 ms took %v, want %v", busy, got, want)
			}
		}
	})
}

// Two rollbacks in one second had the same snapshot, and the second lost its target.
func TestConsecutiveRollbacksKeepEachPriorState(t *testing.T) {
	var list client.BookmarkList
	for _, want := range []string{"before-rollback-19700101-000001", "before-rollback-19700101-000001-2", "before-rollback-19700101-000001-3"} {
		name := undoName(time.Unix(1, 0), &list)
		if name != want {
			t.Errorf("got %s, want %s", name, want)
		}
		list.Bookmarks = append(list.Bookmarks, client.Bookmark{Name: name})
	}
}
