package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/store/reservation"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a poll that found a source for a snapshot that this server lacks. Does: fetches the snapshot page by
// page. Goes to: snapshot.Store.Put, which keeps the position across restarts.

// attempts remembers the earlier attempts to fetch each snapshot, by its record number, so that no fetch repeats in a
// tight loop.
type attempts map[record.Seq]*tries

// tries describes the attempts to fetch one snapshot.
type tries struct {
	failures int   // consecutive failed attempts
	needs    int64 // the free space without which a further attempt is pointless
	fetched  int   // how often the snapshot has been fetched, only to be needed again
	checked  int64 // the highest offset that checkGain has reached
	at       time.Time
}

// spaceError means that a snapshot does not fit.
type spaceError struct{ needs int64 }

func (e *spaceError) Error() string {
	return fmt.Sprintf("the snapshots' disk has no space for %s of old contents of snapshots", units.BytesInText(e.needs))
}

var errDroppedAgain = errors.New("the snapshot was fetched and then dropped again, so the next attempt waits")

// startFetch starts to fetch the wanted snapshots that have a source, unless a fetch is under way or has just failed. A
// partly fetched snapshot goes first, or is abandoned if it is lost.
func (k *Manager) startFetch(wants []want) {
	a, arriving := k.o.Store.Incoming()
	k.mu.Lock()
	defer k.mu.Unlock()
	if st := k.fetching.State(); st.Busy || st.Pausing() {
		return
	}
	if arriving && slices.ContainsFunc(wants, func(w want) bool { return w.Seq == a.Seq && !w.found && (w.lost || w.beyond && a.Next == 0) }) {
		k.fetching.Offer(0, func(context.Context) error { return k.endFetch(0, k.o.Store.Abandon()) })
		return
	}
	wants = slices.DeleteFunc(slices.Clone(wants), func(w want) bool { return len(w.sources) == 0 && !w.found })
	if len(wants) == 0 {
		k.progress = progress{}
		return
	}
	if i := slices.IndexFunc(wants, func(w want) bool { return arriving && w.Seq == a.Seq }); i > 0 {
		wants = slices.Concat(wants[i:i+1], wants[:i], wants[i+1:])
	}
	// A fetch that delays a resync goes before those of other volumes.
	k.fetching.Offer(k.delayed, func(ctx context.Context) error { return k.endFetch(k.fetchAll(ctx, wants)) })
}

// endFetch records the outcome of a fetch, sets the pause before the next one, and returns err. failures counts the
// consecutive failures. An error with failures == 0 means a lack of space.
func (k *Manager) endFetch(failures int, err error) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.progress = progress{}
	switch {
	case err == nil:
		k.pause.Store(0)
	case failures == 0:
		k.fetching.Pause(spaceRetry)
	default:
		k.fetching.Pause(backoff.Between(retryMin, retryMax).After(failures + 1))
	}
	if failures == 0 || failures >= skipAfter {
		k.progress.obstacle = err
	}
	return err
}

// fetchAll fetches the wanted snapshots in order, so that each can be stored as a difference from the one before. It
// stops at a failure, but skips a snapshot that has failed skipAfter times.
func (k *Manager) fetchAll(ctx context.Context, wants []want) (failures int, first error) {
	own := &Report{Inventory: k.o.Store.Inventory()}
	k.attempts.forgetUnknown(own.Inventory)
	for _, w := range wants {
		if now, has := find(own.Have, w.Snapshot); has != w.Damaged || has && now.Layer != w.Layer {
			continue // the snapshot was fetched or dropped while the poll ran
		}
		t := k.attempts.of(w.Seq)
		err := k.fetch(ctx, &w, t)
		if space, ok := errors.AsType[*spaceError](err); ok {
			t.needs = space.needs
			return 0, errors.Join(err, k.o.Store.Abandon())
		}
		switch {
		case err == nil:
			*t = tries{fetched: t.fetched + 1, at: time.Now()}
		case errors.Is(err, errNoGain):
			*t = tries{}
		case errors.Is(err, snapshot.ErrGone): // removed or dropped meanwhile
			if now := (&Report{Inventory: k.o.Store.Inventory()}); now.lists(w.Snapshot) {
				t.fetched++
				t.at = time.Now()
				return 1, err
			}
		case errors.Is(err, errDroppedAgain):
			return 0, err
		default:
			k.o.Logger.Debug("snapshot is not fetched yet", "snapshot", w.Name, "err", err)
			t.failures++
			if t.failures < skipAfter || ctx.Err() != nil {
				return t.failures, err
			}
			failures = max(failures, t.failures)
			first = cmp.Or(first, err)
		}
	}
	return failures, errors.Join(first, k.o.Store.Sync())
}

func (a attempts) of(seq record.Seq) *tries {
	if a[seq] == nil {
		a[seq] = new(tries)
	}
	return a[seq]
}

// forgetUnknown forgets the attempts at snapshots that own no longer lists.
func (a attempts) forgetUnknown(own snapshot.Inventory) {
	known := map[record.Seq]bool{}
	for _, b := range slices.Concat(own.Have, own.Missing) {
		known[b.Seq] = true
	}
	maps.DeleteFunc(a, func(seq record.Seq, _ *tries) bool { return !known[seq] })
}

