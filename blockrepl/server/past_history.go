package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/store/past"
	"github.com/blockrepl/blockrepl/journal"
)

// Comes from: the sweep and the history setting. Does: takes automatic bookmarks, and reports how far back
// the history reaches. Goes to: the replicated log, so that all servers take the same bookmarks; package past
// retains the records between them.

const (
	// historyMin and historyMax bound the history of a volume.
	historyMin = 10 * time.Minute
	historyMax = 366 * 24 * time.Hour
	// Automatic bookmarks are historyEvery apart, or 1/historyParts of the history if that is longer.
	historyEvery = 10 * time.Minute
	historyParts = 500
	// historyRecords is the number of records that triggers an early bookmark. Opening a moment reads the
	// headers of all records since the previous one.
	historyRecords = 1 << 20
	// historyStandIn is how long a slave waits before taking a bookmark that the master has missed. A
	// resynced master may not know that history is on.
	historyStandIn = time.Minute
	// historyRetry is the retry interval.
	historyRetry = 10 * time.Second
)

// autoBookmark takes an automatic bookmark if one is due. It does not block the sweep.
func (v *Volume) autoBookmark() {
	if v.past == nil || v.size.Load() == 0 || v.img == nil {
		return
	}
	now := v.s.opt.Clock()
	wanted, ok := v.historyDue(v.past.History(), now)
	if !ok || !v.marking.busy.CompareAndSwap(false, true) {
		return
	}
	v.marking.at = now
	v.wg.Go(func() {
		defer v.marking.busy.Store(false)
		ctx, cancel := context.WithTimeout(context.Background(), historyRetry)
		defer cancel()
		if err := v.mark(ctx, wanted); err != nil && !errors.Is(err, ErrStopped) {
			v.logr.Debug("no automatic bookmark; tried again", "err", err)
		}
	})
}

// historyDue reports whether a bookmark is due, and how long to keep it.
func (v *Volume) historyDue(h past.History, now replica.Time) (wanted time.Duration, due bool) {
	leads := v.lease.Load() != 0
	if v.marking.at != 0 && now.Sub(v.marking.at) < historyRetry {
		return 0, false
	}
	if h.Wanted == 0 {
		return v.opt.History, leads && v.opt.History > 0 // the first automatic bookmark turns the history on
	}
	if v.PendingRollback() != nil || h.Wanted < 0 {
		return 0, false
	}
	if v.canRestartHistory(h, now) || leads && v.hasNewInSync.Swap(false) {
		return h.Wanted, true
	}
	written := v.applier.Applied() - min(h.Newest, v.applier.Applied())
	if written == 0 {
		return 0, false
	}
	every := max(historyEvery, h.Wanted/historyParts)
	if written >= historyRecords {
		every = 0
	}
	if !leads {
		every += historyStandIn
	}
	return h.Wanted, time.Since(h.Taken) >= every
}

// noteInSync detects servers that are new in the in-sync set. They learn from the next automatic bookmark
// that history is on.
func (v *Volume) noteInSync(inSync []roster.Server) {
	first := len(v.seenInSync) == 0
	for _, s := range inSync {
		if slices.Contains(v.seenInSync, s) {
			continue
		}
		v.hasNewInSync.Store(v.hasNewInSync.Load() || !first)
		v.seenInSync = append(slices.DeleteFunc(v.seenInSync, func(o roster.Server) bool { return o.ID == s.ID }), s)
	}
}

// canRestartHistory reports whether this server dropped its history for lack of space and can now restart it. The master
// may be unaware and has taken no bookmark since.
func (v *Volume) canRestartHistory(h past.History, now replica.Time) bool {
	free, reserve := v.s.journal.Space()
	if h.Exact.Name != "" || v.mixedSeq.Load() != 0 || free < (pastReserves+1)*reserve {
		v.spaceSince = 0
		return false
	}
	v.spaceSince = cmp.Or(v.spaceSince, now)
	return v.lease.Load() != 0 || now.Sub(v.spaceSince) >= historyRetry
}

func (v *Volume) mark(ctx context.Context, keep time.Duration) error {
	b := writers.Bookmark{Name: past.AutomaticName(v.s.opt.Wall()), Keep: keep}
	if keep == 0 {
		b = writers.Bookmark{Name: past.NoHistory, Remove: true}
	}
	return v.CommitBookmark(ctx, b)
}

// SetHistory sets how far back all servers of the volume keep every moment. Zero turns the history off.
func (v *Volume) SetHistory(ctx context.Context, keep time.Duration) error {
	if err := CheckHistory(keep); err != nil {
		return fmt.Errorf("%w: %w", ErrBadRequest, err)
	}
	if err := v.CheckNoRollback(); err != nil {
		return err
	}
	return v.mark(ctx, keep)
}

// CheckHistory validates the length of a history.
func CheckHistory(keep time.Duration) error {
	if keep != 0 && (keep < historyMin || keep > historyMax) {
		return fmt.Errorf("history of %v: want 10m to 366d", keep)
	}
	return nil
}

// History reports how far back the local history reaches, or nil if it is off.
func (v *Volume) History() *client.HistoryStatus {
	if v.past == nil {
		return nil
	}
	h := v.past.History()
	if h.Wanted <= 0 {
		return nil
	}
	st := &client.HistoryStatus{WantedSeconds: int64(h.Wanted.Seconds())}
	if h.Oldest.Name != "" {
		st.Since = time.Unix(0, h.Oldest.Time).UTC()
	}
	if h.Exact.Name != "" {
		st.ExactSince = time.Unix(0, h.Exact.Time).UTC()
	}
	return st
}

// hideHistory hides all but the newest records from the state machine at startup. It would count a long history
// as kept for absent servers, and leave no budget for client writes.
func hideHistory(log *journal.Log, start *saved.Start) error {
	most := 2 * start.Hard.State.Keep // a server that is catching up gets twice the budget
	if most == 0 || start.Bytes <= most {
		return nil
	}
	upto, err := log.TrimPoint(most)
	if err != nil {
		return err
	}
	upto = min(upto, start.Hard.Checkpoint, start.Table.AsOf)
	if upto < start.First {
		return nil
	}
	held, err := log.BytesThrough(upto)
	start.First, start.Bytes = upto+1, start.Bytes-held
	return err
}
