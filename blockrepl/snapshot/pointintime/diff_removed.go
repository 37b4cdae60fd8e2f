package pointintime

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/store/changes"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a diff whose earlier snapshot has been removed. Does: finds a server that has the later snapshot and
// remembers the removed one. Goes to: the record of changes on that server.
//
// The record of changes knows only the last change of each block. So the list also has the blocks that have changed
// after the later snapshot.

// RemovedQuery asks a server for the extents that have changed between a removed snapshot and one that it has.
type RemovedQuery struct {
	From    string     `json:"from"`
	FromSeq record.Seq `json:"from_seq"`
	To      string     `json:"to"`
	ToSeq   record.Seq `json:"to_seq"`
	Off     int64      `json:"off"`
}

// RemovedAnswer is one page of the answer to a RemovedQuery.
type RemovedAnswer struct {
	ChangesAnswer
	Unknown string `json:"unknown,omitempty"` // why the server cannot tell what has changed; the page is then empty
}

// diffFromRemoved is Diff for a removed snapshot, which from names as NAME@NUMBER. It returns relay.ErrNotFound if no
// server can tell for certain what has changed.
func (t *Service) diffFromRemoved(ctx context.Context, from, to string, off int64) (r client.DiffReport, err error) {
	name, number, _ := strings.Cut(from, "@")
	seq, err := strconv.ParseUint(number, 10, 64)
	if err != nil || !client.ValidSnapshot(name) || !client.ValidSnapshot(to) {
		return r, fmt.Errorf("%w: want a removed snapshot as NAME@NUMBER and the name of a later snapshot, not %q and %q", relay.ErrBadRequest, from, to)
	}
	later, _, err := t.snapshotsAround(ctx, to)
	if errors.Is(err, client.ErrNoSnapshot) {
		return r, fmt.Errorf("%w: %w", relay.ErrNotFound, err)
	} else if err != nil {
		return r, err
	}
	if seq > later.Seq {
		return r, fmt.Errorf("%w: snapshot %s is older than %s", relay.ErrBadRequest, to, from)
	}
	page, err := t.askSinceRemoved(ctx, later.Servers, RemovedQuery{From: name, FromSeq: record.Seq(seq), To: to, ToSeq: record.Seq(later.Seq), Off: off})
	r = client.DiffReport{Volume: t.v.Name(), From: client.Snapshot{Name: name, Seq: seq, Servers: []string{}}, To: later, Extents: []client.DifferentExtent{}}
	return withPage(r, page.Extents, page.Next), err
}

// askSinceRemoved returns the page of the first server that can answer q.
func (t *Service) askSinceRemoved(ctx context.Context, servers []string, q RemovedQuery) (ChangesAnswer, error) {
	var reasons []string
	var failed error
	for _, server := range servers {
		id, err := record.ParseServerID(server)
		if err != nil {
			return ChangesAnswer{}, err
		}
		a, err := RemovedRoute.On(t.v.Name(), t.v.UUID()).Call(ctx, t.o.Relay, id, q)
		switch {
		case err != nil:
			failed = cmp.Or(failed, fmt.Errorf("ask server %s what has changed since %s: %w", server, q.From, err))
		case a.Unknown != "":
			reasons = append(reasons, "server "+server+": "+a.Unknown)
		default:
			return a.ChangesAnswer, nil
		}
	}
	if failed != nil { // that server may answer the next call
		return ChangesAnswer{}, failed
	}
	return ChangesAnswer{}, fmt.Errorf("%w: no server knows what has changed since %s (%s)", relay.ErrNotFound, q.From, strings.Join(reasons, "; "))
}

// ServeRemoved answers a RemovedQuery from this server's record of changes.
func (t *Service) ServeRemoved(_ context.Context, q RemovedQuery) (RemovedAnswer, error) {
	if q.Off < 0 || q.FromSeq > q.ToSeq {
		return RemovedAnswer{}, fmt.Errorf("%w: the changes between records %d and %d, from byte %d on", relay.ErrBadRequest, q.FromSeq, q.ToSeq, q.Off)
	}
	page, err := t.sinceRemoved(q)
	if err != nil {
		return RemovedAnswer{Unknown: err.Error()}, nil
	}
	return RemovedAnswer{ChangesAnswer: page}, nil
}

func (t *Service) sinceRemoved(q RemovedQuery) (none ChangesAnswer, err error) {
	if t.o.Store == nil {
		return none, errors.New("it has no copy")
	}
	view, err := t.v.ChangesAfter(q.FromSeq)
	if err != nil {
		return none, err
	}
	defer view.Close()
	// Look for the snapshots only after opening the view, because a resync, which drops them, may have begun meanwhile.
	from, ok := t.o.Store.FindRemoved(q.From, q.FromSeq)
	if !ok {
		return none, errors.New("it does not remember that snapshot")
	}
	own := t.Snapshots()
	i := slices.IndexFunc(own, func(b snapshot.Snapshot) bool { return b.Name == q.To && b.Seq == q.ToSeq })
	if i < 0 || view.Through() < q.ToSeq {
		return none, fmt.Errorf("it lacks snapshot %s, or the changes up to it", q.To)
	}
	return pageOfView(view, q.Off, from.Size, own[i].Size)
}

// pageOfView returns the changed extents from byte off on, for a volume whose size has changed from oldSize to size. The
// added bytes count as changed, as in any other diff.
func pageOfView(view *changes.View, off, oldSize, size int64) (page ChangesAnswer, err error) {
	for x, err := range view.Extents(off, min(oldSize, size)) {
		if err != nil {
			return ChangesAnswer{}, err
		}
		if len(page.Extents) == changesMax {
			page.Next = x.Lo
			return page, nil
		}
		page.Extents = append(page.Extents, x)
	}
	if added := (record.Extent{Lo: max(off, oldSize), Hi: size}); added.Len() > 0 {
		page.Extents = append(page.Extents, added)
	}
	return page, nil
}
