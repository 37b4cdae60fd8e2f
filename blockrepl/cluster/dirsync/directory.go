package dirsync

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Options configures a Directory.
type Options struct {
	ID          record.ServerID
	Door        bool // the server holds no volumes
	Host        Host
	Jobs        *jobs.Runner
	Data        string // the data directory
	Files       datadir.Files
	PeerTimeout time.Duration
	Clock       func() time.Duration // monotonic
	Rand        func() uint64
	Logger      *slog.Logger
	// Unlisted, if not nil, reports whether the claimed name belongs to a volume on this server that the directory does
	// not list.
	Unlisted func(directory.Claim) bool
}

// Host is the server that a Directory runs on. Only Ask may block. Others and Link are called under the
// Directory's lock.
type Host interface {
	// Others returns the other servers of the cluster.
	Others() []record.ServerID
	Link(record.ServerID) directory.Link
	// Ask calls Route on a peer.
	Ask(ctx context.Context, to record.ServerID, q *Request) (Reply, error)
}

// Directory is one server's copy of the cluster's directory. It is safe for concurrent use.
type Directory struct {
	opt             Options
	metadata        atomic.Pointer[directory.Metadata] // replaced under mu
	merged          atomic.Bool
	informed        atomic.Bool
	upgraded        atomic.Bool
	spreader, saver *jobs.Job
	file            file                // owned by saver
	heard           chan struct{}       // closed when AwaitPeers may return
	endStart        func()              // closes heard, once
	locks           clock.Locks[string] // lets one command of this server at a time ask for each lock of Lock

	mu        sync.Mutex // guards the fields below; never held while blocking
	grants    directory.Grants
	watchers  []func()
	peers     map[record.ServerID]*peer
	comparing int
	pause     time.Duration // the current interval between periodic comparisons of digests
	compareAt time.Duration
	turn      uint64        // selects the peer of the next comparison
	startEnds time.Duration // when AwaitPeers gives up; 0 until the spreader job has first run
	unwritten map[directory.Key]bool
	flushed   []chan error // callers that wait for the next write
}

// Open reads the directory of a data directory. It fails only for the file of a later release.
func Open(o Options) (*Directory, error) {
	d := &Directory{opt: o, file: file{files: o.Files, path: Path(o.Data)},
		peers: map[record.ServerID]*peer{}, unwritten: map[directory.Key]bool{}, heard: make(chan struct{})}
	d.grants.Alive = func(c directory.Claimant) bool { return c.Server == o.ID || o.Host.Link(c.Server).Session == c.Session }
	metadata, err := d.file.load(o.Logger)
	if err != nil {
		return nil, err
	}
	// A former door was part of no majority, so it must fetch the directory like a new server.
	if own, _ := metadata.Server(o.ID); own.Door && !o.Door {
		d.file.size = 0
		d.file.merged = false
	}
	d.metadata.Store(metadata)
	d.merged.Store(d.file.merged)
	d.upgraded.Store(d.file.upgraded)
	d.endStart = sync.OnceFunc(func() { close(d.heard) })
	d.saver = o.Jobs.Add(jobs.Kind{Name: "save directory", Routine: true, Retry: jobs.Steady(o.PeerTimeout), Warn: "cannot save the directory; retrying"}, d.save)
	d.spreader = o.Jobs.Add(jobs.Kind{Name: "spread directory", Routine: true}, d.spread)
	d.spreader.Wake()
	return d, nil
}

// Close saves the last changes. The jobs must have stopped.
func (d *Directory) Close() {
	if err := d.save(context.Background()); err != nil {
		d.opt.Logger.Warn("cannot save the directory; the other servers will supply its last changes", "err", err)
	}
}

// Metadata returns the current content of the directory, which is immutable.
func (d *Directory) Metadata() *directory.Metadata { return d.metadata.Load() }

