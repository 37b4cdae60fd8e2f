package admin

import (
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestContentionIsProfiledOnlyWhileARequestWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began, w := time.Now(), httptest.NewRecorder()
		rates := map[time.Duration]int{}
		contention("mutex", func(rate int) { rates[time.Since(began)] = rate })(w, httptest.NewRequest("GET", "/?seconds=3&debug=1", nil))
		if off, ok := rates[3*time.Second]; rates[0] != 1 || !ok || off != 0 {
			t.Errorf("got the rates %v, want 1 for three seconds", rates)
		}
		if !strings.Contains(w.Body.String(), "cycles/second=") {
			t.Errorf("got %q, want a profile", w.Body)
		}
	})
}
