package gateway

import (
	"context"
	"errors"
	"log/slog"
	"reflect"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/share/election"
	"github.com/blockrepl/blockrepl/blockrepl/share/notice"
)

// Comes from: run.go, with a share's definition and the master's orders. Does: carries out the steps of the share's state
// machine, election.Gateway. Goes to: the Host.

// worker serves one share. It has a goroutine of its own, and each call that may hang gets a further one, so a share that
// hangs delays no other.
type worker struct {
	g        *gateway
	volumeID string
	wake     chan struct{}
	// results has the functions that give the results of calls to the machine. It has room for the one slow call, the
	// one inspection and the one search for a stranger.
	results chan func(now time.Duration)

	// Only the worker's goroutine uses these fields.
	holding  Holding
	lost     <-chan struct{}
	taken    Share // the definition that the volume was taken with
	state    *state
	cancel   func() // ends the context of the slow call
	shown    stage  // what the log has said last
	obstacle string

	mu         sync.Mutex // guards the fields below; never held during a call of the host
	machine    election.Gateway
	definition Share
	since      time.Time // when the volume was taken
	space      *client.ShareSpace
	failure    string // of the last report
	applied    uint64 // the version of the share that the export follows
	ended      bool
}

// stage is the part of the machine's state that the log shows.
type stage struct {
	phase     election.Phase
	answering bool
}

func newWorker(g *gateway, definition Share) *worker {
	w := &worker{g: g, volumeID: definition.VolumeID, definition: definition, wake: make(chan struct{}, 1), results: make(chan func(time.Duration), 3)}
	w.machine.Define(&definition)
	return w
}

// tell calls a method of the machine, and wakes the worker.
func (w *worker) tell(event func(now time.Duration)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	event(w.g.now())
	clock.Signal(w.wake)
}

func (w *worker) obey(number uint64, sentAt time.Duration, order *election.Order) {
	w.tell(func(now time.Duration) { w.machine.Obey(now, number, sentAt, order) })
}

// redefine gives the worker the share's current definition. It returns false if the worker has ended.
func (w *worker) redefine(definition Share) (alive bool) {
	w.tell(func(now time.Duration) {
		alive = !w.ended
		if alive && (w.machine.Removed() || !reflect.DeepEqual(definition, w.definition)) {
			w.machine.Change(now, definition.Replaces(&w.definition))
			w.machine.Define(&definition)
			w.definition = definition
		}
	})
	return alive
}

func (w *worker) report(number uint64) (election.Report, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	r, ok := w.machine.Report(w.g.now(), number)
	r.VolumeID = w.volumeID
	if r.Phase == election.Exported {
		r.Applied = w.applied
	}
	if r.Token != 0 {
		r.Since = w.since
		r.Space = w.space
	}
	log := w.logAbout(&w.definition)
	if r.Failure != "" && r.Failure != w.failure {
		log.Warn("this gateway has given the share up", "reason", r.Failure)
	}
	w.failure = r.Failure
	texts := notice.Texts(log)
	for _, text := range texts[:min(len(texts), election.NoticesMax)] {
		r.Notices = append(r.Notices, election.Text(text))
	}
	return r, ok
}

// logAbout returns the logger whose warnings are notices of a share.
func (w *worker) logAbout(share *Share) *slog.Logger {
	return notice.About(w.g.Logger, share.Serial).With("share", share.Volume)
}

func (w *worker) hasEnded() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.ended
}

func (w *worker) isIdle() (name string, idle bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	phase, _ := w.machine.Phase()
	return w.definition.Volume, phase == election.Idle
}

// run carries out the machine's steps until the machine has finished, or ctx ends.
func (w *worker) run(ctx context.Context) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		wait, ended := w.advance(ctx)
		if ended {
			notice.Forget(w.logAbout(&w.taken))
			clock.Signal(w.g.news)
			return
		}
		timer.Reset(wait)
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		case <-w.wake:
		case result := <-w.results:
			w.noteLoss()
			w.tell(result)
		case <-w.lost:
			w.noteLoss()
		}
	}
}

// noteLoss tells the machine if the device has lost the volume. It precedes the result of a call, because an error that
// follows from the loss is no failure of this host.
func (w *worker) noteLoss() {
	select {
	case <-w.lost:
		w.lost = nil
		w.tell(func(now time.Duration) { w.machine.Lose(now, "another client has taken the volume") })
	default:
	}
}

// advance carries out the steps that are due, and returns the time until the next one.
func (w *worker) advance(ctx context.Context) (wait time.Duration, ended bool) {
	for {
		w.mu.Lock()
		now := w.g.now()
		step := w.machine.Next(now)
		definition := w.definition
		phase, reason := w.machine.Phase()
		answering := w.machine.Answering()
		hasNews := w.machine.News()
		wait = w.machine.WakeAt() - now
		w.ended = step.Call == election.NoCall && w.machine.Finished()
		ended = w.ended
		w.mu.Unlock()
		if step.Call != election.CallRenew { // the gateway answers only once that call has succeeded
			w.show(&definition, stage{phase, answering && (phase == election.Exported || w.shown.answering)}, reason)
		}
		if step.Call != election.NoCall {
			w.carryOut(ctx, &step, definition)
			continue
		}
		if hasNews {
			clock.Signal(w.g.news)
		}
		return wait, ended
	}
}

