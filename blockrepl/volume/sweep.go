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
// whose requests wait too long, and drives the volume's housekeeping. Goes to: the connections and the log.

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

// sweep closes connections that have had no change answered for the I/O timeout, so that their clients try another server.
// A long queue that moves is no reason for that.
// Reads time out by themselves (conn_read.go), so sweep only discards the waiting reads of closed connections.
func (cs *clients) sweep(now replica.Time) {
	limit := cs.v.host.IOTimeout
	late := map[*Conn]replica.Time{}
	for _, c := range cs.list() {
		if at, ok := c.oldest(); ok && now.Sub(max(at, replica.Time(c.answeredAt.Load()))) > limit {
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
