package pointintime

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/blockrepl/store/apply"
	"github.com/blockrepl/blockrepl/journal"
)

// Comes from: the sweep and the history setting. Does: takes automatic snapshots, and reports how far back
// the history reaches. Goes to: the replicated log, so that all servers take the same snapshots; package snapshot
// retains the records between them.

const (
	// Automatic snapshots are historyEvery apart, or 1/historyParts of the history if that is longer.
	historyEvery = 10 * time.Minute
	historyParts = 500
	// historyRecords is the number of records that triggers an early snapshot. Opening a moment reads the
	// headers of all records since the previous one.
	historyRecords = 1 << 20
	// historySlaveDelay is how long a slave (replica) waits before it takes an automatic snapshot that the master has
	// missed. A resynced master may not know that history is on.
	historySlaveDelay = time.Minute
	// historyRetry is the least time between two attempts at an automatic snapshot, and the timeout of each.
	historyRetry = 10 * time.Second
)

// autoSnapshot takes an automatic snapshot if one is due. It does not block the sweep.
func (t *Service) autoSnapshot() {
	if t.o.Store == nil || t.v.State().Size == 0 || t.o.Image == nil {
		return
	}
	now := t.o.Clock()
	wanted, ok := t.historyDue(t.o.Store.History(), now)
	if !ok {
		return
	}
	t.taking.start(now, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, historyRetry)
		defer cancel()
		if err := t.takeAutomatic(ctx, wanted); err != nil && !errors.Is(err, apply.ErrStopped) {
			t.o.Logger.Debug("an automatic snapshot could not be taken; retrying", "err", err)
		}
		return nil
	})
}

// historyDue reports whether an automatic snapshot is due, and how long to keep it.
func (t *Service) historyDue(h snapshot.History, now replica.Time) (wanted time.Duration, due bool) {
	leads := t.v.State().Leads
	if t.taking.at != 0 && now.Sub(t.taking.at) < historyRetry {
		return 0, false
	}
	if t.v.Filling() != "" {
		return 0, false
	}
	if h.Wanted == 0 {
		first := cmp.Or(time.Duration(t.firstHistory.Load()), t.o.InitialHistory)
		return first, leads && first > 0 // the first automatic snapshot turns the history on
	}
	if h.Wanted < 0 {
		return 0, false
	}
	if t.canRestartHistory(h, now) || leads && t.hasNewInSync.Swap(false) {
		return h.Wanted, true
	}
	written := t.o.Applier.Applied() - min(h.Newest, t.o.Applier.Applied())
	if written == 0 {
		return 0, false
	}
	every := max(historyEvery, h.Wanted/historyParts)
	if written >= historyRecords {
		every = 0
	}
	if !leads {
		every += historySlaveDelay
	}
	return h.Wanted, time.Since(h.Taken) >= every
}

// NoteInSync makes an automatic snapshot due on the master when a server has newly come into sync, because that server
// learns only from such a snapshot that history is on.
func (t *Service) NoteInSync(inSync []roster.Server) {
	first := len(t.seenInSync) == 0
	for _, s := range inSync {
		if slices.Contains(t.seenInSync, s) {
			continue
		}
		t.hasNewInSync.Store(t.hasNewInSync.Load() || !first)
		t.seenInSync = append(slices.DeleteFunc(t.seenInSync, func(o roster.Server) bool { return o.ID == s.ID }), s)
	}
}

// canRestartHistory reports whether this server dropped its history for lack of space, and now has the space to restart
// it with an automatic snapshot. A slave does so itself, because the master may be unaware of the drop and take no
// snapshot.
func (t *Service) canRestartHistory(h snapshot.History, now replica.Time) bool {
	if h.Exact.Name != "" || t.v.State().Mixed != 0 || !t.o.Store.HasSpaceForHistory() {
		t.spaceSince = 0
		return false
	}
	t.spaceSince = cmp.Or(t.spaceSince, now)
	return t.v.State().Leads || now.Sub(t.spaceSince) >= historyRetry
}

func (t *Service) takeAutomatic(ctx context.Context, keep time.Duration) error {
	b := writers.Snapshot{Name: snapshot.AutomaticName(t.o.Wall()), Keep: keep}
	if keep == 0 {
		b = writers.Snapshot{Name: snapshot.NoHistory, Remove: true}
	}
	return t.CommitSnapshot(ctx, b)
}

// SetHistory sets how far back all servers of the volume keep every moment. Zero turns the history off.
func (t *Service) SetHistory(ctx context.Context, keep time.Duration) error {
	if err := t.v.CheckNoRollback(); err != nil {
		return err
	}
	return t.takeAutomatic(ctx, keep)
}

// History reports how far back the local history reaches, or nil if it is off.
func (t *Service) History() *client.HistoryStatus {
	if t.o.Store == nil {
		return nil
	}
	h := t.o.Store.History()
	if h.Wanted <= 0 {
		return nil
	}
	st := &client.HistoryStatus{WantedSeconds: int64(h.Wanted.Seconds())}
	if h.Oldest.Name != "" {
		st.Since = time.Unix(0, h.Oldest.Time).UTC()
	}
	if h.Exact.Name != "" {
		st.ExactSince = exactSince(h.Exact, t.v.Standby())
	}
	return st
}

// exactSince returns the time from which every moment can be read, or zero. first is the snapshot after which all
// records are kept. The time that the volume spent as a standby does not count, because addState offers only snapshots
// from that time.
func exactSince(first snapshot.Snapshot, s *writers.Standby) time.Time {
	switch {
	case s.IsStandby():
		return time.Time{}
	case s != nil && first.Seq < s.Ended:
		return time.Unix(0, s.Activated).UTC().Truncate(time.Second).Add(time.Second) // times are printed in whole seconds
	}
	return time.Unix(0, first.Time).UTC()
}

// HideHistory changes start so that the state machine sees only the journal's newest records at startup. The state
// machine would otherwise count a long history as records kept for absent servers, and leave no budget for client
// writes.
func HideHistory(log *journal.Log, start *saved.Start) error {
	most := 2 * start.Hard.State.Keep // a server that is catching up gets twice the budget
	if most == 0 || start.Bytes <= most {
		return nil
	}
	upto, err := log.TrimPoint(most)
	if err != nil {
		return err
	}
	upto = min(upto, start.Hard.Checkpoint, start.ClientMap.AsOf)
	if upto < start.First {
		return nil
	}
	held, err := log.BytesThrough(upto)
	start.First = upto + 1
	start.Bytes -= held
	return err
}
