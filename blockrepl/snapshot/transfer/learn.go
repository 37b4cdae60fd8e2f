package transfer

import (
	"context"
	"errors"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
)

// Comes from: a resync, which has discarded the list of snapshots. Does: stores the master's list before the first
// block is copied; later snapshots arrive as records. Goes to: poll.go, which fetches their contents.
//
// So every copy in sync knows which snapshots it lacks. Rebuilds, resyncs and the deletion of former copies rely on
// that, because they may discard a server's snapshots if no copy lists one as missing.

var errUnknownToMaster = errors.New("the master was itself resynced without the list")

// LearnList fetches the master's list of snapshots before a resync. It returns once the list is durable here, or after
// learnWait.
func (k *Manager) LearnList(resync context.Context) {
	ctx, cancel := context.WithTimeout(resync, learnWait)
	defer cancel()
	err := k.askMaster(ctx)
	for failures := 1; err != nil && !errors.Is(err, errUnknownToMaster) && clock.Sleep(ctx, backoff.Between(pauseMin, pauseMax).After(failures)); failures++ {
		err = k.askMaster(ctx)
	}
	if k.o.Store != nil && resync.Err() == nil {
		k.o.Store.SetListUnknown(err != nil)
	}
	if err != nil && resync.Err() == nil {
		k.o.Logger.Warn("the resync begins without the master's list of snapshots; the server asks again later", "err", err)
		k.NoteReset()
	}
	if k.o.Store != nil && k.o.Store.Lacks() || k.ListUnknown() {
		k.v.Post(replica.Spare{All: true}) // delay all resyncs until a poll has shown who has the missing snapshots
		k.pollNow()
	}
}

// ListUnknown reports whether this server may lack snapshots without knowing it.
func (k *Manager) ListUnknown() bool { return k.o.Store != nil && k.o.Store.ListUnknown() }

// askMaster fetches and stores the master's list of snapshots.
func (k *Manager) askMaster(ctx context.Context) error {
	own, status, err := k.ownReport(ctx)
	if err != nil {
		return err
	}
	master := own.Epoch.Server
	s := k.newPoll(own, &status)
	r, err := k.reportOf(ctx, master, s.floor)
	if err != nil {
		return fmt.Errorf("ask server %s: %w", master, err)
	}
	if r == nil || !s.current(r) {
		return fmt.Errorf("the snapshot list of server %s is not up to date", master)
	}
	if stored, _ := k.adoptList(own, r); !stored {
		return errors.New("the list cannot be stored")
	}
	if r.ListUnknown {
		return errUnknownToMaster
	}
	return nil
}
