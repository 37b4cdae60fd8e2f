package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/dirsync"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: join and retire. Does: changes a server's entry on a majority (rule N14). Goes to: the links.

// MaxServers bounds the servers of a cluster, which are all linked with each other. More are refused. A volume is on
// at most replica.MembersMax of them.
const MaxServers = 256

// ErrNoServer means that the cluster has no such server, or no longer.
var ErrNoServer = errors.New("no such server")

// Join adds a new machine to the cluster under id, which may be that of a server that it replaces. With force it does
// not need a majority.
func (s *Servers) Join(ctx context.Context, id record.ServerID, addr string, force bool) error {
	force = force || replacesOnlyPeer(s.opt.Directory.CheckMajority(), id)
	register := dirsync.Register[directory.Server]{Directory: s.opt.Directory, Force: force}
	if err := s.change(ctx, id, register, func(e directory.Server) (directory.Server, error) { return joined(e, id, addr), nil }); err != nil {
		return fmt.Errorf("take server %s into the cluster: %w", id, err)
	}
	return nil
}

// CheckJoin returns an error if the server cannot join the cluster. If no majority is linked, the error is a
// *directory.NoMajorityError; force skips that check.
func (s *Servers) CheckJoin(id record.ServerID, addr string, force bool) error {
	own := s.OwnAddr()
	servers := s.Addresses()
	known := len(s.opt.Links.Others()) + 1
	taken := slices.IndexFunc(servers, func(a peer.ServerAddr) bool { return a.Addr == addr && a.ID != id })
	switch {
	case !s.opt.Links.Listens():
		return fault.Because(client.CauseState, fmt.Errorf("server %s does not listen for others: restart it, and see its log", s.opt.ID))
	case client.Addr(own).Local() && !client.Addr(addr).Local():
		return fault.Because(client.CauseState, fmt.Errorf("others cannot reach server %s at %s: give it an address of their network, in a [[server]] table of its own configuration, and reload it", s.opt.ID, own))
	case id == s.opt.ID || s.opt.Links.To(id) != nil:
		return fault.Because(client.CauseExists, fmt.Errorf("there is a server %s, and it runs: choose another id, or stop it if the new one is to take its place", id))
	case taken >= 0:
		return fault.Because(client.CauseExists, fmt.Errorf("server %s has the address %s: give server %s one of its own", servers[taken].ID, addr, id))
	case !s.opt.Links.Knows(id) && known >= MaxServers:
		return fault.Because(client.CauseState, fmt.Errorf("the cluster has %d servers, and no more than %d are allowed", known, MaxServers))
	case force:
		return nil
	}
	if err := s.opt.Directory.CheckMajority(); !replacesOnlyPeer(err, id) {
		return err
	}
	return nil
}

// replacesOnlyPeer reports whether err lacks a majority only because server id, which is being replaced, is one of two
// voters. The join may then go ahead, because the old server must be off anyway, and the remaining server is part of
// every majority.
func replacesOnlyPeer(err error, id record.ServerID) bool {
	few, ok := errors.AsType[*directory.NoMajorityError](err)
	return ok && few.Voters == 2 && slices.Equal(few.Missing, []record.ServerID{id})
}

// Retire takes a server out of the cluster. The caller must check that no volume needs it.
func (s *Servers) Retire(ctx context.Context, id record.ServerID, force bool) error {
	register := dirsync.Register[directory.Server]{Directory: s.opt.Directory, Force: force, Leaving: id}
	return s.change(ctx, id, register, func(e directory.Server) (directory.Server, error) {
		if e.ID.IsZero() || e.State == directory.Retired {
			return e, fmt.Errorf("%w: no server %s in the cluster", relay.ErrNotFound, id)
		}
		return retired(e), nil
	})
}

// change fetches a server's entry from a majority, applies edit, stores the result on a majority, and sends it to the
// other linked servers.
func (s *Servers) change(ctx context.Context, id record.ServerID, register dirsync.Register[directory.Server], edit func(directory.Server) (directory.Server, error)) error {
	if err := s.lock(ctx); err != nil {
		return err
	}
	defer s.unlock()
	d := s.opt.Directory
	key := directory.ServerKey(id)
	if err := s.refresh(ctx, []directory.Key{key, directory.PromiseKey(key)}, register.Force); err != nil {
		return err
	}
	if err := store(ctx, id, register, edit); err != nil {
		return err
	}
	var all []record.ServerID // send it to all servers, because a new server may dial any of them next
	for _, o := range d.Metadata().Servers() {
		all = append(all, o.ID)
	}
	d.StoreAt(ctx, all, s.Entry(id).Entry())
	_, err := s.followLocked()
	return err
}

// store changes a server's entry under a ballot. A cordon of that server can overtake the ballot without undoing the
// change. So if an overtaken change still stands, store confirms it once under a new ballot.
func store(ctx context.Context, id record.ServerID, register dirsync.Register[directory.Server], edit func(directory.Server) (directory.Server, error)) error {
	var state directory.ServerState
	version, err := register.Change(ctx, func(t *directory.Metadata) (directory.Server, error) {
		e, _ := t.Server(id)
		e, err := edit(e)
		state = e.State
		return e, err
	})
	if !errors.Is(err, dirsync.ErrStored) || !errors.Is(err, dirsync.ErrOvertaken) {
		return err
	}
	_, unconfirmed := register.Change(ctx, func(t *directory.Metadata) (directory.Server, error) {
		e, _ := t.Server(id)
		if e.Change != version || e.State != state {
			return e, dirsync.ErrOvertaken
		}
		return e, nil
	})
	if unconfirmed != nil {
		return err // the first error says that the outcome is unknown
	}
	return nil
}
