package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the configuration, and servers that join or leave by a command on any server. Does: stores
// membership that is not in the configuration and gossips it to all peers, including those that were away.
// Goes to: the links.
//
// Each server is the authority on its own address; a different configured address is tried as well. Every
// entry has a version number, and the higher one wins.

const (
	// gossipEvery is the interval at which a server checks for peers with an outdated list.
	gossipEvery = time.Second
	// gossipTimeout bounds sending the list to one peer.
	gossipTimeout = 5 * time.Second
	// joinedMax bounds the entries, including servers that have left. Further joins are rejected.
	joinedMax = 2 * MaxServers
)

// JoinedPath is the endpoint to which peers POST their list of datadir.Joined.
const JoinedPath = "/v1/servers"

// clusterState holds this server's view of the cluster's membership.
type clusterState struct {
	changing sync.Mutex // one change at a time, until it is on disk and in use
	now      atomic.Pointer[membership]
}

// membership is an immutable snapshot of the membership.
type membership struct {
	tables []ServerAddr     // of the configuration, this server included
	joined []datadir.Joined // by id
	change uint64           // counts changes of joined since startup
}

// table returns a server's configured address.
func (n *membership) table(id record.ServerID) (addr string, ok bool) {
	i := slices.IndexFunc(n.tables, func(a ServerAddr) bool { return a.ID == id })
	if i < 0 {
		return "", false
	}
	return n.tables[i].Addr, true
}

// entry returns the entry of a server that joined, or the zero value.
func (n *membership) entry(id record.ServerID) datadir.Joined {
	for _, j := range n.joined {
		if j.ID == id {
			return j
		}
	}
	return datadir.Joined{}
}

// put replaces a server's entry.
func (n *membership) put(j datadir.Joined) {
	n.joined = append(slices.DeleteFunc(slices.Clone(n.joined), func(o datadir.Joined) bool { return o.ID == j.ID }), j)
	slices.SortFunc(n.joined, func(a, b datadir.Joined) int { return a.ID.Compare(b.ID) })
}

// servers returns all servers of the cluster. One whose announced and configured addresses differ appears
// with both, since either may be outdated.
func (n *membership) servers() (list []ServerAddr) {
	for _, j := range n.joined {
		if !j.Left {
			list = append(list, ServerAddr{ID: j.ID, Addr: j.Addr})
		}
	}
	for _, t := range n.tables {
		if !slices.Contains(list, t) {
			list = append(list, t)
		}
	}
	return list
}

// moved updates the entry of self if its configured address differs from the announced one, and reports
// whether it did.
func (n *membership) moved(self record.ServerID) bool {
	j := n.entry(self)
	addr, ok := n.table(self)
	if !ok || j.ID.IsZero() || j.Left || j.Addr == addr {
		return false
	}
	n.put(datadir.Joined{ID: self, Addr: addr, Change: j.Change + 1})
	return true
}

// newerJoined reports whether a supersedes b. Ties from concurrent commands are broken identically on all
// servers.
func newerJoined(a, b *datadir.Joined) bool {
	switch {
	case a.Change != b.Change:
		return a.Change > b.Change
	case a.Left != b.Left:
		return a.Left
	}
	return cmp.Compare(a.Addr, b.Addr) > 0
}

// loadJoined loads the saved membership. If the file is damaged, the peers resend it.
func (s *Server) loadJoined() {
	list, err := datadir.LoadJoined(s.opt.DataDir, s.opt.Files)
	if err != nil {
		s.opt.Logger.Error("the list of servers that joined by command cannot be read; waiting for a peer to send it", "err", err)
	}
	n := &membership{tables: s.opt.Servers, joined: list}
	if n.moved(s.opt.ID) {
		if err := datadir.KeepJoined(s.opt.DataDir, s.opt.Files, n.joined); err != nil {
			s.opt.Logger.Warn("this server's new address cannot be saved; it is announced again after the next start", "err", err)
		}
	}
	s.membership.now.Store(n)
	s.warnOutdatedTables(n)
}

