package arbiter

import (
	"context"
	"errors"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/share/election"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharemeta"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a share's holder. Does: loads and stores the share's state, on the volume's master. Goes to: the directory.
//
// The master is the only writer, serves one request of a share at a time, and versions the entry by its epoch.
//
//   - It checks the gateway's tenure under its lease before it writes, and again after. So a store that succeeds is on
//     disk before any other gateway takes the volume, and before any other server leads it.
//   - The entry goes to a majority of the cluster if there is one, and to every copy in sync. So a volume that works
//     without the cluster's majority keeps its share.
//   - Then the entry's version goes into the volume's log, which every later master has. A copy that comes into sync
//     later gets the entry only as the directory spreads. If it leads before that, the share waits for the entry.
//   - A load writes the entry back under a new version. So the unfinished store of an earlier holder cannot turn up later.

var stateRoute = relay.Route[election.StateRequest, election.StateReply]{Path: "/peer/gateways/state", Plain: true}

// State loads or stores the state of a share for its holder. The gateway repeats the request after an error.
func (s *Service) State(ctx context.Context, q election.StateRequest) (election.StateReply, error) {
	id := directory.ParseUUID(q.VolumeID)
	if id.IsZero() || len(q.Data) > election.StateBytesMax {
		return election.StateReply{}, fmt.Errorf("%w: want the id of a volume, and at most %d bytes", relay.ErrBadRequest, election.StateBytesMax)
	}
	if listed, known := s.dir.Metadata().Volume(id); known && listed.IsRemoved() {
		return election.StateReply{Number: q.Number, Lost: true}, nil
	}
	return stateRoute.Call(ctx, s.host.Relay, s.masterOf(id), q)
}

func (s *Service) serveState(ctx context.Context, q election.StateRequest) (reply election.StateReply, err error) {
	reply.Number = q.Number
	id := directory.ParseUUID(q.VolumeID)
	unlock, err := s.stateLocks.Lock(ctx, id)
	if err != nil {
		return reply, err
	}
	defer unlock()
	before, err := s.lookLeased(ctx, id)
	if err != nil {
		return reply, err
	}
	if !before.volume.IsHeldBy(q.Gateway, q.Token) {
		reply.Lost = true
		return reply, nil
	}
	alone := s.dir.CheckMajority() != nil
	err = s.dir.Refresh(ctx, []directory.Key{sharemeta.ShareKey(id), sharemeta.ShareStateKey(id)})
	if _, few := errors.AsType[*directory.NoMajorityError](err); err != nil && !(few && alone) {
		return reply, err
	}
	t := s.dir.Metadata()
	definition := sharemeta.EntryIn(t, id).Definition
	if definition == nil || definition.Serial != q.Serial {
		if q.Store && !alone { // the share was removed, so nobody will load the bytes
			return reply, nil
		}
		return reply, fmt.Errorf("%w: server %s knows no such share", replica.ErrRefused, s.host.ID)
	}
	if why := whyStateIsOutdated(t, &before); why != "" && !q.Store { // a store needs no earlier bytes
		return reply, fmt.Errorf("%w: %s", replica.ErrRefused, why)
	}
	next, err := nextState(sharemeta.StateIn(t, id), &q, definition, &before)
	if err != nil {
		return reply, err
	}
	if err := s.storeState(ctx, &next, &before, alone); err != nil {
		return reply, err
	}
	after, err := s.lookLeased(ctx, id)
	switch {
	case err != nil:
		return reply, err
	case !after.volume.IsHeldBy(q.Gateway, q.Token):
		reply.Lost = true
	case after.Epoch != before.Epoch:
		return reply, fmt.Errorf("%w: the volume's master has changed", replica.ErrUnknown)
	case !q.Store:
		reply.Data = next.Data
	}
	return reply, nil
}

// storeState stores the entry, and then its version. With alone it does without the cluster's majority.
func (s *Service) storeState(ctx context.Context, next *sharemeta.ShareState, seen *sight, alone bool) error {
	if err := s.dir.Commit(ctx, alone, next.Entry()); err != nil {
		return err
	}
	inSync := roster.IDs(seen.Roster.InSync)
	if len(s.dir.StoreAt(ctx, inSync, next.Entry())) < len(inSync) {
		return fmt.Errorf("%w: not every copy in sync has stored the share's state", replica.ErrUnknown)
	}
	v := s.host.ByID(seen.id)
	if v == nil {
		return fmt.Errorf("%w: server %s no longer has the volume", replica.ErrUnknown, s.host.ID)
	}
	version := versionOf(next)
	return v.CommitPromptly(ctx, version.Mark())
}

func versionOf(state *sharemeta.ShareState) writers.ShareState {
	return writers.ShareState{Created: state.Created.UnixNano(), Epoch: state.Epoch, Number: state.Number}
}

// whyStateIsOutdated returns "" unless the directory lacks the version of a share's state that the volume's log names.
func whyStateIsOutdated(t *directory.Metadata, seen *sight) string {
	definition := sharemeta.EntryIn(t, seen.id).Definition
	if seen.stored == nil || definition == nil || seen.stored.Created != definition.Created.UnixNano() {
		return ""
	}
	state := sharemeta.StateIn(t, seen.id)
	if !seen.stored.IsLaterThan(new(versionOf(&state))) {
		return ""
	}
	return fmt.Sprintf("the volume's master lacks the share's newest reservations or locks, which server %s has stored; start that server, "+
		"or give them up: stop the clients, remove the share, and create it again", seen.stored.Epoch.Server)
}

// nextState returns the entry that a request stores in place of was.
func nextState(was sharemeta.ShareState, q *election.StateRequest, definition *sharemeta.ShareDefinition, seen *sight) (sharemeta.ShareState, error) {
	if was.Token == q.Token && was.Call > q.Number {
		return was, fmt.Errorf("%w: a later request of the gateway has overtaken this one", replica.ErrRefused)
	}
	next := sharemeta.ShareState{Volume: seen.id, Epoch: seen.Epoch, Number: was.Number + 1, Created: definition.Created, Token: q.Token, Call: q.Number}
	switch {
	case q.Store:
		next.Data = q.Data
	case was.Created.Equal(definition.Created):
		next.Data = was.Data
	}
	return next, nil
}

// lookLeased is like look, but fails unless this server leads the volume under its lease.
func (s *Service) lookLeased(ctx context.Context, id record.VolumeID) (sight, error) {
	seen, leads := s.look(ctx, id)
	if !leads || !seen.Leased {
		return seen, fmt.Errorf("%w: server %s is not the volume's serving master", replica.ErrRefused, s.host.ID)
	}
	return seen, nil
}
