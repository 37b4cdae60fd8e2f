package resync

import (
	"cmp"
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

// Comes from: a resync task (copier.go). Does: walks the image in windows, past the holes that it shares with the
// master's (holes.go) and the blocks that have not changed (changed.go), in three concurrent stages:
//
//	hash   reads windows ahead of the answers, and hashes their blocks
//	walk   sends the hashes, and writes the differing blocks that come back
//	save   fsyncs the written blocks
//
// Goes to: the loop, as ResyncProgress, so that the copy can resume after a reconnect. The master's side is
// in answer.go.

// copying holds the state of one running resync.
type copying struct {
	destination
	task      Task
	began     replica.Time
	ctx       context.Context
	cancel    context.CancelFunc
	responses chan *wire.ExtentData // has capacity for one response per window

	copied atomic.Int64 // the offset below which the image is copied
	sent   atomic.Int64 // bytes that differed and were written
	effort effort

	sources sources

	slots chan struct{} // semaphore: one slot per window, from hashing to completion
	saves chan synced   // closed after the last window

	// Owned by copyAll, which calls walk.
	windows    []*window  // under way, ascending by offset
	high       record.Seq // the highest record number whose data may have been copied so far
	unsaved    int64      // bytes copied since the last fsync was requested
	hasDefects bool       // the master may have lost or unverified blocks in the current plan, so no helper is asked
	plain      []byte     // scratch: the data of one chunk, decompressed
}

// window is a part of the image that one query compares with the source.
type window struct {
	id          uint64
	off, len    int64 // the span from the start of the first extent to the end of the last
	extents     []record.Extent
	bytes       int64    // the total length of the extents
	hashes      []uint64 // nil if the extents are known to differ
	done        bool
	endStep     func()
	askedAt     replica.Time
	silentSince replica.Time // askedAt, or when the source last had answers on their way
	source      *supplier    // the server that was last asked for this window
}

// synced is the progress that an fsync makes durable.
type synced struct {
	offset int64
	high   record.Seq
	done   bool
}

// run copies the image from the offset task.From to its end.
func (c *copying) run() error {
	if err := c.v.Overwriting(c.ctx); err != nil {
		return err
	}
	c.img.ForgetTorn() // a full disk may have left partial writes of the previous resync; their extents are compared again
	if c.task.Known != nil {
		if err := c.checkKnownState(c.ctx); err != nil {
			return err
		}
	}
	if c.img.Size() != c.task.Size {
		if err := c.v.Resize(c.task.Size); err != nil {
			return err
		}
	}
	c.slots = make(chan struct{}, inFlight)
	c.saves = make(chan synced)
	c.sources.list = []*supplier{{Helper: Helper{c.task.Ask, c.task.AskBlocks, c.task.Expects}}}
	defer c.startProbingHelpers()()
	g, ctx := errgroup.WithContext(c.ctx)
	g.Go(func() error { return c.copyAll(ctx) })
	g.Go(func() error { return c.save(ctx) })
	return g.Wait()
}

// copyAll copies the rest of the image, and then the record of changes.
func (c *copying) copyAll(ctx context.Context) error {
	defer close(c.saves)
	copyRest := c.copyData
	if c.task.Known != nil {
		copyRest = c.copyChanged
	}
	if err := copyRest(ctx, record.Extent{Lo: c.task.From, Hi: c.task.Size}); err != nil {
		return err
	}
	if err := c.inherit(ctx); err != nil {
		return err
	}
	return c.requestSync(ctx, true)
}

// copyData copies all of x but the holes, one plan after another.
func (c *copying) copyData(ctx context.Context, x record.Extent) error {
	for x.Len() > 0 {
		p, err := c.plan(ctx, x)
		if err == nil {
			err = c.carryOut(ctx, p)
		}
		if err != nil {
			return err
		}
		x.Lo = p.Hi
	}
	return nil
}

// carryOut compares and copies all ranges of p that the plan does not skip.
func (c *copying) carryOut(ctx context.Context, p plan) error {
	c.effort.remaining.Store(p.work(c.task.Size))
	hashed := make(chan *window)
	g, stages := errgroup.WithContext(ctx)
	g.Go(func() error { return c.hash(stages, p, hashed) })
	g.Go(func() error { return c.walk(stages, hashed) })
	if err := g.Wait(); err != nil {
		return err
	}
	c.copied.Store(p.Hi)
	return nil
}

// plan asks the master for its holes from the start of x, and returns a plan that skips the holes of both images. If
// the image is a file, the master's holes are first punched into it without reading it. A device is compared there
// instead, because zeroing it may take longer and allocate space.
func (c *copying) plan(ctx context.Context, x record.Extent) (p plan, err error) {
	theirs, defects, err := c.askHoles(ctx, x)
	c.hasDefects = len(defects) > 0
	for i := 0; err == nil && c.img.FastZero() && i < len(theirs.skipped); i++ {
		err = c.clear(ctx, theirs.skipped[i])
	}
	if err == nil {
		p, err = theirs.shared(c.img)
	}
	if err != nil {
		return p, err
	}
	if unsummed, _ := c.img.Unsummed(p.Lo, p.Len(), 1); len(unsummed) > 0 {
		for _, x := range p.skipped {
			_ = c.img.Adopt(x.Lo, x.Len()) // give the shared holes checksums; if that fails, the next scrub does it
		}
	}
	return p, c.copyDefects(defects, theirs.Extent)
}

// askHoles returns the master's holes from the start of x on, and the ranges that the master reports as lost or
// unverified.
func (c *copying) askHoles(ctx context.Context, x record.Extent) (p plan, defects []wire.Chunk, err error) {
	id, answer := c.answers.Ask()
	defer c.answers.Drop(id)
	again := time.NewTicker(askAgain)
	defer again.Stop()
	for q := holeQuery(c.task.Epoch, id, x.Lo, x.Hi); ; {
		c.task.Ask(q)
		select {
		case m := <-answer:
			c.high = max(c.high, m.Applied)
			m.Chunks, defects = splitDefects(m.Chunks)
			p, err = planOf(q, m)
			return p, defects, err
		case <-again.C:
		case <-ctx.Done():
			return plan{}, nil, ctx.Err()
		}
	}
}

// clear zeroes the data within x.
func (c *copying) clear(ctx context.Context, x record.Extent) error {
	for stored, err := range c.img.Stored(x, clearStep) {
		if err = cmp.Or(err, ctx.Err()); err == nil {
			err = c.write(image.Change{Kind: record.KindTrim, Off: stored.Lo, Len: stored.Len()})
		}
		if err != nil {
			return err
		}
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
	for w := range c.portions(p) {
		err := clock.Take(ctx, c.slots)
		if err == nil {
			w.endStep, err = c.task.Gate.Step(ctx, w.bytes)
		}
		// Changed blocks beyond an earlier attempt's progress differ anyway, so they need no hashes.
		if known := c.task.Known; err == nil && (known == nil || w.off < known.Copied) {
			err = c.v.Await(ctx, func() error { return c.hashWindow(w) })
		}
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

func (c *copying) hashWindow(w *window) error {
	w.hashes = nil
	for _, x := range w.extents {
		hashes, err := c.img.HashAndSum(x.Lo, x.Len(), Block)
		if _, damaged := errors.AsType[*image.DamageError](err); err != nil && !damaged {
			return err
		}
		w.hashes = append(w.hashes, hashes...) // a damaged block's hash matches nothing, so the master sends that block
	}
	return nil
}

// portions splits p into windows, each for one query. A window gathers several short extents.
// While clients are active the windows are smaller, because the clients' records queue behind an answer on
// the link.
func (c *copying) portions(p plan) iter.Seq[*window] {
	return func(yield func(*window) bool) {
		var w *window
		var limit int64
		for x := range p.wanted() {
			for x.Len() > 0 {
				if w == nil {
					w = &window{off: x.Lo}
					limit = c.task.Gate.Piece(windowBytes)
				}
				part := record.Extent{Lo: x.Lo, Hi: min(x.Hi, x.Lo+limit-w.bytes)}
				w.extents = append(w.extents, part)
				w.bytes += part.Len()
				w.len = part.Hi - w.off
				x.Lo = part.Hi
				if w.bytes < limit && len(w.extents) < extentsMax {
					continue
				}
				if !yield(w) {
					return
				}
				w = nil
			}
		}
		if w != nil {
			yield(w)
		}
	}
}

// walk sends a query for each hashed window to the master or a helper, and writes the blocks that come back to the
// image.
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
			c.send(w, c.sources.choose(c.hasDefects))
		case m := <-c.responses:
			if err := c.take(m); err != nil {
				return err
			}
			if err := c.requestSync(ctx, false); err != nil {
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
	w.askedAt = c.now()
	w.silentSince = w.askedAt
	w.source = to
	to.asked++
	if len(w.extents) > 1 || w.hashes == nil {
		to.AskBlocks(&wire.BlockQuery{Epoch: c.task.Epoch, ID: w.id, Extents: w.extents, Hashes: w.hashes})
		return
	}
	to.Ask(&wire.HashQuery{Epoch: c.task.Epoch, ID: w.id, Offset: w.off, Block: Block, Length: w.len, Hashes: w.hashes})
}

// repeat resends overdue queries, because an overloaded master drops them. A query that a helper has not answered in
// time goes to the master, and that helper is not asked again. The time in which answers wait for the network does not count.
func (c *copying) repeat() {
	now := c.now()
	for _, w := range c.windows {
		switch waited := now.Sub(w.silentSince); {
		case w.done:
		case w.source.Expects():
			w.silentSince = now
		case waited >= askAgain, w.source.helps && waited >= helperWait:
			c.sources.dismiss(w.source)
			c.send(w, c.sources.choose(true))
		}
	}
}

// take writes a response's data to the image.
func (c *copying) take(m *wire.ExtentData) error {
	i := slices.IndexFunc(c.windows, func(w *window) bool { return w.id == m.ID })
	w := c.windows[i]                             // Answers delivers only pending ids, and each once
	if m.Length == 0 && len(c.task.Helpers) > 0 { // an empty answer means that a helper declines the window, so ask the master
		w.id = c.answers.AskInto(c.responses)
		c.send(w, c.sources.choose(true))
		return nil
	}
	if m.Epoch != c.task.Epoch || m.Offset != w.off || m.Length != w.len {
		return fmt.Errorf("the resync's answer %d covers %d bytes at %d in epoch %v, asked were %d at %d in epoch %v", m.ID, m.Length, m.Offset, m.Epoch, w.len, w.off, c.task.Epoch)
	}
	chunks, defects := splitDefects(m.Chunks)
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
	if err := c.copyDefects(defects, record.Extent{Lo: w.off, Hi: w.off + w.len}); err != nil {
		return err
	}
	w.done = true
	w.hashes = nil
	w.source.asked, w.source.took = w.source.asked-1, c.now().Sub(w.askedAt)
	w.endStep()
	c.high = max(c.high, m.Applied)
	for len(c.windows) > 0 && c.windows[0].done {
		c.copied.Store(c.windows[0].off + c.windows[0].len)
		c.unsaved += c.windows[0].bytes
		c.effort.spend(c.windows[0].bytes)
		c.windows = c.windows[1:]
		<-c.slots
	}
	return nil
}

// within rejects a chunk that extends outside the n bytes at off.
func within(k *wire.Chunk, off, n int64) error {
	if k.Length <= 0 || k.Length > n || k.Offset < off || k.Offset > off+n-k.Length {
		return fmt.Errorf("the resync's chunk of %d bytes at %d is not within %d bytes at %d", k.Length, k.Offset, n, off)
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

// requestSync asks the save goroutine for an fsync once syncBytes are unsaved, or at the end, when all is set. Before the
// end, it waits for the previous fsync only once twice that amount is unsaved.
func (c *copying) requestSync(ctx context.Context, all bool) error {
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
		ev := replica.ResyncProgress{Task: c.task.ID, Offset: p.offset, Applied: p.high, Done: p.done}
		if p.done {
			ev.Image = c.v.Copied()
		}
		c.task.Report(ev)
	}
	return nil
}
