package volume

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a command that would change the content under attached clients. Does: finds those clients on
// all servers, including ones that may be reconnecting. Goes to: the command's refusal.

const (
	// reconnectGrace is how long a running client may take to reconnect. After that it is considered gone.
	reconnectGrace = 15 * time.Second
	// reconnectPoll is the interval at which AwaitUsers checks whether a client has reconnected.
	reconnectPoll = 500 * time.Millisecond
)

// Users lists a volume's clients by state.
type Users struct {
	open        []string          // connected
	quiet       []string          // not connected, but have not left; see writers.ClientMap.Stayers
	awaited     []string          // recently disconnected
	gone        []string          // did not reconnect within reconnectGrace
	unreachable map[string]string // writers whose server does not answer, with that server
	returning   []string          // connected, or not disconnected cleanly: a command that disconnects must bar them
}

// Names returns the distinct names of the clients that are, or may still be, attached.
func (u *Users) Names() []string {
	list := slices.Concat(u.open, u.quiet, u.awaited, slices.Collect(maps.Keys(u.unreachable)))
	slices.Sort(list)
	return slices.Compact(list)
}

// Bars returns the bars for a command that cuts the clients off. They include a writer whose connection broke long ago,
// because its host may only hang.
func (u *Users) Bars() *writers.Bars {
	return writers.BarsFor(slices.Compact(slices.Sorted(slices.Values(u.returning))))
}

// Refusal names the attached clients that forbid changing the volume's content, and says what to do. It returns "" if
// there are none.
func (u *Users) Refusal() string {
	if open := slices.Concat(u.open, u.quiet, u.awaited); len(open) > 0 {
		open = slices.Compact(slices.Sorted(slices.Values(open)))
		return fmt.Sprintf("clients are attached: %s; unmount and detach there; or, if these clients are gone for good, add --disconnect", strings.Join(open, ", "))
	}
	for _, name := range slices.Sorted(maps.Keys(u.unreachable)) {
		return fmt.Sprintf("client %s may still be attached at server %s, which does not answer: start that server, or, if the volume is not mounted on %[1]s any more, add --disconnect", name, u.unreachable[name])
	}
	return ""
}

// AwaitUsers returns the volume's clients. Unless atOnce is set, it waits for those that may reconnect.
func (v *Volume) AwaitUsers(ctx context.Context, atOnce bool) (u Users, err error) {
	began := v.host.Clock()
	for {
		list := v.pointInTime.AllSnapshots(ctx)
		attached, err := askLoop(ctx, v, v.rep.Attached)
		if err != nil {
			return u, err
		}
		u = usersOf(&list, attached, v.PendingRollback() != nil, func(id record.ServerID) bool { return v.host.Links.Exited(ctx, id) })
		clients, err := v.ClientMap(ctx)
		if err != nil {
			return u, err
		}
		u.returning = append(u.returning, clients.Expected()...)
		u.noteQuiet(clients.Stayers())
		if atOnce || len(u.open) > 0 || len(u.quiet) > 0 || len(u.awaited) == 0 {
			return u, nil
		}
		if v.host.Clock().Sub(began) >= reconnectGrace {
			u.gone = u.awaited
			u.awaited = nil
			return u, nil
		}
		if !clock.Sleep(ctx, reconnectPoll) {
			return u, ctx.Err()
		}
	}
}

// CommitUnused is like CommitChecked, for a record that must not commit while a client is attached, as for a rollback.
// seen is the result of an earlier AwaitUsers. The master checks for clients again while it keeps new ones out, except
// those that accept stale reads at a slave.
func (v *Volume) CommitUnused(ctx context.Context, b writers.Command, precondition *writers.Precondition, seen *Users) error {
	id, answer := v.results.Ask()
	defer v.results.Drop(id)
	defer v.in.post(replica.Withdraw{ID: id})
	if _, err := v.await(ctx, id, replica.KeepOut{ID: id}, answer); errors.Is(err, replica.ErrTimeout) {
		return v.givenUp()
	} else if err != nil {
		return err
	}
	u, err := v.AwaitUsers(ctx, true)
	if err != nil {
		return err
	}
	u.awaited = slices.DeleteFunc(u.awaited, func(name string) bool { return slices.Contains(seen.gone, name) })
	if why := u.Refusal(); why != "" {
		return fault.Because(client.CauseInUse, fmt.Errorf("%w: %s", replica.ErrRefused, why))
	}
	precondition.Unused = true
	return v.CommitChecked(ctx, b, precondition)
}

// usersOf combines the servers' lists of connected clients with the attachments in the client map. ended reports
// whether a silent server is known to have exited.
func usersOf(list *client.VolumeSnapshots, attached []writers.Entry, rollsBack bool, ended func(record.ServerID) bool) Users {
	u := Users{unreachable: map[string]string{}}
	own := func(name string) bool { return writers.IsOwn(name, rollsBack) }
	for _, id := range slices.Sorted(maps.Keys(list.Clients)) {
		u.open = append(u.open, list.Clients[id]...)
	}
	for _, id := range slices.Sorted(maps.Keys(list.Left)) {
		u.awaited = append(u.awaited, list.Left[id]...)
	}
	u.returning = slices.Concat(u.open, u.awaited)
	for i := range attached {
		e := &attached[i]
		server := e.Server.String()
		if own(e.Identity) {
			continue
		}
		if e.Token == 0 { // an entry that release 0.5.0 has stored has no standing
			u.returning = append(u.returning, e.Identity)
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

// recentlyDisconnected returns the clients that recently lost their connection without detaching.
func (cs *clients) recentlyDisconnected(now time.Time) (names []string) {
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
