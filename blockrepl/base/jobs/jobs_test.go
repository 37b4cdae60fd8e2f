package jobs

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

var errDisk = errors.New("disk fails")

// lab is a started Runner in a bubble, with a record of the steps.
type lab struct {
	*Runner
	t   *testing.T
	log bytes.Buffer

	stepsMu sync.Mutex
	steps   []string
}

func inLab(t *testing.T, body func(*lab)) {
	synctest.Test(t, func(t *testing.T) {
		l := &lab{t: t}
		l.Runner = New(slog.New(slog.NewTextHandler(&l.log, nil)))
		l.Start()
		defer l.Stop()
		body(l)
	})
}

// step records its name and the second of its start, takes a while, and returns err.
func (l *lab) step(name string, takes time.Duration, err error) Step {
	return func(context.Context) error {
		l.stepsMu.Lock()
		l.steps = append(l.steps, fmt.Sprint(name, time.Since(l.began).Seconds()))
		l.stepsMu.Unlock()
		time.Sleep(takes)
		return err
	}
}

// want waits, and checks the steps since the last call.
func (l *lab) want(after time.Duration, want string) {
	l.t.Helper()
	synctest.Sleep(after)
	l.stepsMu.Lock()
	defer l.stepsMu.Unlock()
	if got := strings.Join(l.steps, " "); got != want {
		l.t.Errorf("got the steps %q, want %q", got, want)
	}
	l.steps = nil
}

func (l *lab) wantList(all bool, want ...client.Job) {
	l.t.Helper()
	synctest.Wait()
	if got := l.List(all); fmt.Sprintf("%+v", got) != fmt.Sprintf("%+v", want) {
		l.t.Errorf("got  %+v\nwant %+v", got, want)
	}
}

func TestStepsFallOnMultiplesOfTheirInterval(t *testing.T) {
	inLab(t, func(l *lab) {
		time.Sleep(3 * time.Second)
		j := l.Add(Kind{Name: "k", Every: 10 * time.Second}, l.step("", time.Second, nil))
		l.want(22*time.Second, "10 20")
		j.Wake()
		l.want(10*time.Second, "25 30")
	})
}

func TestWakeUpsDuringAStepAndItsGapCostOneStep(t *testing.T) {
	inLab(t, func(l *lab) {
		j := l.Add(Kind{Name: "k", Gap: 2 * time.Second}, l.step("", time.Second, nil))
		for range 5 {
			j.Wake()
			time.Sleep(time.Second / 2)
		}
		l.want(time.Hour, "0 3")
		l.wantList(true)
	})
}

func TestFailureBacksOffWarnsOnceAndShows(t *testing.T) {
	inLab(t, func(l *lab) {
		j := l.Add(Kind{Name: "save", Routine: true, Warn: "cannot save", Retry: backoff.Policy{Min: time.Second, Max: 4 * time.Second}}, l.step("", 0, errDisk))
		j.Wake()
		l.want(12*time.Second, "0 1 3 7 11")
		l.wantList(false, client.Job{Kind: "save", Routine: true, State: client.JobWaiting, Obstacle: "disk fails", Failures: 5, NextTrySeconds: 3})
		if j.Offer(0, nil) {
			t.Error("an offer has cut the pause short")
		}
		j.Wake()
		l.want(0, "12")
		if n := strings.Count(l.log.String(), "cannot save"); n != 1 {
			t.Errorf("got %d warnings, want 1", n)
		}
	})
}

func TestLimitSpansVolumesAndTheMostUrgentGoesFirst(t *testing.T) {
	inLab(t, func(l *lab) {
		var parts []*Runner
		for i, name := range []string{"a", "b", "c", "d", "e"} {
			part := l.Part(func() string { return name }, l.Runner.log)
			part.Start()
			defer part.Stop()
			part.Add(Kind{Name: "k", Limit: AtMost(1)}, l.step(name, time.Second, nil)).Offer([]int{0, 1, 2, 1, 9}[i], nil)
			parts = append(parts, part)
		}
		parts[4].Stop()
		if list := l.List(false); len(list) != 4 || list[1].Volume != "b" || list[1].State != client.JobQueued {
			t.Errorf("got %+v, want b queued among four", list)
		}
		l.want(time.Hour, "a0 c1 b2 d3")
	})
}

