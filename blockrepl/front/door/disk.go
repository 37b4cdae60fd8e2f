package door

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/blockrepl/blockrepl/nbd"
)

// Comes from: an NBD connection. Does: passes each request to the current upstream, and keeps it for the next upstream
// if that one ends. Goes to: the Backend, or remote.go.

// Disk is one NBD connection's view of a volume. It outlives its upstreams, the successive connections to the volume's
// members. Its goroutines end with it.
type Disk struct {
	door    *Door
	request Request // fixed once Open returns
	client  Client
	patient bool
	origin  Origin
	group   *group
	log     *slog.Logger

	ctx    context.Context // the connection's lifetime
	cancel context.CancelCauseFunc
	wg     sync.WaitGroup
	wake   chan struct{} // tells the goroutine run that writes are waiting to be sent

	started, finished atomic.Uint64 // count the client's requests that have begun, and those that were answered
	upstream          atomic.Pointer[upstream]
	lastNoWait        atomic.Pointer[moment] // the latest time at which no write was waiting in this door (rule D4)
	openedAt          record.Seq             // the volume's position at the client's handshake; 0 after a restart of this server
	leaves            atomic.Bool            // the client is disconnecting cleanly
	lacksView         atomic.Bool            // the next read of data notes the client's view (rule D12)
	announceView      func() announcement    // announces the view once, however many reads wait for that
	outlived          atomic.Bool            // the client has ended a later connection of the group, so it may have abandoned this one
	former            []record.ServerID      // the members at which an upstream has broken; owned by the goroutine run

	comparesWrites atomic.Bool // repeats is in use
	repeats        repeats

	mu sync.Mutex // never held while blocking
	// parked holds the writes that wait until the door has attached on an upstream, oldest first. Package nbd bounds
	// their number.
	parked []*write
	ended  bool // the goroutine run has exited, so no write may be queued in parked any more
}

var (
	_ nbd.Disk        = (*Disk)(nil)
	_ nbd.NowReader   = (*Disk)(nil)
	_ nbd.ReadStarter = (*Disk)(nil)
	_ nbd.ReadBatcher = (*Disk)(nil)
	_ nbd.Grower      = (*Disk)(nil)
	_ nbd.MetaReader  = (*Disk)(nil)
	_ nbd.Leaver      = (*Disk)(nil)
)

// Options describes how a client is served.
type Options struct {
	Layout Layout
	// Here makes the client start at this server's own copy of the volume, however long that copy takes to admit the
	// client.
	Here bool
	// Patient keeps the connection open for as long as the volume exists, because the client cannot go elsewhere.
	// Other clients are disconnected after the io timeout, or when no member can be reached.
	Patient bool
	// Greeted is the time at which the server accepted the client's connection. Zero means now.
	Greeted time.Time
	Origin  Origin
	// MustWrite makes Open return ErrReadOnly in place of a read-only Disk.
	MustWrite bool
}

// ErrReadOnly means that a client which must write is offered the volume read-only.
var ErrReadOnly = errors.New("the client may only read")

// Open connects a client to a volume. ctx is the context of the client's connection. Errors are those of nbd.Exports.
func (d *Door) Open(ctx context.Context, r Request, c Client, o Options) (*Disk, nbd.Info, error) {
	greeted := cmp.Or(o.Greeted, time.Now())
	r.ID = o.Layout.ID
	r.Export.ReadOnly = r.Export.ReadOnly || r.Export.Stale || r.Export.At != ""
	disk := d.newDisk(ctx, r, c, o.Patient, o.Origin.on(&o.Layout))
	if disk.needsName() && !r.Export.Takeover && errors.Is(disk.checkName(ctx, o.Layout), errNameInUse) {
		disk.log.Warn("volume is held by another client; offered read-only", "err", errNameInUse)
		disk.request.Export.ReadOnly = true
	}
	d.join(disk, o.Layout, volume.Trail{})
	l, err := disk.connectFirst(o.Here)
	if err == nil && l.layout.Shared && disk.needsName() { // only a member knows that the volume is shared
		disk.discard(l)
		disk.Close()
		o.Layout.Shared = true
		return d.Open(ctx, r, c, o)
	}
	if err == nil && l.Info.ReadOnly && o.MustWrite { // before the Disk runs, because its end would close the client's connection
		disk.discard(l)
		disk.Close()
		return nil, nbd.Info{}, ErrReadOnly
	}
	if err == nil {
		disk.openedAt = l.Position().Seq
		disk.lastNoWait.Store(&moment{time: time.Now(), seq: disk.openedAt})
		err = disk.begin(l, greeted)
	}
	if err != nil {
		disk.Close()
		return nil, nbd.Info{}, forNewClient(err)
	}
	disk.request.Export.ReadOnly = l.Info.ReadOnly
	disk.request.Export.At = l.At
	disk.start(l)
	disk.arrive()
	return disk, l.Info, nil
}

