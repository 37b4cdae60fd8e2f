package transfer

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: member remove on the master, and a replaced copy that is about to be set aside. Does: finds the
// snapshots that would go with that copy. Goes to: a refusal or a warning.

// LostWithout names the snapshots that no other copy is known to have, and the held ones among them; either may be "".
// sure is false if server id does not answer, and so may lack them too.
func (k *Manager) LostWithout(ctx context.Context, id record.ServerID) (snapshots, held string, sure bool) {
	own, status, err := k.ownReport(ctx)
	if err != nil {
		return "", "", false
	}
	s := k.newPoll(own, &status)
	k.ask(ctx, s, own.Copies)
	lost := s.lostWithout(id)
	if len(lost) == 0 {
		return "", "", false
	}
	snapshots = names(lost)
	lost = slices.DeleteFunc(lost, func(b snapshot.Snapshot) bool { return !b.Held() })
	if len(lost) > 0 {
		held = names(lost)
	}
	return snapshots, held, s.reports[id] != nil
}

// MayLeave returns an error while the members of the volume need a snapshot of this former copy. They ask the
// former copies for whatever they all lack.
func (k *Manager) MayLeave(ctx context.Context) error {
	if k.o.Store == nil || len(k.o.Store.Inventory().Have) == 0 {
		return nil
	}
	own, status, err := k.ownReport(ctx)
	if err != nil {
		return nil // a copy whose disk hangs can send nothing
	}
	return k.mayLeave(ctx, k.newPoll(own, &status), (*pollResult).neededHere)
}

// MayLeaveUnread is MayLeave for a former copy whose disk is away. It may have any snapshot that the members lack, and
// can send that only if it still runs when the disk returns.
func (k *Manager) MayLeaveUnread(ctx context.Context) error {
	status, err := k.v.StatusSoon(ctx)
	if err != nil {
		return err
	}
	own := &Report{Copies: status.Config.Copies()}
	s := &pollResult{self: k.o.Self, roster: &status.Config.Roster, reports: map[record.ServerID]*Report{k.o.Self: own}}
	return k.mayLeave(ctx, s, (*pollResult).lackedByMembers)
}

// mayLeave adds the members' reports to s, and returns an error if neededIn finds a snapshot.
func (k *Manager) mayLeave(ctx context.Context, s *pollResult, neededIn func(*pollResult) []snapshot.Snapshot) error {
	asked := s.own().Copies
	s.floor = 0 // this copy may be ahead of a forced master
	k.ask(ctx, s, asked)
	if len(s.members()) == 0 {
		asked = k.v.Others()
		k.ask(ctx, s, asked)
	}
	for _, id := range s.members() {
		k.ask(ctx, s, s.reports[id].Copies)
	}
	if needed := neededIn(s); len(needed) > 0 {
		return fmt.Errorf("it stays until the volume's servers have fetched %s", names(needed))
	}
	silent := slices.ContainsFunc(asked, func(id record.ServerID) bool {
		linked, _ := k.v.Link(id)
		return !linked && id != s.self
	})
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.silentSince.IsZero() {
		k.silentSince = time.Now()
	}
	if len(s.members()) == 0 && silent && time.Since(k.silentSince) < silenceMax {
		return fmt.Errorf("it stays for up to %v, because no server of the volume has said whether it needs a snapshot", silenceMax)
	}
	return nil
}
