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
	at       time.Time
}

// spaceError means that a snapshot does not fit.
type spaceError struct{ needs int64 }

func (e *spaceError) Error() string {
	return fmt.Sprintf("the journal's disk has no space for %s of old contents of snapshots", units.BytesInText(e.needs))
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
	if arriving && slices.ContainsFunc(wants, func(w want) bool { return w.Seq == a.Seq && w.lost }) {
		k.fetching.Offer(0, func(context.Context) error { return k.endFetch(0, k.o.Store.Abandon()) })
		return
	}
	wants = slices.DeleteFunc(slices.Clone(wants), func(w want) bool { return len(w.sources) == 0 })
	if len(wants) == 0 {
		k.progress = progress{at: k.progress.at}
		return
	}
	if i := slices.IndexFunc(wants, func(w want) bool { return arriving && w.Seq == a.Seq }); i > 0 {
		wants = slices.Concat(wants[i:i+1], wants[:i], wants[i+1:])
	}
	k.fetching.Offer(0, func(ctx context.Context) error { return k.endFetch(k.fetchAll(ctx, wants)) })
}

// endFetch records the outcome of a fetch, sets the pause before the next one, and returns err. failures counts the
// consecutive failures. An error with failures == 0 means a lack of space.
func (k *Manager) endFetch(failures int, err error) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.progress = progress{at: k.progress.at}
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
		if own.has(w.Snapshot, true) {
			continue // the snapshot was fetched while the poll ran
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
		case errors.Is(err, snapshot.ErrGone): // removed or dropped meanwhile
			if now := (&Report{Inventory: k.o.Store.Inventory()}); now.lists(w.Snapshot) {
				t.fetched++
				t.at = time.Now()
				return 1, err
			}
		case errors.Is(err, errDroppedAgain):
			return 0, err
		default:
			k.o.Logger.Debug("snapshot is not fetched yet", "bookmark", w.Name, "err", err)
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

// fetch fetches one snapshot, from the first source that can send it.
func (k *Manager) fetch(ctx context.Context, w *want, t *tries) (err error) {
	if needs := max(t.needs, blockBytes); !k.o.Store.Fits(needs) {
		return &spaceError{needs}
	}
	if t.isBackingOff(time.Now()) {
		return errDroppedAgain
	}
	x := &fetchAttempt{Manager: k, want: w}
	defer k.o.Reservations.Return(x.key())
	ok := false
	x.a, ok = k.o.Store.Incoming()
	if !ok || x.a.Seq != w.Seq {
		x.a, err = k.o.Store.Begin(w.Snapshot, w.damaged, func() (record.Seq, bool) { return k.o.Applier.Applying(), k.v.Consistent() })
		if err != nil {
			return err
		}
	}
	var unlisted []record.ServerID
	for _, id := range w.sources {
		if err = x.list(ctx, id); errors.Is(err, snapshot.ErrUnlisted) {
			unlisted = append(unlisted, id)
		} else if endsFetch(err) {
			return err
		}
	}
	if len(unlisted) < len(w.sources) || t.failures < compareAfter && !x.a.Compared {
		return err // retry before comparing all blocks: a lagging source may catch up, and can then list the changes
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
	want   *want
	a      snapshot.Incoming
	stored atomic.Int64 // the bytes received in this attempt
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
	if err = v.ReadAt(buf[:q.End-off], off); err != nil {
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
	w := x.want
	q.Name = w.Name
	q.Seq = w.Seq
	q.Time = w.Time
	q.Off = x.a.Next
	end, err := x.fetchGate.Step(ctx, pageBytes)
	if err != nil {
		return false, err
	}
	defer end()
	body, err := PageRoute.On(x.v.Name(), x.v.UUID()).Within(pageWait).Call(ctx, x.o.Relay, from, q)
	if err != nil {
		return false, fmt.Errorf("ask server %s: %w", from, err)
	}
	p, err := decodePage(body)
	switch {
	case err != nil:
		return false, fmt.Errorf("the answer of server %s: %w", from, err)
	case p.unlisted:
		return false, fmt.Errorf("server %s: %w", from, snapshot.ErrUnlisted)
	case p.next <= q.Off && p.next < w.Size:
		return false, fmt.Errorf("the snapshot's transfer makes no progress: server %s continues at byte %d after byte %d", from, p.next, q.Off)
	case !w.damaged && slices.ContainsFunc(p.recs, func(r *record.Record) bool { return r.Kind == record.KindTrim }):
		return false, fmt.Errorf("server %s: %w", from, snapshot.ErrLost)
	case q.Off == 0 && !x.takeSpace(p.bytes):
		return false, &spaceError{x.withMargin(p.bytes)}
	}
	x.stored.Add(int64(len(body)))
	if x.a, err = x.o.Store.Put(x.a, p.recs, p.next, q.End != 0); errors.Is(err, snapshot.ErrNoSpace) {
		return false, &spaceError{x.withMargin(max(p.bytes, x.stored.Load()))}
	} else if err != nil {
		return false, err
	}
	x.noteProgress(progress{name: w.Name, source: from, done: p.next, total: w.Size, at: time.Now()})
	x.received.Add(uint64(len(body)))
	return p.next == w.Size, nil
}

// key names this fetch in the reservation ledger.
func (x *fetchAttempt) key() string { return reservation.Key("bookmark", fmt.Sprintf("%p", x)) }

// takeSpace reserves disk space for the snapshot, and reports whether it fits beside the other reservations.
func (x *fetchAttempt) takeSpace(bytes int64) bool {
	grant, err := x.o.Reservations.Take(x.key(), reservation.SpaceRequest{On: reservation.Journal, Request: placement.Request{Bytes: x.stored.Load() + bytes}, Arrived: x.stored.Load})
	return err == nil && x.o.Store.Fits(x.withMargin(bytes)+grant.ComingBytes)
}

// withMargin returns the free space that is required to fetch a snapshot of that size. The margin is there because
// dropping the snapshot then frees less than a new fetch requires. So a dropped snapshot is not fetched again until
// other space is freed.
func (k *Manager) withMargin(bytes int64) int64 { return bytes + min(bytes, k.o.Reserve()) }
