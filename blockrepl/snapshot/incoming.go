package snapshot

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: package transfer, with a missing or damaged snapshot and its blocks from another server. Does: stores the
// blocks as a layer, which holds the snapshot's differences from a newer snapshot or from the current image. Goes to:
// the list of snapshots, once all blocks are durable.

// ErrNoSpace means that a snapshot does not fit in the space that old contents may use. Nothing is evicted for it.
var ErrNoSpace = errors.New("too little free space for old contents (the overwritten blocks that snapshots keep)")

// layersMax bounds the layers, so that the list of snapshots and layers fits in one meta value of the journal. The
// layer of a removed snapshot counts for as long as an older snapshot builds on it.
const layersMax = 2 * snapshotsMax

// Incoming is the progress of the one snapshot that is being fetched.
type Incoming struct {
	layer
	After record.Seq `json:"after"` // the value that Snapshot.After gets once the snapshot is complete
	// BaseTime is the time of the snapshot at Through, which the incoming snapshot builds on. It is 0 if the incoming
	// snapshot builds on the image as it was at that sequence number.
	BaseTime int64 `json:"base_time,omitempty"`
	Next     int64 `json:"next,omitempty"`    // all blocks below this offset are durable
	Damaged  bool  `json:"damaged,omitempty"` // some of its blocks will be unreadable
	// Set if a compaction copies the snapshot from this server's own logs, instead of fetching it from another server.
	Local bool `json:"local,omitempty"`
}

// Incoming returns the progress of the snapshot that is being fetched from another server, or false if there is none.
// The fetch may have begun before the last restart.
func (p *Store) Incoming() (Incoming, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.snapshots.Incoming == nil || p.snapshots.Incoming.Local {
		return Incoming{}, false
	}
	return *p.snapshots.Incoming, true
}

// Begin starts to fetch a missing or damaged snapshot, and abandons any other fetch. The snapshot builds on the next
// newer one. If this server has none, Begin starts to save old contents and calls present. present must return a
// sequence number above which the image has no change, or false if the image is inconsistent. If damaged is set, the
// snapshot may build on a damaged named snapshot, and is then damaged too. Nothing mends an automatic snapshot.
func (p *Store) Begin(b Snapshot, damaged bool, present func() (record.Seq, bool)) (Incoming, error) {
	p.changeLock <- struct{}{}
	defer p.unlockChanges()
	return p.begin(b, func(o Snapshot) bool { return !o.Damaged || damaged && !o.Automatic() }, present)
}

func (p *Store) begin(b Snapshot, mayRestOn func(Snapshot) bool, present func() (record.Seq, bool)) (Incoming, error) {
	if err := p.abandon(); err != nil {
		return Incoming{}, err
	}
	missing := slices.ContainsFunc(p.snapshots.Missing, b.Same)
	switch {
	case !missing && !slices.ContainsFunc(p.snapshots.List, b.Same):
		return Incoming{}, fmt.Errorf("%w: %s", ErrGone, b.Name)
	case len(p.snapshots.Layers) >= layersMax:
		return Incoming{}, fmt.Errorf("this server has too many snapshots of the volume: the limit is %d", snapshotsMax)
	}
	if err := p.makeFetched(); err != nil {
		return Incoming{}, err
	}
	a := Incoming{layer: layer{Seq: b.Seq}}
	if i := slices.IndexFunc(p.snapshots.List, func(o Snapshot) bool { return o.Seq > b.Seq && mayRestOn(o) }); i >= 0 {
		base := p.snapshots.List[i]
		a.Through = base.Seq
		a.BaseTime = base.Time
		a.Base = base.Layer
		a.After = base.After
		a.Damaged = base.Damaged
	} else {
		// End the store's idle state, so that Keep saves the old contents of every further write, and only then call
		// present. The record number that present returns then includes every write for which Keep saved nothing.
		p.idle.Store(false)
		p.setSince(blocks{})
		ok := false
		a.Through, ok = present()
		if !ok || a.Through < b.Seq {
			return Incoming{}, errors.New("the image here is not up to date yet, so the snapshot cannot be fetched now")
		}
		a.After = p.log.Load().Last().Seq
	}
	p.change(func() { p.snapshots.begin(b, missing, new(a)) })
	p.unstored = true
	return a, nil
}

