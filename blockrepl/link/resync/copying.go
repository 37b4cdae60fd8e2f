package resync

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
	"golang.org/x/sync/errgroup"
)

// Comes from: a resync order (copier.go). Does: walks the image in windows, past the holes that it shares with the
// master's (holes.go), in three concurrent stages:
//
//	hash   reads windows ahead of the answers, and hashes their blocks
//	walk   sends the hashes, and writes the differing blocks that come back
//	save   fsyncs the written blocks
//
// Goes to: the loop, as ResyncProgress, so that the copy can resume after a reconnect. The master's side is
// in answer.go.

// copying is one order being carried out.
type copying struct {
	destination
	order     Order
	began     replica.Time
	ctx       context.Context
	cancel    context.CancelFunc
	responses chan *wire.ExtentData // has capacity for one response per window

	copied atomic.Int64 // everything below is copied
	sent   atomic.Int64 // bytes that differed
	effort effort

	sources sources

	slots chan struct{} // semaphore: one slot per window, from hashing to completion
	saves chan synced   // closed after the last window

	// Owned by copyAll, which calls walk.
	windows []*window  // under way, ascending by offset
	high    record.Seq // upper bound on the number of any data copied so far
	unsaved int64      // bytes copied since the last fsync was ordered
	flawed  bool       // the master has remarked on the current plan, and answers all of it
	plain   []byte     // scratch: the data of one chunk, decompressed
}

// window is one query under way.
type window struct {
	id       uint64
	off, len int64
	hashes   []uint64
	done     bool
	endStep  func()
	askedAt  replica.Time
	source   *supplier // that was asked last
}

// synced is the progress that an fsync makes durable.
type synced struct {
	offset int64
	high   record.Seq
	done   bool
}

// run copies from order.From to the end.
func (c *copying) run() error {
	if err := c.v.Overwriting(c.ctx); err != nil {
		return err
	}
	c.img.ForgetTorn() // left by the previous copy; the extent is compared again
	if c.img.Size() != c.order.Size {
		if err := c.v.Resize(c.order.Size); err != nil {
			return err
		}
	}
	c.slots, c.saves = make(chan struct{}, inFlight), make(chan synced)
	c.sources.list = []*supplier{{ask: c.order.Ask}}
	defer c.enlistAll()()
	g, ctx := errgroup.WithContext(c.ctx)
	g.Go(func() error { return c.copyAll(ctx) })
	g.Go(func() error { return c.save(ctx) })
	return g.Wait()
}

// copyAll carries out one plan after another.
func (c *copying) copyAll(ctx context.Context) error {
	defer close(c.saves)
	for off := c.order.From; off < c.order.Size; {
		p, err := c.plan(ctx, off)
		if err != nil {
			return err
		}
		c.effort.rest.Store(p.work(c.order.Size))
		hashed := make(chan *window)
		g, stages := errgroup.WithContext(ctx)
		g.Go(func() error { return c.hash(stages, p, hashed) })
		g.Go(func() error { return c.walk(stages, hashed) })
		if err := g.Wait(); err != nil {
			return err
		}
		off = p.Hi
		c.copied.Store(off)
	}
	return c.handOver(ctx, true)
}

// plan returns the next plan, from off on. A file gets the master's holes without being read. A device is compared
// there too, because zeroing it may take longer and allocate it.
func (c *copying) plan(ctx context.Context, off int64) (p plan, err error) {
	theirs, flaws, err := c.askHoles(ctx, off)
	c.flawed = len(flaws) > 0
	for i := 0; err == nil && c.img.FastZero() && i < len(theirs.holes); i++ {
		err = c.clear(ctx, theirs.holes[i])
	}
	if err == nil {
		p, err = theirs.shared(c.img)
	}
	if err != nil {
		return p, err
	}
	if unsummed, _ := c.img.Unsummed(p.Lo, p.Len(), 1); len(unsummed) > 0 {
		for _, x := range p.holes {
			_ = c.img.Adopt(x.Lo, x.Len()) // otherwise the next scrub gives them sums
		}
	}
	return p, c.copyFlaws(flaws, theirs.Extent)
}

