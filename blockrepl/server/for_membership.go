package server

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/heal"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/membership"
	core "github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: package membership, and the commands that change the cluster's servers. Does: adapts the server to
// that package. Goes to: the links, the healer, and the volumes that [[volume]] tables are about to create.

// Membership returns this server's view of the cluster's servers. The server must have been started.
func (s *Server) Membership() *membership.Servers { return s.membership }

func (s *Server) newMembership() *membership.Servers {
	o := &s.opt
	return membership.New(membership.Options{
		ID: o.ID, Incarnation: s.host.Data.Identity.Incarnation, Tables: o.Servers, Doors: o.Doors, Directory: s.directory, Host: membershipHost{s},
		Data: o.DataDir, Files: o.Files, PeerTimeout: o.PeerTimeout, Logger: o.Logger,
	})
}

// AddServers adds servers to the running cluster, so that they can become members of volumes. A known
// server's address is updated; if it is this server's, the peers are notified. On error nothing changes.
func (s *Server) AddServers(ctx context.Context, list []ServerAddr) error {
	return s.membership.AddTables(ctx, list)
}

// Listen moves the peer listener to addr. It opens the new one first, and existing links stay up. On error
// nothing changes.
func (s *Server) Listen(ctx context.Context, addr string) error {
	return s.host.Links.Listen(ctx, addr)
}

// CheckJoin returns an error if the server cannot join the cluster. force goes past a missing majority.
func (s *Server) CheckJoin(id record.ServerID, addr string, force bool) error {
	own, servers := s.membership.OwnAddr(), s.membership.Addresses()
	known := len(s.host.Links.Others()) + 1
	taken := slices.IndexFunc(servers, func(a ServerAddr) bool { return a.Addr == addr && a.ID != id })
	switch {
	case !s.host.Links.Listens():
		return fmt.Errorf("server %s does not listen for others: restart it, and see its log", s.opt.ID)
	case client.Addr(own).Local() && !client.Addr(addr).Local():
		return fmt.Errorf("others cannot reach server %s at %s: give it an address of their network, in a [[server]] table of its own configuration, and reload it", s.opt.ID, own)
	case id == s.opt.ID || s.host.Links.To(id) != nil:
		return fmt.Errorf("there is a server %s, and it runs: choose another id, or stop it if the new one is to take its place", id)
	case taken >= 0:
		return fmt.Errorf("server %s has the address %s: give server %s one of its own", servers[taken].ID, addr, id)
	case !s.host.Links.Knows(id) && known >= MaxServers:
		return fmt.Errorf("the cluster has %d servers, and no more than %d are allowed", known, MaxServers)
	case force:
		return nil
	}
	return s.membership.CheckJoin(id)
}

// Join adds a server to the cluster. A replacement reuses the old server's id, and its address may differ from
// the configured one.
func (s *Server) Join(ctx context.Context, id record.ServerID, addr string, force bool) error {
	if err := s.membership.Join(ctx, id, addr, force); err != nil {
		return fmt.Errorf("take server %s into the cluster: %w", id, err)
	}
	return nil
}

// Retire takes a server out of the cluster. The caller must check that no volume needs it.
func (s *Server) Retire(ctx context.Context, id record.ServerID, force bool) error {
	err := s.membership.Retire(ctx, id, force)
	if errors.Is(err, membership.ErrNoServer) {
		return fmt.Errorf("%w: no server %s in the cluster", ErrNotFound, id)
	}
	return err
}

// membershipHost implements membership.Host.
type membershipHost struct{ s *Server }

func (h membershipHost) ServersChanged()       { h.s.healer.ProfilesChanged() }
func (h membershipHost) Profile() core.Profile { return entered(h.s.healer.Profile(h.s.opt.ID)) }

func entered(p heal.Profile) core.Profile {
	return core.Profile{Place: p.Place, Tags: p.Tags, Door: p.Door, Draining: p.Draining}
}

func (h membershipHost) Use(list []ServerAddr, seek bool) error {
	err := h.s.host.Links.Use(h.s.host.Running, list)
	if err == nil && seek {
		h.s.host.Links.Seek()
	}
	h.s.directory.LinkUp() // a majority may be smaller
	return err
}

// DirectoryChanged holds back or releases the volumes that tables have yet to create (rule N8).
func (h membershipHost) DirectoryChanged() {
	for _, v := range h.s.host.All() {
		if !v.ID().IsZero() {
			continue
		}
		t := h.s.membership.JudgeTable(v.Name())
		v.Post(replica.Await{Servers: t.Await})
		if t.Spent {
			h.s.opt.Logger.Warn("the volume was removed or renamed by command, so its table in the configuration makes none: take the table out", "volume", v.Name())
			lifecycleServer(h).GiveWay(v.Name())
		}
	}
}

func (h membershipHost) CameBackEmpty(volumes []string) {
	const listed = 8
	held := strings.Join(volumes[:min(len(volumes), listed)], ", ")
	if len(volumes) > listed {
		held += fmt.Sprintf(" and %d more", len(volumes)-listed)
	}
	h.s.opt.Logger.Warn("this server came back with an empty data directory; check that its disk is mounted", "data", h.s.opt.DataDir, "held", held)
	h.s.host.Emit(client.StateChange{Kind: client.EventCameBackEmpty, Warn: true, Text: "the server came back empty, without the data directory that held " + held,
		Args: map[string]string{"held": held}})
}

// The healer reads the servers' profiles from the directory.

func (h healHost) Profile(id record.ServerID) heal.Profile {
	e := h.s.membership.Entry(id)
	p := heal.Profile{Place: e.Place, Tags: e.Tags, Door: e.Door, Draining: e.Draining, Cordoned: e.Cordon.Lasting}
	if end := e.Cordon.Until; !end.IsZero() {
		p.Maintenance = max(0, end.Sub(h.s.Wall()))
		p.RanOut = p.Maintenance == 0
	}
	return p
}

func (h healHost) ProfileChanged() { h.s.membership.Reconsider() }

func (h healHost) Remembered(id record.ServerID, p heal.Profile) {
	h.s.membership.Remembered(id, entered(p))
}
