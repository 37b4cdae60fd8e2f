package pointintime

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: an NBD client that opens an earlier state, a clone, or a rollback. Does: reads that state locally, or
// from a peer if this server lacks it. Goes to: package snapshot, here or on the peer.

// Reader reads a volume as it was at a snapshot, or between two. It is safe for concurrent use.
type Reader struct {
	client.Snapshot
	self   record.ServerID
	peers  *relay.Relay
	id     record.VolumeID
	t      *Service        // nil if this server does not have the volume
	volume string          // the volume's name, if t is nil
	from   record.ServerID // the server whose snapshot store is read
	view   *snapshot.View  // nil if from is a peer, or if the view is borrowed from t.views
	// zero is set if the last remote read returned only zeroes. Only then is it worth a round
	// trip to ask how far they extend.
	zero atomic.Bool
}

// openTriesMax bounds the attempts to open a moment whose records are being trimmed concurrently.
const openTriesMax = 3

// LookBack opens an earlier state of the volume for reading. at is a snapshot's name, a time or a record number, as for
// FindMoment.
func (t *Service) LookBack(ctx context.Context, at string) (*Reader, error) {
	for try := 1; ; try++ {
		found, below, err := t.FindMoment(ctx, at)
		if err != nil {
			return nil, err
		}
		l, err := t.OpenSnapshot(ctx, found)
		if err == nil || found.Seq == below.Seq || try == openTriesMax || ctx.Err() != nil {
			return l, err
		}
	}
}

// OpenSnapshot opens b on the first of b.Servers that can read it, preferring this server.
func (t *Service) OpenSnapshot(ctx context.Context, b client.Snapshot) (*Reader, error) {
	l := &Reader{Snapshot: b, self: t.o.Self, peers: t.o.Relay, id: t.v.UUID(), t: t}
	return l, l.open(ctx, func() (err error) {
		l.view, err = t.LookAt(ctx, record.Seq(b.Seq))
		return err
	})
}

// BorrowSnapshot is like OpenSnapshot, but a local view stays cached after Close. It suits a series of short
// requests.
func (t *Service) BorrowSnapshot(ctx context.Context, b client.Snapshot) (*Reader, error) {
	l := &Reader{Snapshot: b, self: t.o.Self, peers: t.o.Relay, id: t.v.UUID(), t: t}
	return l, l.open(ctx, func() error {
		_, err := l.localView(ctx)
		return err
	})
}

// OpenRemote opens b from a peer, on a server that does not have the volume.
func OpenRemote(ctx context.Context, self record.ServerID, peers *relay.Relay, volume string, id record.VolumeID, b client.Snapshot) (*Reader, error) {
	l := &Reader{Snapshot: b, self: self, peers: peers, id: id, volume: volume}
	return l, l.open(ctx, nil)
}

// open sets l.from to the first server that can open the state. It tries this server first, with openLocal.
func (l *Reader) open(ctx context.Context, openLocal func() error) error {
	self := l.self
	err := fmt.Errorf("%w: no server has number %d of %s", relay.ErrBadRequest, l.Seq, l.volumeName())
	if l.t != nil && slices.Contains(l.Servers, self.String()) {
		err = openLocal()
		l.from = self
	}
	for _, name := range l.Servers {
		if err == nil || ctx.Err() != nil {
			break
		}
		if id, bad := record.ParseServerID(name); bad == nil && id != self {
			l.from = id
			_, err = askRange(ctx, l, id, ReadRoute, 0, 1) // makes the peer open its view
			if errors.Is(err, ErrDamaged) {                // damage in the first block does not make the rest unreadable
				err = nil
			}
		}
	}
	return err
}

// volumeName returns the volume's name. The result follows a rename only if this server has the volume.
func (l *Reader) volumeName() string {
	if l.t != nil {
		return l.t.v.Name()
	}
	return l.volume
}

func (l *Reader) localView(ctx context.Context) (*snapshot.View, error) {
	if l.view != nil {
		return l.view, nil
	}
	return l.t.cachedView(ctx, record.Seq(l.Seq))
}

// Server returns the server from which l reads the old content.
func (l *Reader) Server() record.ServerID { return l.from }

// Close releases the local view.
func (l *Reader) Close() {
	if l.view != nil {
		l.view.Close()
	}
}

// ReadAt reads the old content at off into p. After an error it tries the other servers that have it. It returns
// ErrDamaged if all of them found damage in that range.
func (l *Reader) ReadAt(ctx context.Context, p []byte, off int64) error {
	err := l.readFrom(ctx, l.from, p, off)
	for _, name := range l.Servers { // a damaged record or a dropped snapshot concerns one server alone
		if id, bad := record.ParseServerID(name); err != nil && ctx.Err() == nil && bad == nil && id != l.from && id != l.self {
			other := l.readFrom(ctx, id, p, off)
			if other == nil {
				return nil
			}
			err = combineReadErrors(err, other)
		}
	}
	return err
}

func (l *Reader) readFrom(ctx context.Context, from record.ServerID, p []byte, off int64) error {
	if from == l.self {
		view, err := l.localView(ctx)
		if err != nil {
			return err
		}
		return l.t.readView(ctx, view, p, off)
	}
	for part := range slices.Chunk(p, remoteReadMax) {
		data, err := askRange(ctx, l, from, ReadRoute, off, int64(len(part)))
		if err != nil {
			return err
		}
		codec := record.CodecNone
		if 0 < len(data) && len(data) < len(part) {
			codec, data = record.Codec(data[0]), data[1:]
		}
		if _, err := record.Unpack(part[:0], codec, data, len(part)); err != nil {
			// Not %w: a bad answer must not count as damage to the snapshot.
			return fmt.Errorf("server %v did not return the %d bytes of %s at %d: %v", from, len(part), l.volumeName(), off, err)
		}
		off += int64(len(part))
	}
	l.zero.Store(record.IsZero(p))
	return nil
}

