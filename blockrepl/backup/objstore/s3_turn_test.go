package objstore

import (
	"context"
	"io"
	"net/http"
	"testing"
	"testing/synctest"
	"time"
)

func TestHeldUploadTravelsBeforeItsTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var received int64
		s := BucketAt(t, func(_ http.ResponseWriter, r *http.Request) { received, _ = io.Copy(io.Discard, r.Body) })
		began := time.Now()
		_ = s.PutInTurn(t.Context(), "x", make([]byte, 1<<20), func(ctx context.Context) error {
			<-ctx.Done()
			return context.Cause(ctx)
		})
		if received < 1<<20-heldBytes || received >= 1<<20 || time.Since(began) != heldMax {
			t.Errorf("the store has received %d bytes in %v", received, time.Since(began))
		}
	})
}
