package disks

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
)

// tryTimeout is how long gate.Try waits for a disk, before it returns errBusy.
const tryTimeout = 100 * time.Millisecond

var errBusy = errors.New("the disk does not answer at once; it is busy or hangs")

// gate runs the calls to one disk, so that callers can be released if the disk hangs or fails ("is given up"). It
// implements image.Guard.
//
// Each call has a goroutine. There are no more goroutines than callers, because Run starts none after the disk was
// given up, and Try starts none while an earlier call is overdue.
type gate struct {
	shut chan struct{}
	err  error // why the disk was given up; set before shut is closed
	once sync.Once

	running atomic.Int64
	late    atomic.Int64 // calls that still run although Try has timed out on them
	syncs   atomic.Int64

	// onLate, if not nil, is called for a call that has taken patience. It returns once done or shut is closed.
	onLate   func(done <-chan struct{})
	patience time.Duration
}

func newGate() *gate { return &gate{shut: make(chan struct{})} }

// giveUp makes all callers that wait for the disk return the error why, and refuses further calls with it.
func (g *gate) giveUp(why error) {
	g.once.Do(func() {
		g.err = why
		close(g.shut)
	})
}

func (g *gate) Err() error {
	if clock.IsClosed(g.shut) {
		return g.err
	}
	return nil
}

func (g *gate) Synced() { g.syncs.Add(1) }

func (g *gate) start(f func()) <-chan struct{} {
	done := make(chan struct{})
	g.running.Add(1)
	go func() {
		f()
		g.running.Add(-1)
		close(done)
	}()
	return done
}

func (g *gate) Run(f func()) error {
	if err := g.Err(); err != nil {
		return err
	}
	return g.Finish(f)
}

func (g *gate) Finish(f func()) error {
	done := g.start(f)
	if g.onLate != nil {
		defer time.AfterFunc(g.patience, func() { g.onLate(done) }).Stop()
	}
	select {
	case <-done:
		return nil
	case <-g.shut:
		return g.err
	}
}

func (g *gate) Try(f func()) error {
	if err := g.Err(); err != nil {
		return err
	}
	if g.late.Load() > 0 {
		return errBusy
	}
	var settled atomic.Bool // set by whichever comes first: the end of f, or the timeout
	done := g.start(func() {
		f()
		if settled.Swap(true) {
			g.late.Add(-1)
		}
	})
	t := time.NewTimer(tryTimeout)
	defer t.Stop()
	select {
	case <-done:
		return nil
	case <-t.C:
	}
	if settled.Swap(true) {
		return nil
	}
	g.late.Add(1)
	return errBusy
}

// Ask calls f through run, such as gate.Run or gate.Try, and returns f's results. If run gives up on f, Ask returns
// run's error.
func Ask[T any](run func(func()) error, f func() (T, error)) (T, error) {
	var answer, none T
	var err error
	if why := run(func() { answer, err = f() }); why != nil {
		return none, why
	}
	return answer, err
}
