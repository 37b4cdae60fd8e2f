package resync

import (
	"context"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/image"
	"github.com/blockrepl/blockrepl/blockrepl/pending"
	"github.com/blockrepl/blockrepl/blockrepl/replica"
	"github.com/blockrepl/blockrepl/blockrepl/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/wire"
)

// Answers brings the master's answers to HashQueries to who asked: one for each volume, which a Copier and a
// Verification may use at once.
type Answers = pending.Answers[*wire.ExtentData]

// Turns bounds how many volumes of a server are copied at once.
type Turns chan struct{}

// NewTurns makes those of one server.
func NewTurns() Turns { return make(Turns, copiesMax) }

// Target is what a Copier knows of the volume whose image it fills.
type Target interface {
	Resize(size int64) error // of the image
	Wrote(off int64)         // to the image
	// Await has do use the image until its file system has room for that, or ctx ends.
	Await(ctx context.Context, do func() error) error
	// Copied hears that all is copied and on disk, and gives what the image is known by from now on.
	Copied() []saved.Sample
}

// Order is one to copy, and who hears of it. Its functions do not wait.
type Order struct {
	replica.ResyncOrder
	Ask    func(*wire.HashQuery) // sends it to the server that is copied from
	Report func(replica.ResyncProgress)
	// Failed hears why the copying ended early, unless it was ended. An *image.Error is of this server's image,
	// any other one of the other server's answers.
	Failed func(error)
}

// Copier replaces a volume's image by another server's, as it is ordered, one copying at a time.
//
// Comes from: the state machine's orders, on a server whose image must be replaced. Does: begins and ends
// the copying. Goes to: copying.go.
type Copier struct {
	filled
	ctx    context.Context
	cancel context.CancelFunc

	mu  sync.Mutex
	cur *copying // nil when none was ordered yet
}

// filled is the image that is replaced, and what a copying needs beside it.
type filled struct {
	v       Target
	img     *image.Image
	answers *Answers
	turns   Turns
	now     func() replica.Time
}

// NewCopier makes a volume's.
func NewCopier(v Target, img *image.Image, answers *Answers, turns Turns, now func() replica.Time) *Copier {
	s := &Copier{filled: filled{v, img, answers, turns, now}}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s
}

// Order ends the copying under way and begins another one, unless o says Stop. It does not wait: a new copying
// waits itself for the end of the one before.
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
	c := &copying{filled: s.filled, order: o, began: s.now(), came: make(chan *wire.ExtentData, inFlight), done: make(chan struct{}), high: o.High}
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

// Stop ends the copying and waits for its end; none begins after it.
func (s *Copier) Stop() {
	s.cancel()
	s.mu.Lock()
	cur := s.cur
	s.mu.Unlock()
	if cur != nil {
		<-cur.done
	}
}

// Progress is that of the copying under way; false when none is.
func (s *Copier) Progress() (Progress, bool) {
	s.mu.Lock()
	c := s.cur
	s.mu.Unlock()
	if c == nil || c.ctx.Err() != nil {
		return Progress{}, false
	}
	done := c.copied.Load()
	return Progress{Source: c.order.To, Done: done, Total: c.order.Size, Sent: c.sent.Load(),
		Left: left(s.now().Sub(c.began), done-c.order.From, c.order.Size-done)}, true
}
