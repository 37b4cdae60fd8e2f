package server

import (
	"context"
	"fmt"
	"log/slog"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
)

// Comes from: the sweep over the writing connections. Does: detects two unnamed clients that share an address
// and so pass for one, such as two VMs on one host with the same disk. Goes to: the log and the status;
// neither is disconnected.
//
// A single client may also have several connections (CAN_MULTI_CONN), or reconnect. But it opens parallel
// connections before it writes, and never writes on one that it has replaced.

// clash is a pair of writing connections that seem to belong to different clients.
type clash struct {
	older, newer uint64 // Conn.id
	addr         string
}

func (t *clash) text() string {
	return fmt.Sprintf("two connections from %s write, and neither has a name; if they belong to two clients, such as VMs on one host, they destroy each other's file system: give each its own client=NAME in the export name", t.addr)
}

// findClash returns the first clash, or nil.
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

// detectClash updates the status and logs a new clash. Shared volumes allow several writers.
func (cs *clients) detectClash() {
	found := findClash(cs.list())
	if was := cs.clash.Load(); found == nil || was != nil && *was == *found {
		cs.clash.Store(found)
		return
	}
	if view, err := cs.v.ViewSoon(context.Background()); err != nil || view.Config.Shared {
		return
	}
	cs.clash.Store(found)
	cs.v.logLimited(slog.LevelWarn, found.text())
}