// isBackingOff reports whether the next fetch must wait, because the snapshot was repeatedly fetched and dropped again.
// A single drop may be chance, and causes no wait.
func (t *tries) isBackingOff(now time.Time) bool {
	return t.fetched > 1 && now.Sub(t.at) < backoff.Between(againMin, againMax).After(t.fetched-1)
}

// fetch fetches a missing snapshot, or mends a damaged one.
func (k *Manager) fetch(ctx context.Context, w *want, t *tries) (err error) {
	if needs := max(t.needs, blockBytes); !k.o.Store.Fits(needs) {
		return &spaceError{needs}
	}
	if t.isBackingOff(time.Now()) {
		return errDroppedAgain
	}
	x := &fetchAttempt{Manager: k, want: w, tries: t, silent: map[record.ServerID]error{}}
	defer x.close()
	if w.found {
		return x.fromFound(ctx)
	}
	if err := x.begin(); err != nil {
		return err
	}
	if !w.Damaged {
		return x.fromSources(ctx)
	}
	resumed := x.a.Next > 0 // the earlier attempt may have had other sources
	if err = x.mend(ctx); errors.Is(err, snapshot.ErrUnlisted) {
		err = x.fromSources(ctx)
	}
	switch {
	case errors.Is(err, errNoGain):
		return cmp.Or(x.noteExhausted(), k.o.Store.Abandon(), errNoGain)
	case err == nil && x.a.Damaged && !resumed:
		_ = x.noteExhausted() // the next attempt asks the sources that did not answer
	}
	return err
}

// begin starts to store the snapshot, or continues where an earlier attempt has stopped.
func (x *fetchAttempt) begin() (err error) {
	var ok bool
	x.a, ok = x.o.Store.Incoming()
	if !ok || x.a.Seq != x.want.Seq {
		x.a, err = x.o.Store.Begin(x.want.Snapshot, x.want.onDamage, func() (record.Seq, bool) { return x.o.Applier.Applying(), x.v.Consistent() })
	}
	return err
}

// fromSources fetches the snapshot from the first source that can send it.
func (x *fetchAttempt) fromSources(ctx context.Context) (err error) {
	var unlisted []record.ServerID
	for _, h := range x.want.sources {
		if err = x.list(ctx, h.id); errors.Is(err, snapshot.ErrUnlisted) {
			unlisted = append(unlisted, h.id)
		} else if endsFetch(err) {
			return err
		}
	}
	// Retry before comparing all blocks: a source may recover or catch up, and can then list the changes.
	mayRecover := len(unlisted) < len(x.want.sources) && x.tries.failures < skipAfter
	mayCatchUp := x.tries.failures < compareAfter && !x.a.Compared && !x.want.stale
	if mayRecover || mayCatchUp {
		return err
	}
	for _, id := range unlisted {
		if err = x.compare(ctx, id); endsFetch(err) {
			break
		}
	}
	return err
}

// endsFetch reports whether err ends the fetch, because asking another source could not change the outcome.
func endsFetch(err error) bool {
	_, full := errors.AsType[*spaceError](err)
	return err == nil || full || errors.Is(err, snapshot.ErrGone)
}

// fetchAttempt is one attempt to fetch a snapshot.
type fetchAttempt struct {
	*Manager
	want    *want
	a       snapshot.Incoming
	tries   *tries
	stored  atomic.Int64 // the bytes stored in this attempt
	arrived uint64       // the bytes received since the last page was stored

	readFound func(*Query) (page, error) // if not nil, it answers in place of a server

	own      *snapshot.View            // the damaged local snapshot, once it is needed
	silent   map[record.ServerID]error // why a source has not answered a request for unreadable blocks
	salvaged bool                      // a source has supplied a block that was unreadable
}

func (x *fetchAttempt) close() {
	x.o.Reservations.Return(x.key())
	if x.own != nil {
		x.own.Close()
	}
}

// list fetches the blocks that were written between the snapshot and its base, the newer local state on top of which it
// is stored.
func (x *fetchAttempt) list(ctx context.Context, from record.ServerID) error {
	status, err := x.v.StatusSoon(ctx)
	for done := false; err == nil && !done; {
		done, err = x.step(ctx, from, Query{Epoch: status.Epoch, Through: x.a.Through, BaseTime: x.a.BaseTime})
	}
	return err
}

// compare fetches the blocks in which the snapshot differs from its base, the newer local state on top of which it is
// stored. The source cannot list those blocks, because it has not seen the writes since it fell behind or was replaced.
// So both servers read all their data and compare hashes.
func (x *fetchAttempt) compare(ctx context.Context, from record.ServerID) error {
	if err := x.awaitCheckpoint(ctx); err != nil {
		return err
	}
	below, err := x.o.Store.LookBelow(x.a)
	if err != nil {
		return err
	}
	defer below.Close()
	buf := make([]byte, compareBytes)
	for done := false; err == nil && !done; {
		var q Query
		if q, err = describe(below, x.a.Next, buf); err == nil {
			done, err = x.step(ctx, from, q)
		}
	}
	return err
}