// askHoles returns the master's holes from off on, and their flaws.
func (c *copying) askHoles(ctx context.Context, off int64) (p plan, flaws []wire.Chunk, err error) {
	id, answer := c.answers.Ask()
	defer c.answers.Drop(id)
	again := time.NewTicker(askAgain)
	defer again.Stop()
	for q := holeQuery(c.order.Epoch, id, off, c.order.Size); ; {
		c.order.Ask(q)
		select {
		case m := <-answer:
			c.high = max(c.high, m.Applied)
			m.Chunks, flaws = splitFlaws(m.Chunks)
			p, err = planOf(q, m)
			return p, flaws, err
		case <-again.C:
		case <-ctx.Done():
			return plan{}, nil, ctx.Err()
		}
	}
}

// clear zeroes the data within x.
func (c *copying) clear(ctx context.Context, x record.Extent) error {
	for off := x.Lo; off < x.Hi && ctx.Err() == nil; {
		to, hole, err := c.img.SegmentBefore(off, x.Hi)
		if err == nil && !hole {
			to = min(to, off+clearStep)
			err = c.write(image.Change{Kind: record.KindTrim, Off: off, Len: to - off})
		}
		if err != nil {
			return err
		}
		off = to
	}
	return ctx.Err()
}

// write applies a difference to the image.
func (c *copying) write(ch image.Change) error {
	if err := c.v.Await(c.ctx, func() error { return c.img.Apply([]image.Change{ch}) }); err != nil {
		return err
	}
	c.sent.Add(ch.Len)
	c.v.Wrote(ch.Off)
	return nil
}