func (d *Door) newDisk(ctx context.Context, r Request, c Client, patient bool, origin Origin) *Disk {
	disk := &Disk{door: d, request: r, client: c, patient: patient, origin: origin, wake: make(chan struct{}, 1),
		log: d.cfg.Logger.With("volume", r.Export.Volume, "client", r.Identity)}
	disk.ctx, disk.cancel = context.WithCancelCause(ctx)
	return disk
}

// start serves the client on its first upstream.
func (d *Disk) start(l *upstream) {
	d.upstream.Store(l)
	d.awaitView()
	d.lastNoWait.Store(&moment{time: time.Now(), seq: l.Position().Seq})
	d.wg.Go(d.run)
	d.wg.Go(d.watch)
}

// busy reports whether any request is unanswered.
func (d *Disk) busy() bool { return d.finished.Load() != d.started.Load() }

// retry counts a new request, and calls f with the current upstream. Whenever f fails because its upstream has ended,
// retry waits for the next upstream and calls f again.
func (d *Disk) retry(f func(*upstream) error) error {
	d.started.Add(1)
	return d.repeat(f)
}

// repeat is like retry, for a request that is already counted in d.started.
func (d *Disk) repeat(f func(*upstream) error) error {
	defer d.finished.Add(1)
	for {
		l := d.upstream.Load()
		err := l.use(f)
		if !endsUpstream(err) {
			return err
		}
		l.Abort(err)
		select {
		case <-l.replaced:
		case <-d.ctx.Done():
			return d.closed()
		}
	}
}

func (d *Disk) closed() error { return fmt.Errorf("%w: %v", nbd.ErrHang, context.Cause(d.ctx)) }

// ReadNow implements nbd.NowReader.
func (d *Disk) ReadNow(p []byte, off int64) (bool, error) {
	l := d.upstream.Load()
	if l.now == nil || l.ctx.Err() != nil || d.needsView(p, off) {
		return false, nil
	}
	done, err := l.now.ReadNow(p, off)
	if endsUpstream(err) {
		l.Abort(err)
		return false, nil
	}
	return done, err
}

// ReadAt implements nbd.Disk.
func (d *Disk) ReadAt(_ context.Context, p []byte, off int64) error {
	return d.retry(func(l *upstream) error { return d.read(l, p, off) })
}

// Distant reports whether reads currently go to another server, so that the NBD server should use StartRead. It
// implements nbd.ReadStarter.
func (d *Disk) Distant() bool {
	_, ok := d.upstream.Load().Upstream.(*remote)
	return ok
}

// StartRead implements nbd.ReadStarter.
func (d *Disk) StartRead(p []byte, off int64, done func(error)) { d.QueueRead(p, off, done, nil) }

// QueueRead implements nbd.ReadBatcher. If sendReplies is nil, the read starts at once.
func (d *Disk) QueueRead(p []byte, off int64, done func(error), sendReplies func()) {
	d.started.Add(1)
	rd := read{into: p, off: off, done: done, disk: d, sendReplies: sendReplies}
	l := d.upstream.Load()
	if r, ok := l.Upstream.(*remote); ok && l.ctx.Err() == nil && !d.needsView(p, off) {
		r.startRead(rd)
	} else {
		d.repeatRead(rd)
	}
}

// SendReads implements nbd.ReadBatcher. Reads that were queued at an earlier upstream need no call, because they are
// repeated when that upstream ends.
func (d *Disk) SendReads() {
	if r, ok := d.upstream.Load().Upstream.(*remote); ok {
		r.sendReads()
	}
}

// readReturned receives a tunnel's result for a read. It never blocks.
func (d *Disk) readReturned(rd read, err error) {
	if endsUpstream(err) {
		d.repeatRead(rd)
		return
	}
	d.finished.Add(1)
	rd.done(err)
}

// repeatRead starts a goroutine that tries a read on one upstream after another.
func (d *Disk) repeatRead(rd read) {
	d.wg.Go(func() {
		rd.done(d.repeat(func(l *upstream) error { return d.read(l, rd.into, rd.off) }))
		if rd.sendReplies != nil {
			rd.sendReplies()
		}
	})
}

