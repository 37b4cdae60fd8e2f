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

func (*interruptedSet) FromArchive(context.Context, string, client.FromArchiveRequest) (client.FromArchiveReport, error) {
	return client.FromArchiveReport{}, nil
}

func TestOnlyAnAttendedRestoreFinishesAfterAnInterruption(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &attended{tell: func(client.RestoreUpdate) {}}
		r := &run{spec: new(spec), creating: make(chan struct{}, 1), fillers: map[*attempt]string{}}
		for finishes, carryOut := range map[bool]func(context.Context, *attempt) error{true: d.carryOut, false: r.carryOut} {
			ctx, cancel := context.WithCancel(t.Context())
			steps := &interruptedSet{interrupt: cancel}
			at := &attempt{way: wayFill, history: new(attempts), cluster: cluster{
				reach:   func(_, _ string) Operations { return steps },
				request: &client.RestoreJobRequest{Options: map[string]string{"iops": "500"}},
				status:  new(client.ClusterStatus),
			}}
			at.Existed = true
			at.Servers = []string{"a"}
			if err := carryOut(ctx, at); (err == nil) != finishes {
				t.Errorf("attended %v: got %v after %d calls", finishes, err, steps.calls)
			}
		}
	})
}
