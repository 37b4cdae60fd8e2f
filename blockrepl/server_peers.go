package blockrepl

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/clock"
	"github.com/blockrepl/blockrepl/blockrepl/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the configuration, and servers that join or leave by command, here or at another server. Does:
// keeps what no configuration names, and tells it to the other servers, those that were away included. Goes
// to: the links.
//
// What a server says of its own address counts for the others. Where their configuration says something else it
// is tried, too. All is numbered, server by server: of two servers the one with the lower number follows.

const (
	// tellEvery is how often a server looks whether another one has yet to hear who joined or left.
	tellEvery = time.Second
	// tellTimeout bounds how long one server may take to hear it.
	tellTimeout = 5 * time.Second
	// joinedMax bounds the servers that joined, those that left again included. No more can join.
	joinedMax = 64
)

// JoinedPath is where other servers say who joined or left: POST, with a list of datadir.Joined.
const JoinedPath = "/v1/servers"

// neighbours are the servers of the cluster, as this one knows them.
type neighbours struct {
	changing sync.Mutex // one change at a time, until it is on disk and in use
	now      atomic.Pointer[neighbourhood]
}

// neighbourhood is what holds between two changes. Nobody changes it.
type neighbourhood struct {
	tables []ServerAddr     // of the configuration, this server included
	joined []datadir.Joined // by id
	change uint64           // counts those of joined since the start
}

// table gives the address of a server that the configuration names.
func (n *neighbourhood) table(id record.ServerID) (addr string, ok bool) {
	i := slices.IndexFunc(n.tables, func(a ServerAddr) bool { return a.ID == id })
	if i < 0 {
		return "", false
	}
	return n.tables[i].Addr, true
}

// entry gives what is known of a server that joined; zero where none of that id has.
func (n *neighbourhood) entry(id record.ServerID) datadir.Joined {
	for _, j := range n.joined {
		if j.ID == id {
			return j
		}
	}
	return datadir.Joined{}
}

// put replaces a server's entry.
func (n *neighbourhood) put(j datadir.Joined) {
	n.joined = append(slices.DeleteFunc(slices.Clone(n.joined), func(o datadir.Joined) bool { return o.ID == j.ID }), j)
	slices.SortFunc(n.joined, func(a, b datadir.Joined) int { return a.ID.Compare(b.ID) })
}

