package resync

import (
	"context"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/base/pacer"
	"github.com/blockrepl/blockrepl/blockrepl/base/pending"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Answers matches the master's responses to HashQueries. Each volume has one.
type Answers = pending.Answers[*wire.ExtentData]

// Turns bounds how many volumes of a server are copied at once.
type Turns chan struct{}

// NewTurns returns the Turns for one server.
func NewTurns() Turns { return make(Turns, copiesMax) }

// Target is a Copier's view of its volume.
type Target interface {
	Resize(size int64) error // of the image
	Wrote(off int64)         // to the image
	// Await retries do until the image's file system has space for it, or ctx ends.
	Await(ctx context.Context, do func() error) error
	// Unchecked is called before blocks from source are left without sums, and Lost after blocks were marked as bad.
	Unchecked(source record.ServerID)
	Lost(record.Extent)
	// Copied is called once the copy is complete and durable. It returns the image's new samples.
	Copied() []saved.Sample
}

// Order is a resync order with its callbacks, which must not block.
type Order struct {
	replica.ResyncOrder
	Gate   *pacer.Gate           // may be nil
	Ask    func(*wire.HashQuery) // sends a query to the source
	Report func(replica.ResyncProgress)
	// Failed is called if the copy fails, but not if it is cancelled. An *image.Error concerns the local
	// image, and any other error the source's responses.
	Failed func(error)
}

// Copier overwrites a volume's image with a peer's. It runs one copy at a time.
//
// Comes from: the state machine's resync orders. Does: starts and stops copies. Goes to: copying.go.
type Copier struct {
	destination
	ctx    context.Context
	cancel context.CancelFunc

	mu  sync.Mutex
	cur *copying // nil when none was ordered yet
}

// destination is the image to overwrite and the other dependencies of a copy.
type destination struct {
	v       Target
	img     *image.Image
	answers *Answers
	turns   Turns
	now     func() replica.Time
}

// NewCopier returns the Copier for a volume.
func NewCopier(v Target, img *image.Image, answers *Answers, turns Turns, now func() replica.Time) *Copier {
	s := &Copier{destination: destination{v, img, answers, turns, now}}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s
}

// Order cancels the current copy and, unless o.Stop is set, starts a new one. It does not block; the new copy
// waits for the old one to end.
func (s *Copier) Order(o Order) {
	s.mu.Lock()
	defer s.mu.Unlock()
	old := s.cur
	if old != nil {
		old.cancel()
	}
	if o.Stop || s.ctx.Err() != nil {
		return
	}
	c := &copying{destination: s.destination, order: o, began: s.now(), responses: make(chan *wire.ExtentData, inFlight), done: make(chan struct{}), high: o.High}
	c.ctx, c.cancel = context.WithCancel(s.ctx)
	c.copied.Store(o.From)
	s.cur = c
	go func() {
		defer close(c.done)
		defer c.cancel()
		if old != nil {
			<-old.done
		}
		if err := c.run(); err != nil && c.ctx.Err() == nil {
			o.Failed(err)
		}
	}()
}

// Stop cancels the current copy, waits for it, and prevents new ones.
func (s *Copier) Stop() {
	s.cancel()
	s.mu.Lock()
	cur := s.cur
	s.mu.Unlock()
	if cur != nil {
		<-cur.done
	}
}

// Progress returns the progress of the current copy, or false if there is none.
func (s *Copier) Progress() (Progress, bool) {
	s.mu.Lock()
	c := s.cur
	s.mu.Unlock()
	if c == nil || c.ctx.Err() != nil {
		return Progress{}, false
	}
	return Progress{Source: c.order.To, Done: c.copied.Load(), Total: c.order.Size, Sent: c.sent.Load(), Left: c.effort.left(s.now().Sub(c.began))}, true
}
