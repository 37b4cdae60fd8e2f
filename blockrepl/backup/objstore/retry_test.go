package objstore

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// Retries honor Retry-After and eventually stop.
func TestRetriesHonorRetryAfter(t *testing.T) {
	errStore := errors.New("the store does not answer")
	synctest.Test(t, func(t *testing.T) {
		began, calls := time.Now(), 0
		p := WithRetries(nil, WorkPatience, nil).(*retrying)
		err := p.retry(t.Context(), func(ctx context.Context) error {
			if calls++; calls < 3 {
				ctx.Value(pauseKey{}).(interface{ Store(int64) }).Store(int64(time.Minute))
				return errStore
			}
			return nil
		})
		if took := time.Since(began); err != nil || calls != 3 || took != 2*time.Minute {
			t.Errorf("%d calls in %v, %v; want 3 in 2 minutes", calls, took, err)
		}
		p = WithRetries(nil, CommandPatience, nil).(*retrying)
		for _, err := range []error{unreached{errStore}, errUnmounted} { // the address may be wrong
			began = time.Now()
			if got := p.retry(t.Context(), func(context.Context) error { return err }); got != err || time.Since(began) > CallPatience {
				t.Errorf("%v: %v after %v", err, got, time.Since(began))
			}
		}
		p = WithRetries(nil, WorkPatience, nil).(*retrying)
		for err, want := range map[error]bool{errStore: true, ErrMissing: false, ErrExists: false, refusal{errStore}: false, fmt.Errorf("x: %w", syscall.ENOSPC): false} {
			began, calls = time.Now(), 0
			got := p.retry(t.Context(), func(context.Context) error {
				calls++
				return err
			})
			if took := time.Since(began); !errors.Is(got, err) || want != (calls > 10) || took > WorkPatience {
				t.Errorf("%v: %d calls in %v, then %v", err, calls, took, got)
			}
		}
	})
}