// Zeroes returns how many bytes at the start of [off, end) are known to be zero without reading them.
func (l *Reader) Zeroes(ctx context.Context, off, end int64) (n int64, err error) {
	if l.from == l.self {
		view, err := l.localView(ctx)
		if err != nil {
			return 0, err
		}
		return zeroesIn(view, off, end)
	}
	if !l.zero.Load() {
		return 0, nil
	}
	n, err = askRange(ctx, l, l.from, ZeroesRoute, off, end-off)
	return min(n, end-off), err
}

// Changed yields, in ascending order, the extents that were written between l's state and the last committed record.
// Some may hold the same data as before. Space added by a resize is left out. This server must have the volume.
func (l *Reader) Changed(ctx context.Context) iter.Seq2[record.Extent, error] {
	c := Changes{t: l.t, at: l.from, From: l.Snapshot, view: l.view}
	reach := uint64(l.t.v.State().Committed)
	return func(yield func(record.Extent, error) bool) {
		for next, more := int64(0), true; more; more = next != 0 {
			var list []record.Extent
			var err error
			if list, next, err = c.until(ctx, reach, next, changesMax); err != nil {
				yield(record.Extent{}, err)
				return
			}
			for _, x := range list {
				x.Hi = min(x.Hi, l.SizeBytes)
				if x.Lo < x.Hi && !yield(x, nil) {
					return
				}
			}
		}
	}
}

// askRange sends a query about a range to a peer.
func askRange[Answer any](ctx context.Context, l *Reader, from record.ServerID, rt relay.Route[Range, Answer], off, n int64) (Answer, error) {
	a, err := rt.On(l.volumeName(), l.id).Call(ctx, l.peers, from, Range{Seq: l.Seq, Off: off, Len: n, Packed: true})
	if e, refused := errors.AsType[*client.CommandError](err); refused {
		err = fmt.Errorf("server %v cannot read number %d of %s: %s", from, l.Seq, l.volumeName(), e.Text)
		if e.Code == client.CodeDamaged {
			err = damageError{err}
		}
	}
	return a, err
}

// remoteReadMax bounds one remote read, in bytes.
const remoteReadMax = 4 << 20

// readView reads from a view. While the image has no free space for a change it waits, as other reads do.
func (t *Service) readView(ctx context.Context, view *snapshot.View, p []byte, off int64) error {
	for {
		err := view.ReadAt(p, off)
		if !errors.Is(err, image.ErrNoSpace) {
			return markDamage(err)
		}
		if err := t.v.Pause(ctx); err != nil {
			return err
		}
	}
}

// Extents describes [off, off+n) from its beginning, in at most limit segments; it may stop early.
func (l *Reader) Extents(off, n int64, limit int) ([]image.Segment, error) {
	data := []image.Segment{{Extent: record.Extent{Lo: off, Hi: off + n}}}
	if l.view == nil {
		return data, nil
	}
	list, err := l.view.Segments(off, off+n, limit)
	if errors.Is(err, image.ErrNoSpace) {
		return data, nil
	}
	return list, err
}

// viewCache caches the views that peers and clones read, because opening one may read long lists.
type viewCache struct {
	mu   sync.Mutex // guards the cache; never held during I/O
	list map[record.Seq]*cachedView
}

type cachedView struct {
	*snapshot.View
	used replica.Time
}

// cachedViewIdleMax is the idle time after which a cached view is closed. cachedViewsMax bounds the number of cached views.
const (
	cachedViewIdleMax = time.Minute
	cachedViewsMax    = 16
)

// OldContentAt serves a peer's read of the state after record seq.
func (t *Service) OldContentAt(ctx context.Context, seq record.Seq, p []byte, off int64) error {
	view, err := t.cachedView(ctx, seq)
	if err != nil {
		return err
	}
	return t.readView(ctx, view, p, off)
}

func zeroesIn(view *snapshot.View, off, end int64) (int64, error) {
	to, zero, err := view.Segment(off, end)
	if !zero || errors.Is(err, image.ErrNoSpace) {
		return 0, nil // the following read waits for space or reports the error
	}
	return to - off, err
}

func (t *Service) cachedView(ctx context.Context, seq record.Seq) (*snapshot.View, error) {
	h := &t.views
	h.mu.Lock()
	defer h.mu.Unlock()
	if there := h.list[seq]; there != nil && there.Gone() {
		there.Close()
		delete(h.list, seq)
	} else if there != nil {
		there.used = t.o.Clock()
		return there.View, nil
	}
	if len(h.list) >= cachedViewsMax {
		return nil, fmt.Errorf("%d snapshots are being read for other servers, try again later", cachedViewsMax)
	}
	h.mu.Unlock()
	view, err := t.LookAt(ctx, seq)
	h.mu.Lock()
	if err != nil {
		return nil, err
	}
	if h.list == nil {
		h.list = map[record.Seq]*cachedView{}
	}
	if there := h.list[seq]; there != nil {
		view.Close()
		return there.View, nil
	}
	h.list[seq] = &cachedView{view, t.o.Clock()}
	return view, nil
}

// release closes the cached views that were unused for longer than cachedViewIdleMax.
func (h *viewCache) release(now replica.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for seq, view := range h.list {
		if now.Sub(view.used) > cachedViewIdleMax {
			view.Close()
			delete(h.list, seq)
		}
	}
}
