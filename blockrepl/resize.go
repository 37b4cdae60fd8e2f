package blockrepl

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/image"
	"github.com/blockrepl/blockrepl/blockrepl/pending"
	"github.com/blockrepl/blockrepl/blockrepl/replica"
	"github.com/blockrepl/blockrepl/blockrepl/resync"
	"github.com/blockrepl/blockrepl/blockrepl/roster"
	"github.com/blockrepl/blockrepl/blockrepl/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the operator's resize. Does: refuses what an image cannot take, here
// or on another server. Goes to: the state machine, which numbers the new size.
//
// Once it is numbered every server must take it, at each start again, and there is no
// way back: a size that no image can have, a slip of the keyboard, would fail them all
// for good. What happens between the answers and the number is not guarded against.

// sizing are the questions under way.
type sizing struct {
	busy    atomic.Bool // the image is examined for another server
	answers pending.Answers[*wire.SizeAnswer]
}

// SizeAnswer is whether a server can have a size.
type SizeAnswer struct {
	wire.SizeAnswer
	Server record.ServerID
}

// AskSize asks this server, then all other members at once; who does not answer within
// peer_timeout is in doubt.
func (v *Volume) AskSize(ctx context.Context, size int64) ([]SizeAnswer, error) {
	answers := []SizeAnswer{{v.holds(size), v.s.opt.ID}}
	view, err := v.ViewSoon(ctx)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, v.s.opt.PeerTimeout)
	defer cancel()
	var asked []func() SizeAnswer
	for _, m := range view.Config.Members {
		if m.ID != v.s.opt.ID && m.Role != roster.Witness {
			asked = append(asked, v.askSizeOf(ctx, &view, m.ID, size))
		}
	}
	for _, answer := range asked {
		answers = append(answers, answer())
	}
	return answers, nil
}

// askSizeOf sends the question, and gives what waits for the answer. A slave without a
// link sends the operator to the master, even with force: that one may have it.
func (v *Volume) askSizeOf(ctx context.Context, view *replica.View, id record.ServerID, size int64) func() SizeAnswer {
	unknown := func(why string) SizeAnswer { return SizeAnswer{wire.SizeAnswer{Force: true, Reason: why}, id} }
	l := v.s.links.To(id)
	switch {
	case l == nil && view.Role != wire.RoleMaster:
		return func() SizeAnswer {
			return SizeAnswer{wire.SizeAnswer{Reason: fmt.Sprintf("there is no link to it from here, ask the master %v", view.Config.Master())}, id}
		}
	case l == nil:
		return func() SizeAnswer { return unknown("there is no link to it, bring it back") }
	}
	n, answer := v.sizing.answers.Ask()
	l.Send(v.tag, &wire.SizeQuery{ID: n, Size: size})
	return func() SizeAnswer {
		defer v.sizing.answers.Drop(n)
		select {
		case m := <-answer:
			return SizeAnswer{*m, id}
		case <-l.Done():
			return unknown("the link to it was closed, try again")
		case <-ctx.Done():
			return unknown(fmt.Sprintf("it did not answer within %v, look at its status", v.s.opt.PeerTimeout))
		}
	}
}

// examine answers another server. The image waits for its disk, the link must not; one
// question at a time is enough for an operator.
func (v *Volume) examine(l resync.Link, m *wire.SizeQuery) {
	if !v.sizing.busy.CompareAndSwap(false, true) {
		l.Send(v.tag, &wire.SizeAnswer{ID: m.ID, Force: true, Reason: "its image is examined for another resize, try again"})
		return
	}
	v.wg.Go(func() {
		a := v.holds(m.Size)
		a.ID = m.ID
		v.sizing.busy.Store(false)
		l.Send(v.tag, &a)
	})
}

// holds says whether this server's image can take a size.
func (v *Volume) holds(size int64) wire.SizeAnswer {
	if size <= v.size.Load() {
		return wire.SizeAnswer{OK: true}
	}
	if v.witness {
		return wire.SizeAnswer{OK: true}
	}
	if v.img == nil {
		return wire.SizeAnswer{Force: true, Reason: v.closed().Error()}
	}
	missing, err := v.img.Holds(size)
	switch {
	case err != nil:
		return wire.SizeAnswer{Force: !errors.Is(err, image.ErrSize), Reason: err.Error()}
	case missing > 0:
		return wire.SizeAnswer{Force: true, Reason: fmt.Sprintf("the file system of image %s lacks %d MiB to take all of it", v.img.Path(), missing>>20+1)}
	}
	return wire.SizeAnswer{OK: true}
}

// resizeImage gives the image another size, and shows how far it is: zeroing what a
// device grew by may take minutes, in which nothing else is applied, since records behind
// may write there. It cannot be done before the size is numbered, when the volume has no
// claim on these bytes.
func (v *Volume) resizeImage(size int64) error {
	progress, end := v.growing()
	defer end()
	return v.img.Resize(size, progress)
}

// growing shows zeroing as work, once there is some.
func (v *Volume) growing() (progress func(done, total int64), end func()) {
	var w *resync.Work
	progress = func(done, total int64) {
		if w == nil {
			w = v.works.Begin("resize", total)
		}
		w.Reach(done)
	}
	return progress, func() {
		if w != nil {
			w.End()
		}
	}
}