// warnOutdatedTables warns where the configuration contradicts the gossiped membership.
func (s *Server) warnOutdatedTables(n *membership) {
	for _, j := range n.joined {
		addr, ok := n.table(j.ID)
		switch {
		case !ok || j.ID == s.opt.ID:
		case j.Left:
			s.opt.Logger.Warn("a server has left the cluster, but this server's configuration still names it: remove its [[server]] table", "peer", j.ID.String())
		case j.Addr != addr:
			s.opt.Logger.Warn("a server has moved, and its [[server]] table here has the old address: correct the table when you can; both are tried until then",
				"peer", j.ID.String(), "table", addr, "now", j.Addr)
		}
	}
}

// changeMembership applies f to a copy of the membership, then saves and activates it. f reports whether it
// changed the joined list.
func (s *Server) changeMembership(f func(*membership) (joined bool, err error)) error {
	s.membership.changing.Lock()
	defer s.membership.changing.Unlock()
	next := *s.membership.now.Load()
	joined, err := f(&next)
	if err != nil {
		return err
	}
	if next.moved(s.opt.ID) || joined {
		if err := datadir.KeepJoined(s.opt.DataDir, s.opt.Files, next.joined); err != nil {
			return err
		}
		next.change++
	}
	if err := s.links.Use(s.running, next.servers()); err != nil {
		return err
	}
	s.membership.now.Store(&next)
	if !next.entry(s.opt.ID).ID.IsZero() {
		s.links.Seek()
	}
	s.warnOutdatedTables(&next)
	return nil
}

// AddServers adds servers to the running cluster, so that they can become members of volumes. A known
// server's address is updated; if it is this server's, the peers are notified. On error nothing changes.
func (s *Server) AddServers(ctx context.Context, list []ServerAddr) error {
	if len(list) == 0 {
		return nil
	}
	err := s.changeMembership(func(n *membership) (bool, error) {
		if own, ok := n.table(s.opt.ID); ok && n.entry(s.opt.ID).ID.IsZero() {
			for _, a := range list {
				if a.ID == s.opt.ID && a.Addr != own {
					n.put(datadir.Joined{ID: a.ID, Addr: own}) // the old address, which moved then replaces
				}
			}
		}
		n.tables = slices.DeleteFunc(slices.Clone(n.tables), func(t ServerAddr) bool {
			return slices.ContainsFunc(list, func(a ServerAddr) bool { return a.ID == t.ID })
		})
		n.tables = append(n.tables, list...)
		return false, nil
	})
	if err == nil && slices.ContainsFunc(list, func(a ServerAddr) bool { return a.ID == s.opt.ID }) {
		s.gossipNow(ctx) // immediately, or after a crash the peers would dial the old address
	}
	return err
}

// Listen moves the peer listener to addr. It opens the new one first, and existing links stay up. On error
// nothing changes.
func (s *Server) Listen(ctx context.Context, addr string) error { return s.links.Listen(ctx, addr) }

// CheckJoin returns an error if the server cannot join the cluster.
func (s *Server) CheckJoin(id record.ServerID, addr string) error {
	n := s.membership.now.Load()
	own, _ := n.table(s.opt.ID)
	known := len(s.links.Others()) + 1
	servers := n.servers()
	taken := slices.IndexFunc(servers, func(a ServerAddr) bool { return a.Addr == addr && a.ID != id })
	switch {
	case !s.links.Listens():
		return fmt.Errorf("server %s does not listen for others: restart it, and see its log", s.opt.ID)
	case client.Addr(own).Local() && !client.Addr(addr).Local():
		return fmt.Errorf("others cannot reach server %s at %s: give it an address of their network, in a [[server]] table of its own configuration, and reload it", s.opt.ID, own)
	case id == s.opt.ID || s.links.To(id) != nil:
		return fmt.Errorf("there is a server %s, and it runs: choose another id, or stop it if the new one is to take its place", id)
	case taken >= 0:
		return fmt.Errorf("server %s has the address %s: give server %s one of its own", servers[taken].ID, addr, id)
	case !s.links.Knows(id) && known >= MaxServers:
		return fmt.Errorf("the cluster has %d servers, and no more than %d are allowed", known, MaxServers)
	case n.entry(id).ID.IsZero() && len(n.joined) >= joinedMax:
		return fmt.Errorf("%d servers have joined so far, and no more are kept: use the id of one that has left", len(n.joined))
	}
	return nil
}

