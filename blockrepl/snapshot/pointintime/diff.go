package pointintime

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the diff command and incremental NBD backups. Does: finds a server that has both moments,
// preferably this one, and queries the extents changed between them. Goes to: snapshot.View.ChangesFrom on that
// server.

// Changes lists the extents that differ between two moments of a volume. It is safe for concurrent use.
type Changes struct {
	From client.Snapshot
	To   client.Snapshot // has no name if From is compared with the current content
	t    *Service
	at   record.ServerID // the server to query
	view *snapshot.View  // the local view of From; opened on demand if nil
}

// changesMax bounds the extents of one answer.
const changesMax = 1 << 15

// Changes compares two moments, in either order. Each is a snapshot name or a client.Moment; an empty to
// means the present. Moments between snapshots are rounded outwards, so no change is missed.
func (t *Service) Changes(ctx context.Context, from, to string) (*Changes, error) {
	c := &Changes{t: t}
	below, above, err := t.snapshotsAround(ctx, from)
	if err == nil && to != "" {
		var low, high client.Snapshot
		if low, high, err = t.snapshotsAround(ctx, to); low.Seq < below.Seq {
			below = low
		}
		if high.Name == "" || above.Name != "" && high.Seq > above.Seq {
			above = high
		}
	} else {
		above = client.Snapshot{}
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", relay.ErrNotFound, err)
	}
	c.From = below
	c.To = above
	servers := slices.DeleteFunc(slices.Clone(below.Servers), func(id string) bool { return above.Name != "" && !slices.Contains(above.Servers, id) })
	switch own := t.o.Self; {
	case len(servers) == 0:
		return nil, fmt.Errorf("%w: no server that answers has both %s and %s", relay.ErrNotFound, c.From.Name, c.To.Name)
	case slices.Contains(servers, own.String()):
		c.at = own
	default:
		c.at, err = record.ParseServerID(servers[0])
	}
	return c, err
}

// snapshotsAround returns the nearest snapshots before and after at, which is a client.Moment or a snapshot's name. For
// a name, both results are that snapshot.
func (t *Service) snapshotsAround(ctx context.Context, at string) (below, above client.Snapshot, err error) {
	if client.ValidSnapshot(at) {
		list := t.AllSnapshots(ctx)
		below, err = list.Find(at, t.Now())
		return below, below, t.explainIfStale(ctx, &list, at, err)
	}
	m, err := client.ParseMoment(at, t.Now())
	if err != nil {
		return below, above, err
	}
	list := t.SnapshotsAt(ctx, m)
	below, above, err = around(&list, m, t.Now())
	return below, above, t.explainIfStale(ctx, &list, at, err)
}

// Extents returns up to limit possibly changed extents from off on, in ascending order. next is the offset
// for the following call, or 0 at the end. A comparison with the present covers every change applied locally.
func (c *Changes) Extents(ctx context.Context, off int64, limit int) (list []record.Extent, next int64, err error) {
	return c.until(ctx, uint64(c.t.o.Applier.Applied()), off, limit)
}

// until is like Extents, but a comparison with the current content covers at least the records through number reach.
func (c *Changes) until(ctx context.Context, reach uint64, off int64, limit int) (list []record.Extent, next int64, err error) {
	q := ChangesQuery{Since: c.From.Seq, Until: c.To.Seq, Off: off, Limit: min(limit, changesMax)}
	if c.To.Name == "" {
		q.Until = 0
		q.Reach = reach
	}
	if c.at == c.t.o.Self {
		return c.t.changesHere(ctx, &q, c.view)
	}
	a, err := ChangesRoute.On(c.t.v.Name(), c.t.v.UUID()).Call(ctx, c.t.o.Relay, c.at, q)
	if err != nil {
		return nil, 0, fmt.Errorf("ask server %v what changed since %s: %w", c.at, c.From.Name, err)
	}
	return a.Extents, a.Next, nil
}

// ChangesQuery requests changed extents from a peer.
type ChangesQuery struct {
	Since uint64 `json:"since"` // the record number of the earlier snapshot
	Until uint64 `json:"until"` // that of the later snapshot; 0 for the current content
	Reach uint64 `json:"reach"` // if Until is 0, the peer first applies the records through this number
	Off   int64  `json:"off"`
	Limit int    `json:"limit"`
}

// ChangesAnswer is one page of changed extents. Next is the Off for the following ChangesQuery, or 0 at the end.
type ChangesAnswer struct {
	Extents []record.Extent `json:"extents"`
	Next    int64           `json:"next"`
}

// ServeChanges answers another server's query for the extents that changed between two states.
func (t *Service) ServeChanges(ctx context.Context, q ChangesQuery) (a ChangesAnswer, err error) {
	if q.Off < 0 || q.Limit < 1 || q.Limit > changesMax {
		return a, fmt.Errorf("%w: %d changes from byte %d on", relay.ErrBadRequest, q.Limit, q.Off)
	}
	a.Extents, a.Next, err = t.changesHere(ctx, &q, nil)
	return a, err
}

func (t *Service) changesHere(ctx context.Context, q *ChangesQuery, view *snapshot.View) ([]record.Extent, int64, error) {
	var until *snapshot.Snapshot
	if q.Until != 0 {
		own := t.Snapshots()
		i := slices.IndexFunc(own, func(b snapshot.Snapshot) bool { return uint64(b.Seq) == q.Until })
		if i < 0 {
			return nil, 0, fmt.Errorf("%w: number %d", snapshot.ErrGone, q.Until)
		}
		until = &own[i]
	} else if err := t.o.Applier.Reach(ctx, record.Seq(q.Reach)); err != nil {
		return nil, 0, err
	}
	if view == nil {
		var err error
		if view, err = t.cachedView(ctx, record.Seq(q.Since)); err != nil {
			return nil, 0, err
		}
	}
	return view.ChangesFrom(q.Off, until, q.Limit)
}

// Diff returns one page of the differences between two moments, starting at off. from may also be a removed
// snapshot, as NAME@NUMBER.
func (t *Service) Diff(ctx context.Context, from, to string, off int64) (r client.DiffReport, err error) {
	if off < 0 {
		return r, fmt.Errorf("%w: offset %d", relay.ErrBadRequest, off)
	}
	if strings.Contains(from, "@") {
		return t.diffFromRemoved(ctx, from, to, off)
	}
	c, err := t.Changes(ctx, from, to)
	if err != nil {
		return r, err
	}
	r = client.DiffReport{Volume: t.v.Name(), From: c.From, To: c.To, Extents: []client.DifferentExtent{}}
	if c.To.Name == "" {
		if r.To, err = t.v.Present(ctx); err != nil {
			return r, err
		}
	}
	list, next, err := c.Extents(ctx, off, changesMax)
	return withPage(r, list, next), err
}

// withPage returns r with one page of extents, and with the offset of the next page.
func withPage(r client.DiffReport, list []record.Extent, next int64) client.DiffReport {
	for _, x := range list {
		r.Extents = append(r.Extents, client.DifferentExtent{Offset: x.Lo, Length: x.Len()})
		r.Bytes += x.Len()
	}
	r.Next = next
	return r
}
