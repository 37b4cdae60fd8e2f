package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: member remove on the master, and a replaced copy that is about to be set aside. Does: finds the
// snapshots that would go with that copy. Goes to: a refusal or a warning.

// Loss describes the snapshots that would be lost with a server, because no other copy is known to have them.
type Loss struct {
	Snapshots string // names them; "" if there are none
	Held      string // names the held ones among them, or ""
	Sure      bool   // false if the server does not answer, and so may lack them too
}

// LostWithout returns what the volume would lose if server id left.
func (k *Manager) LostWithout(ctx context.Context, id record.ServerID) (Loss, error) {
	own, status, err := k.ownReport(ctx)
	if err != nil {
		return Loss{}, err
	}
	s := k.newPoll(own, &status)
	k.ask(ctx, s, own.Copies)
	loss := Loss{Sure: s.reports[id] != nil}
	lost := s.lostWithout(id)
	if len(lost) > 0 {
		loss.Snapshots = names(lost)
	} else if !loss.Sure && s.noCopyInSyncKnowsList() {
		loss.Snapshots = "snapshots that no other copy lists"
	}
	if held := slices.DeleteFunc(lost, func(b snapshot.Snapshot) bool { return !b.Held() }); len(held) > 0 {
		loss.Held = names(held)
	}
	return loss, nil
}

// MayLeave returns an error while the members of the volume still need a snapshot from this former copy. The members
// ask the former copies for any snapshot that they all lack.
func (k *Manager) MayLeave(ctx context.Context) error {
	if k.o.Store != nil && k.o.Store.Shelved() {
		return k.MayLeaveUnread(ctx)
	}
	if k.o.Store == nil || len(k.o.Store.Inventory().Have) == 0 {
		return nil
	}
	own, status, err := k.ownReport(ctx)
	if err != nil {
		return err
	}
	return k.mayLeave(ctx, k.newPoll(own, &status), (*pollResult).neededHere)
}

// MayLeaveUnread is MayLeave for a former copy whose disk or right image is absent. Such a copy must stay while the
// members lack any snapshot, because its disk may have that snapshot, and only a copy that is still running when the
// disk returns can send it.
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
// returns an error while no member answers.
func (k *Manager) mayLeave(ctx context.Context, s *pollResult, neededIn func(*pollResult) []snapshot.Snapshot) error {
	s.floor = 0 // ask no member to reach our record number, which may be ahead of a forced master's
	k.ask(ctx, s, s.own().Copies)
	if len(s.members()) == 0 {
		k.ask(ctx, s, k.v.Others())
	}
	for _, id := range s.members() {
		k.ask(ctx, s, s.reports[id].Copies)
	}
	if len(s.members()) == 0 {
		return errors.New("the old copy stays until a server of the volume says whether it needs a snapshot")
	}
	if needed := neededIn(s); len(needed) > 0 {
		return fmt.Errorf("the old copy stays until the volume's servers have fetched %s", names(needed))
	}
	if s.noMemberKnowsList() {
		return errors.New("the old copy stays until the volume's servers know which snapshots they lack")
	}
	return nil
}
