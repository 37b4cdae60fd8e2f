package disks

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestHungPathCostsOneWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l Lookups
		repaired, began := make(chan struct{}), time.Now()
		hangs := func() (bool, error) { <-repaired; return true, nil }
		for range 3 {
			if _, err := Look(&l, "/hung", Briefly, hangs); err == nil || time.Since(began) != Briefly {
				t.Errorf("got %v after %v, want an error after %v", err, time.Since(began), Briefly)
			}
		}
		_, err := Look(&l, "/other", Briefly, func() (bool, error) { return true, nil })
		must(t, err)
		time.AfterFunc(Patiently/2, func() { close(repaired) })
		for _, patience := range []time.Duration{Patiently, Briefly} {
			if got, err := Look(&l, "/hung", patience, hangs); !got || err != nil {
				t.Errorf("within %v: got %v, %v, want the answer", patience, got, err)
			}
			synctest.Wait()
		}
	})
}