// hash prepares the queries of a plan, at most inFlight ahead of the copy. It closes hashed after the last.
func (c *copying) hash(ctx context.Context, p plan, hashed chan<- *window) error {
	for x := range c.portions(p) {
		if err := clock.Take(ctx, c.slots); err != nil {
			return err
		}
		end, err := c.order.Gate.Step(ctx, x.Len())
		if err != nil {
			return err
		}
		w := &window{off: x.Lo, len: x.Len(), endStep: end}
		err = c.v.Await(ctx, func() (err error) {
			w.hashes, err = c.img.HashAndSum(w.off, w.len, Block)
			if _, damaged := errors.AsType[*image.DamageError](err); damaged {
				return nil // those hashes match nothing, so the master sends the blocks
			}
			return err
		})
		if err != nil {
			return err
		}
		select {
		case hashed <- w:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	close(hashed)
	return nil
}

// portions yields the windows of p. Beside clients it splits them, since their records queue behind an answer.
func (c *copying) portions(p plan) iter.Seq[record.Extent] {
	return func(yield func(record.Extent) bool) {
		for x := range p.windows() {
			for x.Len() > 0 {
				end := x.Lo + c.order.Gate.Piece(x.Len())
				if !yield(record.Extent{Lo: x.Lo, Hi: end}) {
					return
				}
				x.Lo = end
			}
		}
	}
}

// walk asks the sources and writes their answers.
func (c *copying) walk(ctx context.Context, hashed <-chan *window) error {
	defer func() {
		for _, w := range c.windows {
			c.answers.Drop(w.id)
		}
	}()
	again := time.NewTicker(helperWait / 2)
	defer again.Stop()
	for hashed != nil || len(c.windows) > 0 {
		select {
		case w, ok := <-hashed:
			if !ok {
				hashed = nil
				continue
			}
			w.id = c.answers.AskInto(c.responses)
			c.windows = append(c.windows, w)
			c.send(w, c.sources.choose(c.flawed))
		case m := <-c.responses:
			if err := c.take(m); err != nil {
				return err
			}
			if err := c.handOver(ctx, false); err != nil {
				return err
			}
		case <-again.C:
			c.repeat()
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

func (c *copying) send(w *window, to *supplier) {
	if w.source != nil {
		w.source.asked--
	}
	w.askedAt, w.source = c.now(), to
	to.asked++
	to.ask(&wire.HashQuery{Epoch: c.order.Epoch, ID: w.id, Offset: w.off, Block: Block, Length: w.len, Hashes: w.hashes})
}

// repeat resends overdue queries, since an overloaded master drops them. A helper's go to the master.
func (c *copying) repeat() {
	now := c.now()
	for _, w := range c.windows {
		if waited := now.Sub(w.askedAt); !w.done && (waited >= askAgain || w.source.helps && waited >= helperWait) {
			c.sources.dismiss(w.source)
			c.send(w, c.sources.choose(true))
		}
	}
}

// take writes a response's data to the image.
func (c *copying) take(m *wire.ExtentData) error {
	i := slices.IndexFunc(c.windows, func(w *window) bool { return w.id == m.ID })
	w := c.windows[i]                              // Answers delivers only pending ids, and each once
	if m.Length == 0 && len(c.order.Helpers) > 0 { // a helper declines
		w.id = c.answers.AskInto(c.responses)
		c.send(w, c.sources.choose(true))
		return nil
	}
	if m.Epoch != c.order.Epoch || m.Offset != w.off || m.Length != w.len {
		return fmt.Errorf("answer %d covers %d bytes at %d in epoch %v, asked were %d at %d in epoch %v", m.ID, m.Length, m.Offset, m.Epoch, w.len, w.off, c.order.Epoch)
	}
	chunks, flaws := splitFlaws(m.Chunks)
	for i := range chunks {
		ch, plain, err := changeOf(&chunks[i], w.off, w.len, c.plain)
		if err != nil {
			return fmt.Errorf("answer %d: %w", m.ID, err)
		}
		c.plain = plain
		if err := c.write(ch); err != nil {
			return err
		}
	}
	if err := c.copyFlaws(flaws, record.Extent{Lo: w.off, Hi: w.off + w.len}); err != nil {
		return err
	}
	w.done, w.hashes = true, nil
	w.source.asked, w.source.took = w.source.asked-1, c.now().Sub(w.askedAt)
	w.endStep()
	c.high = max(c.high, m.Applied)
	for len(c.windows) > 0 && c.windows[0].done {
		c.copied.Store(c.windows[0].off + c.windows[0].len)
		c.unsaved += c.windows[0].len
		c.effort.spend(c.windows[0].len)
		c.windows = c.windows[1:]
		<-c.slots
	}
	return nil
}

// within rejects a chunk that extends outside the n bytes at off.
func within(k *wire.Chunk, off, n int64) error {
	if k.Length <= 0 || k.Length > n || k.Offset < off || k.Offset > off+n-k.Length {
		return fmt.Errorf("chunk of %d bytes at %d is not within %d bytes at %d", k.Length, k.Offset, n, off)
	}
	return nil
}

// changeOf validates a chunk and converts it to an image change. The change's data aliases the chunk or the
// scratch buffer plain, which is returned for reuse.
func changeOf(k *wire.Chunk, off, n int64, plain []byte) (image.Change, []byte, error) {
	if err := within(k, off, n); err != nil {
		return image.Change{}, plain, err
	}
	if k.Zero {
		return image.Change{Kind: record.KindTrim, Off: k.Offset, Len: k.Length}, plain, nil
	}
	data := k.Data
	if k.Codec != record.CodecNone || int64(len(data)) != k.Length {
		var err error
		if plain, err = record.Unpack(plain[:0], k.Codec, k.Data, int(k.Length)); err != nil {
			return image.Change{}, plain, fmt.Errorf("chunk of %d bytes at %d: %w", k.Length, k.Offset, err)
		}
		data = plain
	}
	return image.Change{Kind: record.KindWrite, Off: k.Offset, Len: k.Length, Data: data}, plain, nil
}

// handOver asks save for an fsync after syncBytes, or at the end. Before the end, it waits for the previous
// fsync only once twice that amount is unsaved.
func (c *copying) handOver(ctx context.Context, all bool) error {
	p := synced{offset: c.copied.Load(), high: c.high, done: all}
	switch {
	case all, c.unsaved >= 2*syncBytes:
		select {
		case c.saves <- p:
		case <-ctx.Done():
			return ctx.Err()
		}
	case c.unsaved >= syncBytes:
		select {
		case c.saves <- p:
		default:
			return nil
		}
	default:
		return nil
	}
	c.unsaved = 0
	return nil
}

// save fsyncs the image and reports the durable progress.
func (c *copying) save(ctx context.Context) error {
	for p := range c.saves {
		if err := c.img.Sync(); err != nil {
			return err
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		ev := replica.ResyncProgress{Order: c.order.ID, Offset: p.offset, Applied: p.high, Done: p.done}
		if p.done {
			ev.Image = c.v.Copied()
		}
		c.order.Report(ev)
	}
	return nil
}
