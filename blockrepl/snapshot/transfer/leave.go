package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: member remove on the master, and a replaced copy that is about to be set aside. Does: finds the
// snapshots that would go with that copy. Goes to: a refusal or a warning.

// LostWithout names the snapshots that would be lost if server id left, because no other copy is known to have them,
// and the held ones among them. Either text may be "". sure is false if id does not answer, and so may lack them too.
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

// MayLeave returns an error while the members of the volume still need a snapshot from this former copy. The members
// ask the former copies for any snapshot that they all lack.
func (k *Manager) MayLeave(ctx context.Context) error {
	if k.o.Store == nil || len(k.o.Store.Inventory().Have) == 0 {
		return nil
	}
	own, status, err := k.ownReport(ctx)
	if err != nil {
		return k.awaitAnswer(false)
	}
	return k.mayLeave(ctx, k.newPoll(own, &status), (*pollResult).neededHere)
}

// MayLeaveUnread is MayLeave for a former copy whose disk is absent. Such a copy must stay while the members lack any
// snapshot, because its disk may have that snapshot, and only a copy that is still running when the disk returns can
// send it.
func (k *Manager) MayLeaveUnread(ctx context.Context) error {
	status, err := k.v.StatusSoon(ctx)
	if err != nil {
		return err
	}
	own := &Report{Copies: status.Config.Copies()}
	s := &pollResult{self: k.o.Self, roster: &status.Config.Roster, reports: map[record.ServerID]*Report{k.o.Self: own}}
	return k.mayLeave(ctx, s, (*pollResult).lackedByMembers)
}

// mayLeave adds the members' reports to s, and returns an error if neededIn finds a snapshot that they need. It also
// returns an error, for up to silenceMax, while no member answers.
func (k *Manager) mayLeave(ctx context.Context, s *pollResult, neededIn func(*pollResult) []snapshot.Snapshot) error {
	s.floor = 0 // ask no member to reach our record number, which may be ahead of a forced master's
	k.ask(ctx, s, s.own().Copies)
	if len(s.members()) == 0 {
		k.ask(ctx, s, k.v.Others())
	}
	for _, id := range s.members() {
		k.ask(ctx, s, s.reports[id].Copies)
	}
	silence := k.awaitAnswer(len(s.members()) > 0 || len(s.plain) > 0) // a link without TLS carries no snapshot
	if needed := neededIn(s); len(needed) > 0 {
		return fmt.Errorf("the old copy stays until the volume's servers have fetched %s", names(needed))
	}
	if s.noMemberKnowsList() {
		return errors.New("the old copy stays until the volume's servers know which snapshots they lack")
	}
	return silence
}

// awaitAnswer returns an error unless the members have answered, or have been silent for all of silenceMax.
func (k *Manager) awaitAnswer(answered bool) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if answered {
		k.silentSince = time.Time{}
		return nil
	}
	if k.silentSince.IsZero() {
		k.silentSince = time.Now()
	}
	if time.Since(k.silentSince) < silenceMax {
		return fmt.Errorf("the old copy stays for up to %v, because no server of the volume has said whether it needs a snapshot", silenceMax)
	}
	return nil
}
