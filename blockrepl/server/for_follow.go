package server

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/cluster/follow"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/store/space"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: package follow. Does: shows it the volumes, their writers, and whether this server is fit to lead.
// Goes to: the same package on the peers, and the healer, which moves copies.

// Follower returns the server's part in following writers. The server must have been started.
func (s *Server) Follower() *follow.Follower { return s.follower }

func (s *Server) newFollower() *follow.Follower {
	o := &s.opt
	return follow.New(follow.Options{ID: o.ID, Host: followHost{s}, Mover: s.healer, PeerTimeout: o.PeerTimeout, Logger: o.Logger,
		Clock: func() time.Duration { return time.Duration(o.Clock()) }, Wall: o.Wall})
}

// followHost implements follow.Host.
type followHost struct{ s *Server }

func (h followHost) Linked(id record.ServerID) bool   { return h.s.links.To(id) != nil }
func (h followHost) Draining(id record.ServerID) bool { return h.s.healer.Profile(id).Draining }

func (h followHost) Ask(ctx context.Context, to record.ServerID, q follow.Request) (follow.Reply, error) {
	return relay.Post[follow.Reply](ctx, h.s.Relay, to, follow.Path, q)
}

func (h followHost) Volumes() (list []follow.Volume) {
	for _, v := range h.s.all() {
		list = append(list, followVolume{healVolume{v}})
	}
	return list
}

func (h followHost) Volume(id record.VolumeID) follow.Volume {
	if v := h.s.byID(id); v != nil {
		return followVolume{healVolume{v}}
	}
	return nil
}

// followVolume implements follow.Volume.
type followVolume struct{ healVolume }

func (v followVolume) Committed() record.Seq { return v.published.committed() }

func (v followVolume) Look(ctx context.Context) (replica.Status, []writers.Entry, record.Seq, error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	type look struct {
		status   replica.Status
		attached []writers.Entry
		newest   record.Seq
	}
	l, err := askLoop(ctx, v.Volume, func() look {
		attached, newest := v.rep.Attachments()
		return look{v.rep.Status(v.s.opt.Clock()), attached, newest}
	})
	return l.status, l.attached, l.newest, err
}

// Settings returns those of the newest roster that this server has accepted. It does not block.
func (v *Volume) Settings() roster.Settings {
	return cmp.Or(v.published.roster.Load(), new(roster.Roster)).Settings
}

// Presence returns the clients that write here, and whether this server is fit to lead. It does not block.
func (v *Volume) Presence() (p follow.Presence) {
	for _, c := range slices.Backward(v.clients.list()) { // a door's newer tunnel replaces the older
		who := follow.Client{Identity: writers.Identity(c.info.Identity), Door: c.info.Door}
		if first := c.firstWrite.Load(); first != 0 && c.info.Addr != ownAddr && !c.readOnly && !c.ended() {
			who.For = v.s.opt.Clock().Sub(replica.Time(first))
			if i := slices.IndexFunc(p.Writers, func(o follow.Client) bool { return o.Identity == who.Identity }); i >= 0 {
				p.Writers[i].For = max(p.Writers[i].For, who.For)
			} else {
				p.Writers = append(p.Writers, who)
			}
		}
	}
	switch scrub := v.scrubber.Status(); {
	case scrub == nil || !v.Serves() || v.s.stopping.Load():
		p.Unfit = "it serves no copy"
	case v.scrubber.Finding().Suspect():
		p.Unfit = "verify found a difference in its image"
	case scrub.Rotting || scrub.RepairedLately:
		p.Unfit = "its disk has damaged blocks lately"
	case v.freeSpace.Full(space.InJournal) || v.freeSpace.Full(space.InImage) || v.imageHangs() > 0:
		p.Unfit = "its disk is full or hangs"
	}
	return p
}
