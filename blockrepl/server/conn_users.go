package server

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/follow"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/store/space"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a command that would change the content under attached clients. Does: finds those clients on
// all servers, including ones that may be reconnecting. Goes to: the command's refusal. It also shows the writers
// to package follow.

const (
	// reconnectGrace is how long a running client may take to reconnect. After that it is considered gone.
	reconnectGrace = 15 * time.Second
	// reconnectPoll is the polling interval meanwhile.
	reconnectPoll = 500 * time.Millisecond
)

// Users lists a volume's clients by state.
type Users struct {
	open        []string          // connected
	awaited     []string          // recently disconnected
	unreachable map[string]string // writers whose server does not answer, with that server
}

// Names returns the distinct names of all clients.
func (u *Users) Names() []string {
	list := slices.Concat(u.open, u.awaited, slices.Collect(maps.Keys(u.unreachable)))
	slices.Sort(list)
	return slices.Compact(list)
}

// Refusal explains why the content must not change, or returns "" if it may.
func (u *Users) Refusal() string {
	if open := slices.Concat(u.open, u.awaited); len(open) > 0 {
		return fmt.Sprintf("clients are attached: %s; unmount and detach there; or, if these clients are gone for good, add --force", strings.Join(open, ", "))
	}
	for _, name := range slices.Sorted(maps.Keys(u.unreachable)) {
		return fmt.Sprintf("client %s may still be attached at server %s, which does not answer: start that server, or, if the volume is not mounted on %[1]s any more, add --force", name, u.unreachable[name])
	}
	return ""
}

// AwaitUsers returns the volume's clients. Unless atOnce is set, it waits for those that may reconnect.
func (v *Volume) AwaitUsers(ctx context.Context, atOnce bool) (u Users, err error) {
	began := v.s.opt.Clock()
	for {
		list, _ := v.timeline.AllBookmarks(ctx)
		attached, err := askLoop(ctx, v, v.rep.Attached)
		if err != nil {
			return u, err
		}
		u = usersOf(&list, attached, func(id record.ServerID) bool { return v.s.links.Ended(ctx, id) })
		if atOnce || len(u.open) > 0 || len(u.awaited) == 0 {
			return u, nil
		}
		if v.s.opt.Clock().Sub(began) >= reconnectGrace {
			u.awaited = nil
			return u, nil
		}
		if !clock.Sleep(ctx, reconnectPoll) {
			return u, ctx.Err()
		}
	}
}

// usersOf combines the servers' client lists with the table of writers. ended reports whether a silent server
// is known to have exited.
func usersOf(list *client.BookmarkList, attached []writers.Entry, ended func(record.ServerID) bool) Users {
	u := Users{unreachable: map[string]string{}}
	own := func(name string) bool { return name == RollbackIdentity || isRefill(name) }
	for _, id := range slices.Sorted(maps.Keys(list.Clients)) {
		u.open = append(u.open, list.Clients[id]...)
	}
	for _, id := range slices.Sorted(maps.Keys(list.Left)) {
		u.awaited = append(u.awaited, list.Left[id]...)
	}
	for i := range attached {
		e := &attached[i]
		server := e.Server.String()
		if own(e.Identity) {
			continue
		}
		if _, silent := list.Silent[server]; silent && !ended(e.Server) {
			u.unreachable[e.Identity] = server
		} else if up, reported := list.UpSeconds[server]; !reported || up < reconnectGrace.Seconds() {
			u.awaited = append(u.awaited, e.Identity)
		}
	}
	slices.Sort(u.open)
	slices.Sort(u.awaited)
	u.open = slices.Compact(u.open)
	there := func(name string) bool { _, found := slices.BinarySearch(u.open, name); return found }
	u.awaited = slices.DeleteFunc(slices.Compact(u.awaited), func(name string) bool { return own(name) || there(name) })
	maps.DeleteFunc(u.unreachable, func(name, _ string) bool { return there(name) })
	return u
}

// lately returns the clients that recently lost their connection without detaching.
func (cs *clients) lately(now time.Time) (names []string) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for key, at := range cs.cutOff {
		if now.Sub(at) < reconnectGrace {
			names = append(names, key.identity)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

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

func (v followVolume) Look(ctx context.Context) (replica.View, []writers.Entry, record.Seq, error) {
	ctx, cancel := context.WithTimeout(ctx, viewTimeout)
	defer cancel()
	type look struct {
		view     replica.View
		attached []writers.Entry
		newest   record.Seq
	}
	l, err := askLoop(ctx, v.Volume, func() look {
		attached, newest := v.rep.Attachments()
		return look{v.rep.View(v.s.opt.Clock()), attached, newest}
	})
	return l.view, l.attached, l.newest, err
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