// Watch registers wake to be called after each change of Metadata or Merged. wake runs under the Directory's lock, and
// must not block.
func (d *Directory) Watch(wake func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.watchers = append(d.watchers, wake)
}

// Merged reports whether this server has fetched the directory from a majority of the servers (directory.MayCount)
// since its data directory was made or its file was damaged. Until then its metadata may lack any entry, and the server
// counts toward no majority.
func (d *Directory) Merged() bool { return d.merged.Load() }

// Informed reports whether this server has fetched the directory from a majority since it started.
func (d *Directory) Informed() bool { return d.informed.Load() }

// Upgraded is directory.View.Upgraded, without the cost of a View.
func (d *Directory) Upgraded() bool { return d.upgraded.Load() }

// AwaitPeers waits until a server that has just started has fetched the directory from a majority, or has given up
// waiting for its first links. It returns false if ctx ends first.
func (d *Directory) AwaitPeers(ctx context.Context) bool {
	select {
	case <-d.heard:
	case <-d.opt.Jobs.Context().Done():
	case <-ctx.Done():
		return false
	}
	return true
}

// LinkUp must be called when a link has come up. It does not block.
func (d *Directory) LinkUp() { d.spreader.Wake() }

// Put merges entries and sends them to the peers, without waiting for them or for the disk. It fails only for an
// invalid entry.
func (d *Directory) Put(entries ...directory.Entry) error {
	if err := check(entries); err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if changed := d.mergeLocked(entries); len(changed) > 0 {
		d.pushLocked(changed, nil)
		d.saver.Wake()
	}
	return nil
}

// Flush waits until the current metadata is on this server's disk.
func (d *Directory) Flush(ctx context.Context) error {
	done := make(chan error, 1)
	d.mu.Lock()
	d.flushed = append(d.flushed, done)
	d.mu.Unlock()
	d.saver.Wake()
	ctx, cancel := context.WithTimeout(ctx, answerTimeouts*d.opt.PeerTimeout)
	defer cancel()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Merge merges the entries that a peer has sent in reply to a request. Unlike Put, it does not send them to the other
// peers.
func (d *Directory) Merge(from record.ServerID, entries []directory.Entry) error {
	if err := check(entries); err != nil {
		return fmt.Errorf("directory of server %s: %w", from, err)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mergeLocked(entries)
	return nil
}

// mergeLocked merges entries into the metadata, and returns the entries that changed.
func (d *Directory) mergeLocked(entries []directory.Entry) []directory.Entry {
	next, changed := d.Metadata().Merge(entries...)
	if len(changed) == 0 {
		return nil
	}
	d.metadata.Store(next)
	for _, e := range changed {
		d.unwritten[e.Key()] = true
		if e.Server != nil {
			d.saver.Wake() // save at once: a server that lost its data learns from server entries which peers to wait for
			if !d.Upgraded() {
				d.spreader.Wake()
			}
		}
	}
	if d.pause > d.opt.PeerTimeout {
		d.pause, d.compareAt = d.opt.PeerTimeout, d.opt.Clock()+d.opt.PeerTimeout
		d.spreader.Wake()
	}
	d.announceLocked()
	return changed
}

// announceLocked tells the watchers of a change, and schedules a save. The save is delayed to batch further changes,
// which is safe because the peers have the change too.
func (d *Directory) announceLocked() {
	for _, wake := range d.watchers {
		wake()
	}
	d.saver.WakeIn(d.opt.PeerTimeout / 2)
}

// entriesOf returns the entries with these keys, except those that have been deleted.
func entriesOf(t *directory.Metadata, keys map[directory.Key]bool) (entries []directory.Entry) {
	for key := range keys {
		if e, ok := t.Get(key); ok {
			entries = append(entries, e)
		}
	}
	return entries
}

func check(entries []directory.Entry) error {
	for _, e := range entries {
		if err := e.Check(); err != nil {
			return err
		}
	}
	return nil
}