// describe returns a query with the hashes of the blocks from off on, or with the end of a long run of zeroes.
func describe(v *snapshot.View, off int64, buf []byte) (q Query, err error) {
	if q.End, err = zeroesUntil(v, off, v.Size); err != nil || q.End-off >= compareBytes {
		return q, err
	}
	q.End = min(off+compareBytes, v.Size)
	if err = v.ReadAt(buf[:q.End-off], off); snapshot.IsUnreadable(err) {
		q.Hashes = make([]byte, (q.End-off+blockBytes-1)/blockBytes*8) // these match no block, so the source sends all
		return q, nil
	} else if err != nil {
		return q, err
	}
	for block := range slices.Chunk(buf[:q.End-off], blockBytes) {
		q.Hashes = appendHash(q.Hashes, block)
	}
	return q, nil
}

// awaitCheckpoint waits until the image is fsynced through the base of the incoming snapshot, so that no restart can
// redo those records.
func (x *fetchAttempt) awaitCheckpoint(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, pageWait)
	defer cancel()
	err := x.o.Applier.Reach(ctx, x.a.Through)
	for err == nil {
		if status, err := x.v.StatusSoon(ctx); err != nil || status.Checkpoint >= x.a.Through {
			return err
		}
		if err = x.v.Checkpoint(); !clock.Sleep(ctx, pauseMin) {
			return ctx.Err()
		}
	}
	return err
}

// step fetches the next page of the snapshot from a server, and stores it. done is set after the last page.
func (x *fetchAttempt) step(ctx context.Context, from record.ServerID, q Query) (done bool, err error) {
	q.Off = x.a.Next
	end, err := x.fetchGate.Step(ctx, pageBytes)
	if err != nil {
		return false, err
	}
	defer end()
	p, err := x.askPage(ctx, from, q)
	if err == nil {
		p.recs, err = x.salvage(ctx, p.recs, from)
	}
	if err == nil {
		err = x.put(p, from, q.End != 0)
	}
	return p.next == x.want.Size, err
}

// askPage asks a server for a page of the snapshot.
func (x *fetchAttempt) askPage(ctx context.Context, from record.ServerID, q Query) (page, error) {
	if x.readFound != nil {
		return x.readFound(&q)
	}
	w := x.want
	q.Name = w.Name
	q.Seq = w.Seq
	q.Time = w.Time
	body, err := PageRoute.On(x.v.Name(), x.v.UUID()).Within(pageWait).Call(ctx, x.o.Relay, from, q)
	if err != nil {
		return page{}, fmt.Errorf("ask server %s: %w", from, err)
	}
	p, err := decodePage(body)
	switch {
	case err != nil:
		return p, fmt.Errorf("the answer of server %s: %w", from, err)
	case p.unlisted:
		return p, fmt.Errorf("server %s: %w", from, snapshot.ErrUnlisted)
	case p.next <= q.Off && p.next < w.Size:
		return p, fmt.Errorf("the snapshot's transfer makes no progress: server %s continues at byte %d after byte %d", from, p.next, q.Off)
	}
	x.arrived += uint64(len(body))
	return p, nil
}

// put stores the next page of the snapshot.
func (x *fetchAttempt) put(p page, from record.ServerID, compared bool) (err error) {
	if x.a.Next == 0 && !x.takeSpace(p.bytes) {
		return &spaceError{x.withMargin(p.bytes)}
	}
	for _, rec := range p.recs {
		x.stored.Add(int64(len(rec.Raw)))
	}
	if x.a, err = x.o.Store.Put(x.a, p.recs, p.next, compared); errors.Is(err, snapshot.ErrNoSpace) {
		return &spaceError{x.withMargin(max(p.bytes, x.stored.Load()))}
	} else if err != nil {
		return err
	}
	x.received.Add(x.arrived)
	x.arrived = 0
	x.noteProgress(progress{name: x.want.Name, source: from, done: p.next, total: x.want.Size})
	return nil
}

// key names this fetch in the reservation ledger.
func (x *fetchAttempt) key() string { return reservation.Key("bookmark", fmt.Sprintf("%p", x)) }

// takeSpace reserves disk space for the snapshot, and reports whether it fits beside the other reservations.
func (x *fetchAttempt) takeSpace(bytes int64) bool {
	grant, err := x.o.Reservations.Take(x.key(), reservation.SpaceRequest{On: x.o.Disk(), Request: placement.Request{Bytes: x.stored.Load() + bytes}, Arrived: x.stored.Load})
	return err == nil && x.o.Store.Fits(x.withMargin(bytes)+grant.ComingBytes)
}

// withMargin returns the free space that is required to fetch a snapshot of that size. The margin is there because
// dropping the snapshot then frees less than a new fetch requires. So a dropped snapshot is not fetched again until
// other space is freed.
func (k *Manager) withMargin(bytes int64) int64 { return bytes + min(bytes, k.o.Store.Disk().Reserve) }