// servers are all of the cluster. One that has another address than its table here is named with both: the table
// may be outdated, or corrected since.
func (n *neighbourhood) servers() (list []ServerAddr) {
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

// moved notes that self, whose address the others were told, has another one in its own configuration now.
func (n *neighbourhood) moved(self record.ServerID) bool {
	j := n.entry(self)
	addr, ok := n.table(self)
	if !ok || j.ID.IsZero() || j.Left || j.Addr == addr {
		return false
	}
	n.put(datadir.Joined{ID: self, Addr: addr, Change: j.Change + 1})
	return true
}

// newerJoined reports whether a server with b has to follow a. Where both have the same number, since two
// people asked two servers at once, all choose the same one.
func newerJoined(a, b *datadir.Joined) bool {
	switch {
	case a.Change != b.Change:
		return a.Change > b.Change
	case a.Left != b.Left:
		return a.Left
	}
	return cmp.Compare(a.Addr, b.Addr) > 0
}

// recallJoined reads who joined before this start. Where that is damaged the others tell it anew.
func (s *Server) recallJoined() {
	list, err := datadir.LoadJoined(s.opt.DataDir, s.opt.Files)
	if err != nil {
		s.opt.Logger.Error("this server does not know which others joined by command, until one of them tells it", "err", err)
	}
	n := &neighbourhood{tables: s.opt.Servers, joined: list}
	if n.moved(s.opt.ID) {
		if err := datadir.KeepJoined(s.opt.DataDir, s.opt.Files, n.joined); err != nil {
			s.opt.Logger.Warn("this server's new address cannot be saved; the others are told again after the next start", "err", err)
		}
	}
	s.near.now.Store(n)
	s.nameClashes(n)
}

// nameClashes says where the configuration and the other servers differ.
func (s *Server) nameClashes(n *neighbourhood) {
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

// changeNeighbours has f work on a copy of what is known, then keeps and uses that. f reports whether it has
// changed who joined.
func (s *Server) changeNeighbours(f func(*neighbourhood) (joined bool, err error)) error {
	s.near.changing.Lock()
	defer s.near.changing.Unlock()
	next := *s.near.now.Load()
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
	if err := s.links.Use(s.late, next.servers()); err != nil {
		return err
	}
	s.near.now.Store(&next)
	if !next.entry(s.opt.ID).ID.IsZero() {
		s.links.Seek()
	}
	s.nameClashes(&next)
	return nil
}

// AddServers takes more servers of the cluster in while this one runs, so that they can become members of
// its volumes. One that is known gets the address that the list has; when it is this server, the others are told.
// After an error nothing has changed.
func (s *Server) AddServers(ctx context.Context, list []ServerAddr) error {
	if len(list) == 0 {
		return nil
	}
	err := s.changeNeighbours(func(n *neighbourhood) (bool, error) {
		if own, ok := n.table(s.opt.ID); ok && n.entry(s.opt.ID).ID.IsZero() {
			for _, a := range list {
				if a.ID == s.opt.ID && a.Addr != own {
					n.put(datadir.Joined{ID: a.ID, Addr: own}) // as the others know it; moved does the rest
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
		s.tellAll(ctx) // at once: were this server to fail now, they would look for it where it was
	}
	return err
}

// Listen has the other servers come to another address of this host from now on. It opens that before it closes
// the one before, and links that stand go on. After an error nothing has changed.
func (s *Server) Listen(ctx context.Context, addr string) error { return s.links.Listen(ctx, addr) }

// CheckJoin says why a server cannot join the cluster, nil when it can.
func (s *Server) CheckJoin(id record.ServerID, addr string) error {
	n := s.near.now.Load()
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

// Join takes a server into the cluster, and tells the others, of which those that do not answer hear it later. One
// that takes the place of another has its id, and may have another address than the tables say.
func (s *Server) Join(ctx context.Context, id record.ServerID, addr string) error {
	err := s.changeNeighbours(func(n *neighbourhood) (bool, error) {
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
	s.tellAll(ctx)
	return nil
}

// Retire takes a server out of the cluster that joined it by command. The caller has looked that no volume
// needs it.
func (s *Server) Retire(ctx context.Context, id record.ServerID) error {
	err := s.changeNeighbours(func(n *neighbourhood) (bool, error) {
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
	s.tellAll(ctx)
	return nil
}

// HearJoined takes what another server knows of those that joined or left.
func (s *Server) HearJoined(list []datadir.Joined) error {
	for _, j := range list {
		if err := client.Addr(j.Addr).Check(); err != nil || j.ID.IsZero() {
			return fmt.Errorf("%w: server %q: %w", ErrBadRequest, j.ID, err)
		}
	}
	now := s.near.now.Load()
	if !slices.ContainsFunc(list, func(j datadir.Joined) bool { own := now.entry(j.ID); return newerJoined(&j, &own) }) {
		return nil
	}
	return s.changeNeighbours(func(n *neighbourhood) (changed bool, err error) {
		for _, j := range list {
			own := n.entry(j.ID)
			if !newerJoined(&j, &own) || own.ID.IsZero() && len(n.joined) >= joinedMax {
				continue
			}
			n.put(j)
			changed = true
			s.opt.Logger.Info("another server tells who belongs to the cluster", "peer", j.ID.String(), "addr", j.Addr, "left", j.Left)
		}
		return changed, nil
	})
}

// runTelling tells each server that comes, and all after each change, who joined or left. It ends with ctx.
func (s *Server) runTelling(ctx context.Context) {
	type word struct{ session, change uint64 }
	told := map[record.ServerID]word{}
	for clock.Sleep(ctx, tellEvery) {
		n := s.near.now.Load()
		if len(n.joined) == 0 {
			continue
		}
		for _, l := range s.links.Up() {
			w := word{l.Session(), n.change}
			if told[l.Peer()] != w && s.tellJoined(ctx, l.Peer(), n.joined) == nil {
				told[l.Peer()] = w
			}
		}
	}
}

// tellAll tells the servers that answer at once. runTelling sees to the others.
func (s *Server) tellAll(ctx context.Context) {
	list := s.near.now.Load().joined
	var all sync.WaitGroup
	for _, id := range s.Linked() {
		all.Go(func() { _ = s.tellJoined(ctx, id, list) })
	}
	all.Wait()
}

func (s *Server) tellJoined(ctx context.Context, to record.ServerID, list []datadir.Joined) error {
	ctx, cancel := context.WithTimeout(ctx, tellTimeout)
	defer cancel()
	body, err := json.Marshal(list)
	if err != nil {
		return fmt.Errorf("encode list of servers: %w", err)
	}
	status, answer, err := s.Ask(ctx, to, http.MethodPost, JoinedPath, body)
	if err == nil && status/100 != 2 && status != http.StatusNotFound { // an older version, which a restart tells
		err = fmt.Errorf("server %s does not take the list of servers: %d %s", to, status, answer)
	}
	return err
}