// show logs a change of the stage.
func (w *worker) show(definition *Share, now stage, reason string) {
	was := w.shown
	if now == was {
		return
	}
	w.shown = now
	log := w.g.Logger.With("share", definition.Volume)
	if reason != "" && now.phase != election.Idle {
		log = log.With("reason", reason)
	}
	switch {
	case now.phase == election.Exported && now.answering:
		log.Info("serving the share")
	case now.phase == election.Exported && was.answering:
		log.Warn("the volume's master does not confirm this gateway, or another host has the share's address, so the gateway no longer answers the clients")
	case now.phase == was.phase:
	case now.phase == election.Taking:
		log.Info("taking the share's volume")
	case now.phase == election.Exporting:
		log.Info("exporting the share")
	case now.phase == election.Exported:
		log.Info("the share is exported, and waits for the master's confirmation")
	case now.phase == election.Releasing:
		log.Info("releasing the share")
	case was.phase == election.Taking: // the takeover has failed
		log.Warn("the share's volume was not taken", "reason", reason)
	default:
		log.Info("the share is released")
	}
}

// carryOut makes a call. The calls that may hang run in the background.
func (w *worker) carryOut(ctx context.Context, step *election.Step, definition Share) {
	h := w.holding
	switch step.Call {
	case election.CallTake:
		w.taken = definition
		w.begin(ctx, func(ctx context.Context) func(time.Duration) { return w.take(ctx, definition) })
	case election.CallExport:
		taken := w.taken
		state := w.state
		w.begin(ctx, func(ctx context.Context) func(time.Duration) {
			err := h.Export(ctx, taken, state)
			return func(now time.Duration) {
				w.applied = taken.Version
				w.machine.Exported(now, err)
			}
		})
	case election.CallUpdate:
		w.begin(ctx, func(ctx context.Context) func(time.Duration) {
			err := h.Update(ctx, definition)
			if err != nil {
				w.g.Logger.Warn("cannot apply a change of the share or its volume; retrying", "share", definition.Volume, "err", err)
			}
			return func(now time.Duration) {
				if err == nil {
					w.applied = definition.Version
				}
				w.machine.Updated(now, err)
			}
		})
	case election.CallRelease:
		w.seeExpiries()
		w.release(ctx, step.Lost)
	case election.CallCancel:
		w.cancel()
		if w.state != nil {
			w.state.end()
		}
	case election.CallRenew:
		err := h.Renew(step.Lease, step.Earlier)
		w.noteLoss()
		w.tell(func(now time.Duration) { w.machine.Renewed(now, err) })
	case election.CallSilence:
		err := h.Silence()
		w.tell(func(now time.Duration) { w.machine.Silenced(now, err) })
	case election.CallCheck:
		w.seeExpiries()
		h.SetCutOff(step.CutOff)
		err := h.Check()
		w.noteLoss()
		open, _ := h.Connections() // without them the clients only reconnect later, which is no reason to move the share
		space := h.Space()
		w.tell(func(now time.Duration) {
			w.space = space
			w.machine.Checked(now, open, err)
		})
	case election.CallFindStranger:
		w.g.active.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, probeTimeout)
			defer cancel()
			stranger, err := w.g.Host.FindStranger(ctx, definition)
			w.results <- func(now time.Duration) { w.machine.Searched(now, stranger, err) }
		})
	case election.CallInspect:
		addresses := step.Addresses
		w.g.active.Go(func() {
			found := w.g.inspect(ctx, definition, addresses)
			w.results <- func(time.Duration) { w.inspected(found) }
		})
	}
}

func (w *worker) seeExpiries() {
	seen := w.holding.Expiries()
	w.tell(func(time.Duration) { w.machine.SeeExpiries(seen) })
}

// begin runs a slow call. The function that the call returns runs in the worker's goroutine, under its mutex.
func (w *worker) begin(ctx context.Context, call func(context.Context) func(now time.Duration)) {
	ctx, cancel := context.WithCancel(ctx)
	w.cancel = cancel
	w.g.active.Go(func() {
		defer cancel()
		w.results <- call(ctx)
	})
}

func (w *worker) take(ctx context.Context, definition Share) func(time.Duration) {
	name := election.ClientName(w.g.Name)
	if definition.SharedVolume {
		name = election.CommonClientName
	}
	h, err := w.g.Host.Take(ctx, definition, name)
	var token uint64
	if err == nil {
		token = client.InheritTenure(h.Tenure()).Token()
	}
	if err == nil && token == 0 {
		err = errors.Join(errors.New("the device has no fencing token"), h.Release(ctx, true))
	}
	return func(now time.Duration) {
		if err == nil {
			w.holding = h
			w.lost = h.Lost()
			w.state = newState(w.g, &definition, token)
			w.since = time.Now()
		}
		w.machine.Taken(now, token, err)
	}
}

func (w *worker) release(ctx context.Context, lost bool) {
	h := w.holding
	log := w.logAbout(&w.taken)
	if lost {
		w.state.end()
	}
	w.begin(ctx, func(ctx context.Context) func(time.Duration) {
		err := h.Release(ctx, lost)
		if err != nil && ctx.Err() == nil {
			notice.While(log, true, "cannot release the share; retrying", "err", err)
		}
		return func(now time.Duration) {
			if err == nil {
				w.state.end()
				w.state = nil
				w.holding = nil
				w.space = nil
				notice.EndLasting(log)
				w.lost = nil
			}
			w.machine.Released(now, err)
		}
	})
}

func (w *worker) inspected(found election.Inspection) {
	w.machine.Inspected(found)
	if found.Obstacle == w.obstacle {
		return
	}
	w.obstacle = found.Obstacle
	if found.Obstacle != "" {
		w.g.Logger.Warn("this host cannot serve the share", "share", w.definition.Volume, "reason", found.Obstacle)
	} else {
		w.g.Logger.Info("this host can serve the share again", "share", w.definition.Volume)
	}
}
