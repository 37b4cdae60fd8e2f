package transfer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/blockrun"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: fetch.go on another server. Does: reads the blocks of a snapshot that were written before the asker's
// state, or that differ from its hashes. Goes to: that server, as a page.

// ServePage returns the next page of a snapshot's blocks to another server. It waits for one of this server's slots for
// answers, and yields to client I/O as a resync does.
func (k *Manager) ServePage(ctx context.Context, q Query) (relay.Bytes, error) {
	if k.o.Store == nil {
		return nil, fmt.Errorf("%w: %s", snapshot.ErrGone, q.Name)
	}
	own := k.o.Store.Snapshots()
	b, ok := find(own, q.snapshot())
	blocks := (q.End - q.Off + blockBytes - 1) / blockBytes
	switch {
	case !ok:
		return nil, fmt.Errorf("%w: %s", snapshot.ErrGone, q.Name)
	case q.Off < 0 || q.Off > b.Size || q.End != 0 && (q.End <= q.Off || q.End > b.Size),
		len(q.Hashes) > 0 && (int64(len(q.Hashes)) != 8*blocks || q.End-q.Off > compareBytes):
		return nil, fmt.Errorf("%w: cannot serve bytes %d to %d of snapshot %s, with %d bytes of hashes", relay.ErrBadRequest, q.Off, q.End, q.Name, len(q.Hashes))
	case q.End == 0 && !k.knowsChanges(ctx, &q, own):
		return (&page{unlisted: true}).encode(k.v.UUID()), nil
	case q.End != 0 && !k.reapplied(ctx, b.Seq):
		return nil, fmt.Errorf("server %s has not applied record number %d again since its restart, so it cannot supply the snapshot yet", k.o.Self, b.Seq)
	}
	if err := k.o.Transfers.answers.take(ctx, k.o.Limit); err != nil {
		return nil, err
	}
	defer k.o.Transfers.answers.release()
	read := k.listed
	if q.End != 0 {
		read = k.compared
	}
	var p page
	err := k.serveGate.Serve(ctx, pageBytes, func() (err error) {
		p, err = read(b, &q)
		return err
	})
	if errors.Is(err, snapshot.ErrUnlisted) {
		p = page{unlisted: true}
		err = nil
	}
	if err != nil {
		return nil, err
	}
	return p.encode(k.v.UUID()), nil
}

// reapplied reports whether the image holds the records through seq, the number of a local snapshot. After a restart it
// may not, so reapplied asks for those records to be applied again, and waits briefly.
func (k *Manager) reapplied(ctx context.Context, seq record.Seq) bool {
	if k.o.Applier.Applied() >= seq {
		return true
	}
	k.v.Post(replica.Reapply{Through: seq})
	ctx, cancel := context.WithTimeout(ctx, reachWait)
	defer cancel()
	return k.o.Applier.Reach(ctx, seq) == nil
}

// knowsChanges reports whether this server has seen every write up to the state of the server that sent q. Only then
// can it list the blocks that changed between the snapshot and that state.
func (k *Manager) knowsChanges(ctx context.Context, q *Query, own []snapshot.Snapshot) bool {
	if slices.ContainsFunc(own, func(b snapshot.Snapshot) bool { return b.Seq == q.Through && b.Time == q.BaseTime }) {
		return true
	}
	// A witness takes on each epoch, but its records end where it was last a copy, perhaps in an abandoned history.
	if status, err := k.v.StatusSoon(ctx); err != nil || status.Epoch != q.Epoch || !slices.Contains(status.Config.Copies(), k.o.Self) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, reachWait)
	defer cancel()
	return k.o.Applier.Reach(ctx, q.Through) == nil
}

// listed returns a page of the blocks that were overwritten between snapshot b and the asker's state. It reads again if
// a new snapshot is taken meanwhile, because the writes after the new snapshot must not count as changes before it.
func (k *Manager) listed(b snapshot.Snapshot, q *Query) (p page, err error) {
	end := func() record.Seq { return k.o.Store.DeltaEnd(max(q.Through, b.Seq+1)) }
	for range 2 {
		d, ok := k.open.take(sourceKey{b.Seq, end(), false}).(*snapshot.Delta)
		if !ok {
			if d, err = k.o.Store.Delta(b, q.Through); err != nil {
				return p, err
			}
		}
		p.bytes = d.Bytes
		p.recs, p.next, err = d.Read(q.Off, pageBytes)
		k.open.put(sourceKey{b.Seq, d.Until, false}, d, err == nil && p.next < b.Size)
		if err != nil || d.Until == end() {
			break
		}
	}
	return p, err
}

