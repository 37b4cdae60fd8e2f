package volume

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
)

// Comes from: a timer, once a second, or less often while the volume is quiescent (idle.go). Does: disconnects clients
// whose requests wait too long, looks for two clients that write under one identity, and drives the volume's
// housekeeping. Goes to: the connections, the log and the status.

// runSweep enforces the I/O timeout and runs periodic housekeeping. It has its own goroutine because a hung
// journal fsync blocks the loop.
func (v *Volume) runSweep(ctx context.Context) {
	t := time.NewTimer(sweepEvery)
	defer t.Stop()
	for {
		every := sweepEvery
		if v.maySweepLate() {
			every = jobs.Lengthen(sweepEvery, v.host.idleFactor())
		}
		t.Reset(clock.UntilBeat(v.host.Clock().Sub(v.host.Began), every))
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		case <-v.woken:
		}
		v.clients.sweep(v.host.Clock())
		v.postImageHang()
		v.clients.detectClash()
		v.reporter.flushLog()
		v.reporter.emitStall()
		v.pointInTime.Sweep()
		v.snapshotTransfers.Sweep()
		v.sweepTailer()
		v.Scrubber.Tick()
		if v.Image != nil && v.host.hasRealFiles() {
			v.file.job.Offer(0, nil)
		}
	}
}

// sweep closes connections whose oldest change has exceeded the I/O timeout, so that their clients try another server.
// Reads time out by themselves (conn_read.go), so sweep only discards the waiting reads of closed connections.
func (cs *clients) sweep(now replica.Time) {
	limit := cs.v.host.IOTimeout
	late := map[*Conn]replica.Time{}
	for _, c := range cs.list() {
		if at, ok := c.oldest(); ok && now.Sub(at) > limit {
			late[c] = at
		}
	}
	cs.mu.Lock()
	for id, waits := range cs.rounds {
		waits = slices.DeleteFunc(waits, func(w *readWait) bool { return w.conn.ended() })
		cs.rounds[id] = waits
		if len(waits) == 0 {
			delete(cs.rounds, id)
		}
	}
	cs.mu.Unlock()
	for c, at := range late {
		cs.v.logLimited(slog.LevelWarn, "request waited too long; closing the connection without a reply",
			"client", c.info.Identity, "addr", c.info.Addr, "waited", now.Sub(at))
		c.cutOff(fmt.Sprintf("a request has waited for %v", now.Sub(at)))
	}
}

// clash is a pair of writing connections that seem to belong to different clients. They share an address and
// have no name, so they pass for one: two VMs on one host with the same disk, for example. Neither is
// disconnected.
//
// A single client may also have several connections (CAN_MULTI_CONN), or reconnect. But it opens parallel
// connections before it writes, and never writes on one that it has replaced.
type clash struct {
	older, newer uint64 // Conn.id
	addr         string
}

func (t *clash) text() string {
	return fmt.Sprintf("two connections from %s write, and neither has a name; if they belong to two clients, such as VMs on one host, they destroy each other's file system: give each its own client=NAME in the export name, and each start of a VM a higher token=N", t.addr)
}

// findClash returns the first pair of connections that seem to be two unnamed clients writing from one address, or nil.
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

// detectClash looks for two unnamed clients that write from one address. It records them for the status, and logs a
// warning once. It ignores a shared volume, which allows several writers.
func (cs *clients) detectClash() {
	found := findClash(cs.list())
	if was := cs.clash.Load(); found == nil || was != nil && *was == *found {
		cs.clash.Store(found)
		return
	}
	if status, err := cs.v.StatusSoon(context.Background()); err != nil || status.Config.Shared {
		return
	}
	cs.clash.Store(found)
	cs.v.logLimited(slog.LevelWarn, found.text())
}
