package server_test

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

// second calls f on the second call of Deadline: after a command's outcome, and before the status query for
// its report.
type second struct {
	context.Context
	n atomic.Int64
	f func()
}

func (s *second) Deadline() (time.Time, bool) {
	if s.n.Add(1) == 2 {
		s.f()
	}
	return s.Context.Deadline()
}

// Bug: if the loop was slow after forget, the reply was an error. The operator then missed the one-time
// warning about which server must not be promoted.
func TestForgetReportsItsWarningDespiteASlowLoop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 2, nil)
		c.Start(0, 1)
		c.Connect(0, "client").Write(0, []byte("1"))
		c.AwaitHealthy(0, 1)
		c.Kill(1)
		v := c.Vol(0)
		resume := make(chan struct{})
		ctx := &second{Context: t.Context(), f: func() {
			hung := make(chan struct{})
			v.OnLoop(func() { close(hung); <-resume })
			<-hung
		}}
		got, err := servertest.Command[client.ForgetReport](ctx, v, "forget", `{"server":"b","no_majority":true}`)
		close(resume)
		st := c.Status(0)
		if err != nil || got.Warning == "" {
			t.Errorf("in sync are %v, so it was done; the result was %+v, %v", st.InSync, got, err)
		}
	})
}

// With two of three servers away, forget first names the flag it needs, then the servers it excludes.
func TestForgetWithoutAMajorityNamesItsRequirements(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 3, nil)
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		c.Kill(1)
		c.Kill(2)
		c.Await(0, "without the others", func(s VolumeStatus) bool {
			return s.State == StateSuspended && !slices.ContainsFunc(s.Peers, func(p client.PeerStatus) bool { return p.State != "down" })
		})
		_, err := servertest.Command[client.ForgetReport](t.Context(), c.Vol(0), "forget", `{"server":"b"}`)
		if err == nil || !strings.Contains(err.Error(), "1 of 3 votes answer, 2 are needed; add --no-majority") {
			t.Errorf("by a master: %v", err)
		}
		c.Kill(0)
		c.Start(0)
		c.Await(0, "a candidate", func(s VolumeStatus) bool { return s.Role == "candidate" && s.Next != "" })
		_, err = servertest.Command[client.ForgetReport](t.Context(), c.Vol(0), "forget", `{"server":"b"}`)
		if err == nil || !strings.Contains(err.Error(), "1 of 3 votes answer, 2 are needed; add --no-majority") {
			t.Errorf("by a candidate: %v", err)
		}
		got, err := servertest.Command[client.ForgetReport](t.Context(), c.Vol(0), "forget", `{"server":"b","no_majority":true}`)
		if err != nil || !strings.HasPrefix(got.Warning, "b and c must not be promoted") || got.Waits != "" {
			t.Errorf("by force: %+v, %v", got, err)
		}
	})
}

// The same holds for set: the requested options are in force.
func TestSetReportsEffectiveOptionsDespiteASlowLoop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 1, nil)
		c.Start(0)
		c.AwaitHealthy(0)
		v := c.Vol(0)
		resume := make(chan struct{})
		ctx := &second{Context: t.Context(), f: func() {
			hung := make(chan struct{})
			v.OnLoop(func() { close(hung); <-resume })
			<-hung
		}}
		got, err := servertest.Command[client.SetReport](ctx, v, "set", `{"on_degraded":"continue"}`)
		close(resume)
		if err != nil || got.OnDegraded != "continue" {
			t.Errorf("the result was %+v, %v; status says %s", got, err, c.Status(0).OnDegraded)
		}
	})
}

// Scripts type one command right after the other: the first one's change of the roster may still be under way.
func TestCommandWaitsForThePreviousChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 3, nil)
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		answers := make(chan error)
		for _, keep := range []int64{1 << 30, 2 << 30, 3 << 30} { // all before the loop takes one
			go func() {
				_, err := c.Vol(0).Command(t.Context(), func(id uint64) replica.Event { return replica.SetOptions{ID: id, Keep: keep} })
				answers <- err
			}()
		}
		for range 3 {
			if err := <-answers; err != nil {
				t.Error(err)
			}
		}
	})
}