// begin registers a as the incoming snapshot. A missing snapshot also gets a hidden entry in the list, so that Keep
// saves the old contents that it needs.
func (s *snapshots) begin(b Snapshot, missing bool, a *Incoming) {
	s.Incoming = a
	if !missing {
		return
	}
	if i := s.nextToEvict(); len(s.List) >= snapshotsMax && i >= 0 {
		s.List = slices.Delete(slices.Clone(s.List), i, i+1)
	}
	s.List = insert(s.List, Snapshot{Name: b.Name, Seq: b.Seq, Time: b.Time, Size: b.Size, After: a.After, Layer: a.Base, Partial: true})
}

// makeFetched opens the log that stores the blocks of snapshots fetched from other servers. It makes the log's record
// numbers begin after fetchedBase.
func (p *Store) makeFetched() error {
	if p.fetched.Load() == nil {
		if err := p.loadFetched(); err != nil {
			return err
		}
	}
	log := p.fetched.Load()
	if log.Last().Seq >= fetchedBase {
		return nil
	}
	w, err := log.Write(journal.Batch{Reset: &record.Pos{Seq: fetchedBase}, Meta: []journal.MetaOp{{Key: MetaKey, Value: []byte("fetched")}}})
	if err != nil {
		return fmt.Errorf("make the log of fetched snapshot contents: %w", err)
	}
	p.pending = append(p.pending, w)
	return nil
}

// Abandon gives up the fetch of a snapshot, if one is in progress, and frees its space.
func (p *Store) Abandon() error {
	p.changeLock <- struct{}{}
	defer p.unlockChanges()
	if a := p.snapshots.Incoming; a != nil && a.Local {
		return nil
	}
	return p.abandon()
}

func (p *Store) abandon() error {
	if p.snapshots.Incoming == nil {
		return nil
	}
	p.change(func() { p.snapshots.Incoming = nil })
	if err := p.storeAndTrim(); err != nil {
		return err
	}
	return p.awaitDurable()
}

// Put stores the incoming snapshot's blocks between the offsets a.Next and next, and returns once they are durable.
// recs ascend by offset and have no sequence numbers; a trim stands for content that no server can read. If next is the
// snapshot's size, the snapshot is complete. Put returns ErrGone if a is no longer the incoming snapshot. Only one
// goroutine may call Begin and Put.
func (p *Store) Put(a Incoming, recs []*record.Record, next int64, compared bool) (Incoming, error) {
	to, w, err := p.putRecords(a, recs, next)
	if err == nil && w != nil {
		err = w.Wait() // Wait without changeLock, because client writes need that lock.
	}
	if err != nil {
		return a, err
	}
	p.changeLock <- struct{}{}
	defer p.unlockChanges()
	b, err := p.snapshots.incomingEntry(a)
	if err != nil {
		return a, err
	}
	to.Compared = to.Compared || compared
	to.Damaged = to.Damaged || p.snapshots.Incoming.Damaged
	p.unstored = true
	if next < b.Size {
		p.change(func() { *p.snapshots.Incoming = to })
		return to, nil
	}
	p.unsynced.Store(true)
	p.change(func() { p.snapshots.complete(&to) })
	if b.Partial {
		return to, nil
	}
	for _, v := range p.openViews() {
		if v.below.Seq == b.Seq && !a.Local {
			v.end("snapshot " + b.Name + " was fetched again")
		}
	}
	return to, p.storeAndTrim()
}