// Extents implements nbd.Disk.
func (d *Disk) Extents(_ context.Context, off, n int64, limit int) (list []nbd.Extent, err error) {
	err = d.retry(func(l *upstream) (err error) { list, err = l.Extents(l.ctx, off, n, limit); return err })
	return list, err
}

// ReadMeta implements nbd.MetaReader.
func (d *Disk) ReadMeta(_ context.Context, name string, off, n int64, limit int) (list []nbd.Mark, err error) {
	err = d.retry(func(l *upstream) (err error) { list, err = l.ReadMeta(l.ctx, name, off, n, limit); return err })
	return list, err
}

// SizeNow returns the volume's current size, which may have grown since the client connected. It implements nbd.Grower.
func (d *Disk) SizeNow(context.Context) (size int64, err error) {
	err = d.retry(func(l *upstream) (err error) { size, err = l.SizeNow(l.ctx); return err })
	return size, err
}

// Flush implements nbd.Disk. Every completed write is already durable.
func (d *Disk) Flush(context.Context) error { return d.ctx.Err() }

// Cache implements nbd.Disk. It ignores the hint, and relies on the member's own read-ahead.
func (d *Disk) Cache(context.Context, int64, int64) error { return nil }

// Alloc implements nbd.Disk.
func (d *Disk) Alloc(n int) []byte { return record.Alloc(n) }

// Free implements nbd.Disk.
func (d *Disk) Free(p []byte) { record.Free(p) }

// write is a client's write, trim or zero request, which may be sent to one upstream after another. It is pooled, so
// that the steady state allocates nothing.
type write struct {
	nbd.Write
	disk     *Disk
	upstream *upstream   // the upstream that the write was last sent to
	reply    func(error) // the NBD request's Done
}

var writes sync.Pool

// Submit implements nbd.Disk.
func (d *Disk) Submit(_ context.Context, r *nbd.Write) {
	if d.wasRepeated(r) {
		d.end(errRepeated)
		r.Done(d.closed())
		return
	}
	w, ok := writes.Get().(*write)
	if !ok {
		w = new(write)
		w.Done = w.returned
	}
	done := w.Done
	w.Write, w.disk, w.reply = *r, d, r.Done
	w.Done = done
	d.started.Add(1)
	if l := d.upstream.Load(); l.writable.Load() {
		w.submit(l)
	} else {
		d.park(w)
	}
}

func (w *write) submit(l *upstream) {
	w.upstream = l
	l.Submit(l.ctx, &w.Write)
}

// returned receives an upstream's result for the write. It replies to the client, or queues the write for the next
// upstream if this one has ended. It never blocks.
func (w *write) returned(err error) {
	if endsUpstream(err) {
		// The write may still be on its way to the member. End the whole route, so that all of the client's connections
		// attach again with a new generation, which fences the old write.
		w.upstream.route.end(err)
		w.upstream.cancel(err)
		w.disk.park(w)
		return
	}
	w.disk.group.advance(w.upstream.Position())
	w.finish(err)
}

func (w *write) finish(err error) {
	reply := w.reply
	w.disk.finished.Add(1)
	w.disk = nil
	w.upstream = nil
	w.reply = nil
	w.Data = nil
	writes.Put(w)
	reply(err)
}

func (d *Disk) park(w *write) {
	d.mu.Lock()
	ended := d.ended
	if !ended {
		d.parked = append(d.parked, w)
	}
	d.mu.Unlock()
	if ended {
		w.finish(d.closed())
	}
	clock.Signal(d.wake)
}

func (d *Disk) hasParked() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.parked) > 0
}

func (d *Disk) unpark() []*write {
	d.mu.Lock()
	defer d.mu.Unlock()
	list := d.parked
	d.parked = nil
	return list
}

// Leave tells the volume's server that the client is disconnecting cleanly, and will not reconnect. It implements
// nbd.Leaver.
func (d *Disk) Leave() {
	d.leaves.Store(true)
	d.upstream.Load().Leave()
}

// Close implements nbd.Disk.
func (d *Disk) Close() error {
	d.cancel(net.ErrClosed)
	d.wg.Wait()
	left := d.leaves.Load() || HungUp(context.Cause(d.ctx))
	last := d.door.leave(d, left)
	if last {
		d.freeName()
	}
	d.depart(left, last)
	return nil
}