// compared returns a page of the blocks of snapshot b whose hashes differ from the asker's.
func (k *Manager) compared(b snapshot.Snapshot, q *Query) (p page, err error) {
	key := sourceKey{b.Seq, 0, true}
	v, ok := k.open.take(key).(*snapshot.View)
	if !ok {
		if v, err = k.o.Store.LookAt(b, b.Seq); err != nil {
			return p, err
		}
	}
	defer func() { k.open.put(key, v, err == nil && p.next < b.Size) }()
	return comparedPage(v, q, k.v.Checkpoint)
}

// comparedPage is compared for an open view. checkDisk returns an error if the view's disk has failed.
func comparedPage(v *snapshot.View, q *Query, checkDisk func() error) (p page, err error) {
	p.next = q.Off
	if len(q.Hashes) == 0 {
		if p.next, err = zeroesUntil(v, q.Off, q.End); err != nil || p.next == q.End {
			return p, err
		}
	}
	recs, err := v.Records(nil, record.Extent{Lo: p.next, Hi: min(q.End, p.next+compareBytes)})
	if err == nil && slices.ContainsFunc(recs, isUnreadable) {
		err = checkDisk() // call no block lost if the whole disk has failed, because the disk may come back
	}
	for _, rec := range recs {
		p.next = rec.Extent().Hi
		if err == nil {
			p.recs, err = appendDiffering(p.recs, rec, q)
		}
	}
	return p, err
}

// zeroesUntil returns the end of the whole blocks from off on that are known to be zero, at most end.
func zeroesUntil(v *snapshot.View, off, end int64) (int64, error) {
	to, zero, err := v.Segment(off, end)
	switch {
	case err != nil || !zero:
		return off, err
	case to == end:
		return end, nil
	}
	return max(off, to/blockBytes*blockBytes), nil
}

// appendDiffering appends to list a write for each run of blocks in rec that differ from the asker's hashes in q.
func appendDiffering(list []*record.Record, rec *record.Record, q *Query) ([]*record.Record, error) {
	if rec.Kind == record.KindTrim {
		return append(list, rec), nil
	}
	data, err := rec.Payload(nil)
	if rec.Kind == record.KindZero {
		data = make([]byte, rec.Length)
		err = nil
	}
	if err != nil {
		return list, err
	}
	isSame := func(block record.Extent) bool {
		if len(q.Hashes) == 0 {
			return record.IsZero(data[block.Lo:block.Hi])
		}
		i := (rec.Offset + block.Lo - q.Off) / blockBytes * 8
		return bytes.Equal(appendHash(nil, data[block.Lo:block.Hi]), q.Hashes[i:i+8])
	}
	for x, same := range blockrun.Split(record.Extent{Hi: int64(len(data))}, blockBytes, isSame) {
		if !same {
			list = append(list, record.NewWrite(rec.Offset+x.Lo, bytes.Clone(data[x.Lo:x.Hi])))
		}
	}
	return list, nil
}

// openSources keeps snapshots open between two queries, because opening one indexes all its blocks.
type openSources struct {
	mu   sync.Mutex // guards the cache; never held during I/O
	list []openSource
}

type sourceKey struct {
	seq, until record.Seq
	compared   bool
}

type source interface{ Close() }

type openSource struct {
	source
	key  sourceKey
	used time.Time
}

// take removes an open snapshot from the cache and returns it, or returns nil if it is not cached.
func (o *openSources) take(key sourceKey) source {
	o.mu.Lock()
	defer o.mu.Unlock()
	i := slices.IndexFunc(o.list, func(s openSource) bool { return s.key == key })
	if i < 0 {
		return nil
	}
	s := o.list[i].source
	o.list = slices.Delete(o.list, i, i+1)
	return s
}

// put caches s if more queries will follow and the cache has space, or else closes it.
func (o *openSources) put(key sourceKey, s source, more bool) {
	o.mu.Lock()
	more = more && len(o.list) < openMax
	if more {
		o.list = append(o.list, openSource{s, key, time.Now()})
	}
	o.mu.Unlock()
	if !more {
		s.Close()
	}
}

func (o *openSources) closeIdle(after time.Duration) {
	o.mu.Lock()
	n := 0
	for n < len(o.list) && time.Since(o.list[n].used) >= after {
		n++
	}
	idle := slices.Clone(o.list[:n])
	o.list = slices.Delete(o.list, 0, n)
	o.mu.Unlock()
	for _, s := range idle {
		s.Close()
	}
}
