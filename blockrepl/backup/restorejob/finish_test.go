package restorejob

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// interruptedSet interrupts the restore in the first Set, and refuses that call.
type interruptedSet struct {
	Operations
	interrupt func()
	calls     int
}

func (s *interruptedSet) Set(ctx context.Context, _ string, _ client.SetRequest) (client.SetReport, error) {
	s.calls++
	if s.calls > 1 {
		return client.SetReport{}, ctx.Err()
	}
	s.interrupt()
	return client.SetReport{}, refusal("no master", "")
}

func TestOnlyAnAttendedRestoreFinishesAfterAnInterruption(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for finishes, d := range map[bool]driver{true: new(attended), false: &run{creating: make(chan struct{}, 1)}} {
			ctx, cancel := context.WithCancel(t.Context())
			steps := &interruptedSet{interrupt: cancel}
			at := &attempt{way: wayKeep, history: new(attempts), cluster: cluster{
				reach:   func(_, _ string) Operations { return steps },
				request: &client.RestoreJobRequest{Options: map[string]string{"iops": "500"}},
			}}
			at.Existed = true
			if err := at.carryOut(ctx, d); (err == nil) != finishes {
				t.Errorf("%T: got %v after %d calls", d, err, steps.calls)
			}
		}
	})
}