// Join adds a server to the cluster and notifies the peers, unreachable ones later. A replacement reuses the
// old server's id, and its address may differ from the configured one.
func (s *Server) Join(ctx context.Context, id record.ServerID, addr string) error {
	err := s.changeMembership(func(n *membership) (bool, error) {
		j := n.entry(id)
		if table, ok := n.table(id); ok && table == addr && (j.ID.IsZero() || !j.Left && j.Addr == addr) {
			return false, nil
		}
		n.put(datadir.Joined{ID: id, Addr: addr, Change: j.Change + 1})
		return true, nil
	})
	if err != nil {
		return fmt.Errorf("take server %s into the cluster: %w", id, err)
	}
	s.opt.Logger.Info("server joined the cluster", "peer", id.String(), "addr", addr)
	s.gossipNow(ctx)
	return nil
}

// Retire removes a server that joined by command. The caller must check that no volume needs it.
func (s *Server) Retire(ctx context.Context, id record.ServerID) error {
	err := s.changeMembership(func(n *membership) (bool, error) {
		j := n.entry(id)
		if _, ok := n.table(id); ok {
			return false, fmt.Errorf("server %s is named by the configuration of server %s: take its [[server]] table out of the file of every server, and restart them one after the other", id, s.opt.ID)
		}
		if j.ID.IsZero() || j.Left {
			return false, fmt.Errorf("%w: no server %s in the cluster", ErrNotFound, id)
		}
		j.Change, j.Left = j.Change+1, true
		n.put(j)
		return true, nil
	})
	if err != nil {
		return err
	}
	s.opt.Logger.Info("server left the cluster", "peer", id.String())
	s.gossipNow(ctx)
	return nil
}

// MergeJoined merges a peer's membership list into the local one.
func (s *Server) MergeJoined(list []datadir.Joined) error {
	for _, j := range list {
		if err := client.Addr(j.Addr).Check(); err != nil || j.ID.IsZero() {
			return fmt.Errorf("%w: server %q: %w", ErrBadRequest, j.ID, err)
		}
	}
	now := s.membership.now.Load()
	if !slices.ContainsFunc(list, func(j datadir.Joined) bool { own := now.entry(j.ID); return newerJoined(&j, &own) }) {
		return nil
	}
	return s.changeMembership(func(n *membership) (changed bool, err error) {
		for _, j := range list {
			own := n.entry(j.ID)
			if !newerJoined(&j, &own) || own.ID.IsZero() && len(n.joined) >= joinedMax {
				continue
			}
			n.put(j)
			changed = true
			s.opt.Logger.Info("a peer reported a change of the cluster's servers", "peer", j.ID.String(), "addr", j.Addr, "left", j.Left)
		}
		return changed, nil
	})
}

// runGossip sends the list over each new link, and to all peers after a change, until ctx ends.
func (s *Server) runGossip(ctx context.Context) {
	type version struct{ session, change uint64 }
	sent := map[record.ServerID]version{}
	for clock.Sleep(ctx, gossipEvery) {
		n := s.membership.now.Load()
		if len(n.joined) == 0 {
			continue
		}
		for _, l := range s.links.Up() {
			w := version{l.Session(), n.change}
			if sent[l.Peer()] != w && s.sendJoined(ctx, l.Peer(), n.joined) == nil {
				sent[l.Peer()] = w
			}
		}
	}
}

// gossipNow sends the list to the linked peers now. runGossip covers the rest.
func (s *Server) gossipNow(ctx context.Context) {
	list := s.membership.now.Load().joined
	var all sync.WaitGroup
	for _, id := range s.Linked() {
		all.Go(func() { _ = s.sendJoined(ctx, id, list) })
	}
	all.Wait()
}

func (s *Server) sendJoined(ctx context.Context, to record.ServerID, list []datadir.Joined) error {
	ctx, cancel := context.WithTimeout(ctx, gossipTimeout)
	defer cancel()
	_, err := relay.Post[struct{}](ctx, s.Relay, to, JoinedPath, list)
	if _, old := errors.AsType[*relay.UnsupportedError](err); old {
		return nil // it gets the list after its upgrade
	}
	return err
}
