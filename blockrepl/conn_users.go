package blockrepl

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/clock"
	"github.com/blockrepl/blockrepl/blockrepl/replica/writers"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a command that changes the volume below all who use it. Does: finds them, at all servers: those with a
// connection, and those that lost theirs and come back if they live. Goes to: the refusal.

const (
	// comeBack is how long a client that lives may take to find another server, or the same one after a restart. Then
	// one without a connection has ended.
	comeBack = 15 * time.Second
	// comeBackLook is how often it is looked for meanwhile.
	comeBackLook = 500 * time.Millisecond
)

// Users are the clients that a volume has, by what is known of them.
type Users struct {
	open        []string          // they have it open
	awaited     []string          // their connection broke a moment ago
	unreachable map[string]string // they wrote through a server that does not answer: which
}

// Names gives all of them, each once.
func (u *Users) Names() []string {
	list := slices.Concat(u.open, u.awaited, slices.Collect(maps.Keys(u.unreachable)))
	slices.Sort(list)
	return slices.Compact(list)
}

// Refusal says why the volume may not change below them; "": it may.
func (u *Users) Refusal() string {
	if open := slices.Concat(u.open, u.awaited); len(open) > 0 {
		return fmt.Sprintf("clients are attached: %s; unmount and detach there; or, if these clients are gone for good, add --force", strings.Join(open, ", "))
	}
	for _, name := range slices.Sorted(maps.Keys(u.unreachable)) {
		return fmt.Sprintf("client %s may still be attached at server %s, which does not answer: start that server, or, if the volume is not mounted on %[1]s any more, add --force", name, u.unreachable[name])
	}
	return ""
}

// AwaitUsers gives the volume's clients. Unless it is to be at once, it waits for those that may come back.
func (v *Volume) AwaitUsers(ctx context.Context, atOnce bool) (u Users, err error) {
	began := v.s.opt.Clock()
	for {
		list, _ := v.AllBookmarks(ctx)
		attached, err := askLoop(ctx, v, v.rep.Attached)
		if err != nil {
			return u, err
		}
		u = usersOf(&list, attached, func(id record.ServerID) bool { return v.s.links.Ended(ctx, id) })
		if atOnce || len(u.open) > 0 || len(u.awaited) == 0 {
			return u, nil
		}
		if v.s.opt.Clock().Sub(began) >= comeBack {
			u.awaited = nil
			return u, nil
		}
		if !clock.Sleep(ctx, comeBackLook) {
			return u, ctx.Err()
		}
	}
}

// usersOf finds the clients in what the servers say of theirs, and in the table of those that may write. ended
// reports whether a server that does not answer is known to have ended.
func usersOf(list *client.BookmarkList, attached []writers.Entry, ended func(record.ServerID) bool) Users {
	u := Users{unreachable: map[string]string{}}
	own := func(name string) bool { return name == RollbackIdentity || name == InitIdentity }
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
		} else if up, said := list.UpSeconds[server]; !said || up < comeBack.Seconds() {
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

// lately are the clients that lost their connection a moment ago and did not detach.
func (cs *clients) lately(now time.Time) (names []string) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for who, at := range cs.cutOff {
		if now.Sub(at) < comeBack {
			names = append(names, who.identity)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