func TestQueuedJobRunsItsNewestStepOnceTheLimitGrows(t *testing.T) {
	inLab(t, func(l *lab) {
		limit := 0
		j := l.Add(Kind{Name: "k", Limit: func() int { return limit }}, nil)
		j.Offer(0, l.step("stale", 0, nil))
		j.Offer(0, l.step("new", 0, nil))
		l.want(time.Second, "")
		limit = 1
		l.Readmit()
		l.want(0, "new1")
	})
}

func TestRoutineThatHangsShowsAndDelaysNoOtherKind(t *testing.T) {
	inLab(t, func(l *lab) {
		l.Add(Kind{Name: "probe", Routine: true, Every: time.Second}, l.step("hang", time.Hour, nil))
		l.Add(Kind{Name: "other", Routine: true, Every: 5 * time.Second}, l.step("other", 0, nil))
		l.want(6*time.Second, "hang1 other5")
		l.wantList(false)
		l.want(6*time.Second, "other10")
		l.wantList(false, client.Job{Kind: "probe", Routine: true, State: client.JobRunning, RunningSeconds: 11})
	})
}

func TestCanceledStepHasNotFailedAndNothingRunsAfterStop(t *testing.T) {
	inLab(t, func(l *lab) {
		j := l.Add(Kind{Name: "k", Retry: backoff.Policy{Min: 1, Max: 1}}, func(ctx context.Context) error {
			<-ctx.Done()
			return l.step("", 0, ctx.Err())(ctx)
		})
		time.Sleep(time.Second)
		j.Wake()
		l.Stop()
		j.Wake()
		l.want(time.Hour, "1")
		if st := j.State(); st.Busy || st.Err != nil || l.Go(func(context.Context) {}) {
			t.Errorf("after Stop: %+v, or Go has started", st)
		}
	})
}

func TestIdleJobSlowsDownOnlyWithAnIdleFactor(t *testing.T) {
	inLab(t, func(l *lab) {
		var j atomic.Pointer[Job]
		j.Store(l.Add(Kind{Name: "k", Every: 2 * time.Second}, func(ctx context.Context) error {
			j.Load().MarkIdle()
			return l.step("", 0, nil)(ctx)
		}))
		l.want(5*time.Second, "2 4")
		l.SetIdleFactor(5)
		l.want(22*time.Second, "6 16 26")
		l.SetIdleFactor(1000)
		l.want(IdlePauseMax+10*time.Second, "36 66")
		l.SetIdleFactor(1)
		l.want(4*time.Second, "67 68 70")
	})
}

func TestQueueStartsOnlyWhatIsStillDue(t *testing.T) {
	inLab(t, func(l *lab) {
		due := func(key string, cause int, after time.Duration, err error) Due {
			return Due{Key: key, Volume: key, Cause: cause, After: after, Step: func(ctx context.Context, _ *Job) error { return l.step(key, 0, err)(ctx) }}
		}
		var list atomic.Value
		list.Store([]Due{due("a", 1, 0, errDisk), due("b", 1, time.Minute, nil)})
		look := l.Queue(Kind{Name: "look", Routine: true}, Kind{Name: "k", Retry: backoff.Policy{Min: time.Second, Max: time.Hour}}, func() []Due { return list.Load().([]Due) })
		look.Wake()
		l.want(4*time.Second, "a0 a1 a3")
		l.wantList(false, client.Job{Kind: "k", Volume: "a", State: client.JobWaiting, Obstacle: "disk fails", Failures: 3, NextTrySeconds: 3},
			client.Job{Kind: "k", Volume: "b", State: client.JobWaiting, NextTrySeconds: 56})
		list.Store([]Due{due("a", 2, 0, errDisk)})
		look.Wake()
		l.want(2*time.Second, "a4 a5")
		list.Store([]Due{}) // without a wake-up
		l.want(time.Hour, "")
		l.wantList(true)
	})
}

func TestTimeLeftFollowsFromTheRate(t *testing.T) {
	inLab(t, func(l *lab) {
		j := l.Begin("restore", 1000)
		time.Sleep(2 * time.Second)
		j.Reach(400)
		j.Wait(errDisk)
		l.wantList(false, client.Job{Kind: "restore", State: client.JobRunning, DoneBytes: 400, TotalBytes: 1000, RunningSeconds: 2, LeftSeconds: 3, Obstacle: "disk fails"})
		j.Measure(1000, 2000) // a resumed step does not count its head start
		time.Sleep(time.Second)
		j.Measure(1100, 2000)
		if left := j.Report().LeftSeconds; left != 9 {
			t.Errorf("got %v seconds left, want 9", left)
		}
		j.End()
		l.wantList(true)
	})
}
