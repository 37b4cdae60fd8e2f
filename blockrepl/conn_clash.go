package blockrepl

import (
	"context"
	"fmt"
	"log/slog"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/replica"
)

// Comes from: the connections that write, looked at by the sweep. Does: notices two clients
// that are taken for one, because they have no name and come from one address: two VMs of
// one host that were given the same disk. Goes to: log and status; nobody is sent away.
//
// One client may have several connections (CAN_MULTI_CONN), and a new one after an old one.
// But it opens them together, before it writes, and writes no more over one that it has
// replaced.

// clash is two connections that both write and do not look like one client's.
type clash struct {
	older, newer uint64 // Conn.id
	addr         string
}

func (t *clash) text() string {
	return fmt.Sprintf("two connections from %s write, and neither has a name; if they belong to two clients, such as VMs on one host, they destroy each other's file system: give each its own client=NAME in the export name", t.addr)
}

// findClash gives the first one, nil when there is none.
func findClash(conns []*Conn) *clash {
	conns = slices.DeleteFunc(conns, func(c *Conn) bool { return !c.info.Unnamed || c.firstWrite.Load() == 0 || c.ended() })
	for i, newer := range conns {
		for _, older := range conns[:i] {
			came := newer.opened.Sub(replica.Time(older.firstWrite.Load())) > clashApart
			if came && older.info.Identity == newer.info.Identity && older.lastWrite.Load() > newer.firstWrite.Load() {
				return &clash{older.id, newer.id, newer.info.Identity}
			}
		}
	}
	return nil
}

// lookForClash keeps what status says, and logs what is new. Of a shared volume everybody
// may write.
func (cs *clients) lookForClash() {
	found := findClash(cs.list())
	if was := cs.clash.Load(); found == nil || was != nil && *was == *found {
		cs.clash.Store(found)
		return
	}
	if view, err := cs.v.ViewSoon(context.Background()); err != nil || view.Config.Shared {
		return
	}
	cs.clash.Store(found)
	cs.v.say(slog.LevelWarn, found.text())
}