// putRecords writes recs, and a list that indexes them, to the log of layers without waiting. It returns the progress
// that the incoming snapshot will have once they are durable.
func (p *Store) putRecords(a Incoming, recs []*record.Record, next int64) (Incoming, *journal.Pending, error) {
	p.changeLock <- struct{}{}
	defer p.unlockChanges()
	b, err := p.snapshots.incomingEntry(a)
	if err != nil {
		return a, nil, err
	}
	log := p.fetched.Load()
	last := log.Last()
	bytes := int64(0)
	list := make([]content, len(recs))
	for i, rec := range recs {
		if !rec.Kind.ChangesImage() || rec.Offset < a.Next || rec.Kind != record.KindZero && rec.Length > pieceBytes {
			return a, nil, fmt.Errorf("%w: a fetched record is out of place: %v of %d bytes at %d, after byte %d of a snapshot", record.ErrCorrupt, rec.Kind, rec.Length, rec.Offset, a.Next)
		}
		a.Next = rec.Offset + rec.Length
		a.Damaged = a.Damaged || rec.Kind == record.KindTrim
		list[i] = content{piece{rec.Extent(), last.Seq + 1 + record.Seq(i)}, a.Through}
		bytes += int64(len(rec.Raw))
	}
	switch {
	case next < a.Next || next > b.Size || len(recs) >= record.MaxState/contentBytes:
		return a, nil, fmt.Errorf("%w: a fetched part of a snapshot is out of bounds: %d blocks up to byte %d end at %d, in a snapshot of %d", record.ErrCorrupt, len(recs), next, a.Next, b.Size)
	case a.Local && bytes > compactSpace(p.space.Load().Disk()), !a.Local && bytes > p.FreeSpace():
		return a, nil, ErrNoSpace
	}
	a.Next = next
	if len(recs) == 0 && a.First != 0 {
		return a, nil, nil
	}
	recs = append(recs, record.NewState(record.KindMembers, encodeList(a.Last, list)))
	p.sealIn(log, recs)
	w, err := log.Write(journal.Batch{Records: recs, Pack: true})
	if errors.Is(err, journal.ErrNoSpace) {
		err = ErrNoSpace
	}
	a.Last = log.Last().Seq
	a.First = cmp.Or(a.First, last.Seq+1)
	return a, w, err
}

// incomingEntry returns the list's entry for the snapshot that a fetches. It returns ErrGone if a is no longer the
// current fetch.
func (s *snapshots) incomingEntry(a Incoming) (Snapshot, error) {
	i := slices.IndexFunc(s.List, func(b Snapshot) bool { return b.Seq == a.Seq })
	if now := s.Incoming; i < 0 || now == nil || now.layer != a.layer || now.Next != a.Next || now.Local != a.Local {
		return Snapshot{}, fmt.Errorf("%w: number %d", ErrGone, a.Seq)
	}
	return s.List[i], nil
}

// complete makes the incoming snapshot readable: it adds the layer, and removes the snapshot from the missing ones.
func (s *snapshots) complete(a *Incoming) {
	s.List = slices.Clone(s.List)
	s.Layers = append(slices.Clone(s.Layers), a.layer)
	s.Incoming = nil
	b := &s.List[slices.IndexFunc(s.List, func(b Snapshot) bool { return b.Seq == a.Seq })]
	if i := slices.IndexFunc(s.Missing, b.Same); i >= 0 {
		*b = s.Missing[i].bare() // this entry has the snapshot's current retention and hold
		s.Missing = slices.Delete(s.Missing, i, i+1)
	}
	b.After = a.After
	b.Layer = a.First
	b.Damaged = a.Damaged
}

// Sync returns once every snapshot that Inventory has shown is durable. Put leaves storing the list of snapshots to
// Sync and Tidy, because a list of a thousand snapshots is too large to be written after each fetch.
func (p *Store) Sync() error {
	return p.SyncWithin(context.Background())
}

// SyncWithin is like Sync, but waits for the store's lock, which others hold during disk I/O, only until ctx ends.
func (p *Store) SyncWithin(ctx context.Context) error {
	if !p.unsynced.Load() {
		return nil
	}
	if err := clock.Take(ctx, p.changeLock); err != nil {
		return fmt.Errorf("store the list of snapshots: %w", err)
	}
	defer p.unlockChanges()
	p.owed = p.owed || p.unstored
	err := p.awaitDurable()
	p.unsynced.Store(err != nil)
	return err
}

// LookBelow opens a view of the state that the incoming snapshot a builds on. The image's checkpoint must have reached
// a.Through, because otherwise the redo after a crash would take the image through other states.
func (p *Store) LookBelow(a Incoming) (*View, error) {
	p.mu.Lock()
	b, err := p.snapshots.incomingEntry(a)
	p.mu.Unlock()
	if err != nil {
		return nil, err
	}
	b.After = a.After
	b.Layer = a.Base
	return p.lookAlone(b, nil)
}
