package directory

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	core "github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Options configures a Directory.
type Options struct {
	ID          record.ServerID
	Door        bool // the server holds no volumes
	Host        Host
	Data        string // the data directory
	Files       datadir.Files
	PeerTimeout time.Duration
	Clock       func() time.Duration // monotonic
	Rand        func() uint64
	Logger      *slog.Logger
	// Unlisted, if not nil, reports whether a volume on this server has a claimed name without being in the table.
	Unlisted func(core.Claim) bool
}

// Host is the server that a Directory runs on. Only Ask may block. Others, Link and Go are called under the
// Directory's lock.
type Host interface {
	// Others returns the other servers of the cluster.
	Others() []record.ServerID
	Link(record.ServerID) core.Link
	// Ask calls Route on a peer.
	Ask(ctx context.Context, to record.ServerID, q *Request) (Reply, error)
	// Go runs f in a goroutine that the server cancels and waits for when it stops.
	Go(f func(context.Context)) bool
}

// Directory is one server's copy of the cluster's directory. It is safe for concurrent use.
type Directory struct {
	opt     Options
	table   atomic.Pointer[core.Table] // replaced under mu
	merged  atomic.Bool
	changed atomic.Pointer[chan struct{}]
	wake    chan struct{} // runSpreader
	dirty   chan struct{} // wakes runWriter
	urgent  chan struct{} // likewise, and it does not linger
	file    file          // owned by runWriter
	heard   chan struct{} // closed by runSpreader; see AwaitPeers

	mu        sync.Mutex // guards the fields below; never held while blocking
	grants    core.Grants
	peers     map[record.ServerID]*peer
	comparing int
	rest      time.Duration // the present pause between comparisons
	compareAt time.Duration
	unwritten map[core.Key]bool
	flushed   []chan error // callers that wait for the next write
}

// Open reads the directory of a data directory. It fails only for the file of a later release.
func Open(o Options) (*Directory, error) {
	d := &Directory{opt: o, wake: make(chan struct{}, 1), dirty: make(chan struct{}, 1), urgent: make(chan struct{}, 1), file: file{files: o.Files, path: Path(o.Data)},
		peers: map[record.ServerID]*peer{}, unwritten: map[core.Key]bool{}, heard: make(chan struct{})}
	d.grants.Alive = func(c core.Claimant) bool { return c.Server == o.ID || o.Host.Link(c.Server).Session == c.Session }
	table, err := d.file.load(o.Logger)
	if err != nil {
		return nil, err
	}
	if own, _ := table.Server(o.ID); own.Door && !o.Door { // no majority included it, so it joins the voters like a new server
		d.file.size, d.file.merged = 0, false
	}
	d.table.Store(table)
	d.merged.Store(d.file.merged)
	d.changed.Store(new(make(chan struct{})))
	return d, nil
}

// Start begins to write and exchange the directory. Table, Changed and Put work before.
func (d *Directory) Start() {
	d.opt.Host.Go(d.runWriter)
	d.opt.Host.Go(d.runSpreader)
}

// Table returns the present table.
func (d *Directory) Table() *core.Table { return d.table.Load() }

// Changed returns a channel that is closed at the next change of Table or Merged.
func (d *Directory) Changed() <-chan struct{} { return *d.changed.Load() }

// Merged reports whether this server has merged with a majority of the others (core.MayCount) since its data
// directory was made or its file was damaged. Until then the table may lack anything, and the server counts
// toward no majority.
func (d *Directory) Merged() bool { return d.merged.Load() }

// AwaitPeers waits until a server that has just started has merged with a majority again, or has waited long enough
// for their first links. It returns false if ctx ends first.
func (d *Directory) AwaitPeers(ctx context.Context) bool {
	select {
	case <-d.heard:
		return true
	case <-ctx.Done():
		return false
	}
}

// LinkUp must be called when a link has come up. It does not block.
func (d *Directory) LinkUp() { signal(d.wake) }

// Put merges entries and sends them to the peers, without waiting for them or for the disk. It fails only for an
// invalid entry.
func (d *Directory) Put(entries ...core.Entry) error {
	if err := check(entries); err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if changed := d.mergeLocked(entries); len(changed) > 0 {
		d.pushLocked(changed, nil)
		signal(d.urgent)
	}
	return nil
}

// Flush waits until the present table is on this server's disk.
func (d *Directory) Flush(ctx context.Context) error {
	done := make(chan error, 1)
	d.mu.Lock()
	d.flushed = append(d.flushed, done)
	d.mu.Unlock()
	signal(d.urgent)
	ctx, cancel := context.WithTimeout(ctx, answerTimeouts*d.opt.PeerTimeout)
	defer cancel()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Merge merges the entries that a peer has sent in reply to a request. They are not pushed.
func (d *Directory) Merge(from record.ServerID, entries []core.Entry) error {
	if err := check(entries); err != nil {
		return fmt.Errorf("directory of server %s: %w", from, err)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mergeLocked(entries)
	return nil
}

// mergeLocked merges entries into the table, and returns the rows that changed.
func (d *Directory) mergeLocked(entries []core.Entry) []core.Entry {
	next, changed := d.Table().Merge(entries...)
	if len(changed) == 0 {
		return nil
	}
	d.table.Store(next)
	for _, e := range changed {
		d.unwritten[e.Key()] = true
		if e.Server != nil {
			signal(d.urgent) // an emptied server learns from these entries whom it must wait for
		}
	}
	if d.rest > d.opt.PeerTimeout {
		d.rest, d.compareAt = d.opt.PeerTimeout, d.opt.Clock()+d.opt.PeerTimeout
		signal(d.wake)
	}
	d.announce()
	return changed
}

// announce wakes the watchers and the writer.
func (d *Directory) announce() {
	close(*d.changed.Swap(new(make(chan struct{}))))
	signal(d.dirty)
}

func check(entries []core.Entry) error {
	for _, e := range entries {
		if err := e.Check(); err != nil {
			return err
		}
	}
	return nil
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
