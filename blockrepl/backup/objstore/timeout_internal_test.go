package objstore

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestCallsBeyondTheBoundWaitForTheirTurn(t *testing.T) {
	path := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		var all sync.WaitGroup
		for range 3 * stuckMax {
			all.Go(func() {
				if _, err := run(t.Context(), path, func(keepalive) (int, error) { time.Sleep(time.Second); return 0, nil }); err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
		if time.Since(began) != 3*time.Second {
			t.Errorf("the calls took %v, want 3s", time.Since(began))
		}
	})
}
