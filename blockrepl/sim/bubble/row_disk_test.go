package bubble

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

func TestWritesWaitWhileADiskIsFull(t *testing.T) {
	full := &fault{place: "images", kinds: []errorfs.OpKind{errorfs.OpFileWriteAt}, times: 1 << 30, err: syscall.ENOSPC}
	for _, tc := range []struct {
		name string
		at   int
		fill func(*disk)
	}{
		{"journal of the master", 0, func(d *disk) { d.leave(journalReserve * 3 / 4) }},
		{"journal of a slave", 1, func(d *disk) { d.leave(journalReserve * 3 / 4) }},
		{"image of the master, which had space a moment ago", 0, func(d *disk) { ft := *full; d.arm(&ft) }},
		{"image of a slave, which had space a moment ago", 1, func(d *disk) { ft := *full; d.arm(&ft) }},
	} {
		t.Run(tc.name, func(t *testing.T) {
			row(t, func(w *world, a, b, c *machine, cl *nbdClient) {
				m := w.machines[tc.at]
				d := m.process().disk
				whole := d.free.Load()
				tc.fill(d)
				var open []*operation
				w.await("writes wait", healthyMax, func() bool {
					if len(open) < pendingMax {
						open = append(open, cl.begin(cl.place()))
					}
					open = unanswered(open)
					return m.is(client.StateSuspended) && len(open) > 0
				})
				w.stays("nobody fails, and no client notices", 5*time.Second, func() bool { return !m.is(client.StateFailed) && cl.attached() })
				w.readAll(w.machines[2])
				d.disarm()
				d.leave(whole)
				for _, o := range open {
					cl.answered(o)
				}
				for range 20 {
					cl.must(cl.place())
				}
				w.end()
			})
		})
	}
}

// failing are the ways in which a disk fails.
var failing = []struct {
	name  string
	fault fault
}{
	{"journal EIO", fault{place: "journal", times: 1 << 30, err: syscall.EIO}},
	{"journal fsync fails", fault{place: "journal", kinds: syncs, times: 1 << 30, err: syscall.EIO}},
	{"journal fsync fails once", fault{place: "journal", kinds: syncs, err: syscall.EIO}},
	{"journal write fails with ENOSPC", fault{place: "journal", kinds: []errorfs.OpKind{errorfs.OpFileWrite}, times: 1 << 30, err: syscall.ENOSPC}},
	{"image EIO", fault{place: "images", times: 1 << 30, err: syscall.EIO}},
	{"image fsync fails", fault{place: "images", kinds: syncs, times: 1 << 30, err: syscall.EIO}},
	{"image fsync fails once", fault{place: "images", kinds: syncs, err: syscall.EIO}},
}

// untilFailed writes until the machine says that it has failed.
func (c *nbdClient) untilFailed(m *machine) (open []*operation) {
	c.w.await(m.name+" fails", healthyMax, func() bool {
		if m.is(client.StateFailed) {
			return true
		}
		if c.attached() && len(open) < pendingMax {
			open = append(open, c.begin(c.place()))
		}
		open = unanswered(open)
		return false
	})
	return unanswered(open)
}

func unanswered(ops []*operation) (open []*operation) {
	for _, o := range ops {
		if _, ok := o.wait(0); !ok {
			open = append(open, o)
		}
	}
	return open
}

func TestSlaveWithAFailedDiskLeavesWithAReason(t *testing.T) {
	for _, f := range failing {
		t.Run(f.name, func(t *testing.T) {
			row(t, func(w *world, a, b, c *machine, cl *nbdClient) {
				ft := f.fault
				d := b.process().disk
				d.arm(&ft)
				open := cl.untilFailed(b)
				st, _ := b.status()
				if !strings.Contains(st.Reason, "injected") || st.Next == "" {
					w.errorf("status says %q, next %q", st.Reason, st.Next)
				}
				// A retried fsync would succeed now. Nobody may believe it.
				d.disarm()
				durable := st.Durable
				w.stays("b has failed and acknowledges nothing", 5*time.Second, func() bool {
					st, ok := b.status()
					return ok && st.State == client.StateFailed && st.Durable == durable
				})
				w.tracef("open %d", len(open))
				if st, _ := a.status(); len(st.InSync) == 3 {
					w.forget(a, b)
				}
				for _, o := range open {
					cl.answered(o)
				}
				for range 20 {
					cl.must(cl.place())
				}
				b.crash(0) // the disk keeps what was synced, and not a byte more
				if err := b.boot(); err != nil {
					w.fatalf("b does not start: %v", err)
				}
				w.end()
			})
		})
	}
}

func TestMasterWithAFailedDiskDisconnectsItsClients(t *testing.T) {
	for _, f := range failing {
		t.Run(f.name, func(t *testing.T) {
			row(t, func(w *world, a, b, c *machine, cl *nbdClient) {
				ft := f.fault
				a.process().disk.arm(&ft)
				cl.untilFailed(a)
				w.await("the client is sent away without a reply", answerMax, func() bool { return !cl.attached() })
				a.crash(0)
				w.takeOver(b)
				cl.moveTo(b)
				st, _ := b.status()
				if len(st.InSync) == 3 {
					w.forget(b, a)
				}
				for range 10 {
					cl.must(cl.place())
				}
				if err := a.boot(); err != nil {
					w.fatalf("a does not start: %v", err)
				}
				w.end()
			})
		})
	}
}

// Every call of the journal and of the image fails once, in turn.
func TestAnyDiskCallMayFail(t *testing.T) {
	for _, place := range []string{"journal", "images", "other"} {
		for _, n := range some(40) {
			t.Run(fmt.Sprintf("%s %d", place, n), func(t *testing.T) {
				row(t, func(w *world, a, b, c *machine, cl *nbdClient) {
					ft := &fault{place: place, after: n, err: syscall.EIO}
					d := b.process().disk
					d.arm(ft)
					var open []*operation
					for range 30 {
						open = append(open, cl.begin(cl.place()))
						time.Sleep(300 * time.Millisecond)
						if open = unanswered(open); len(open) > 2 {
							break
						}
					}
					if d.hits(ft) == 0 {
						w.tracef("the call never came")
					}
					if b.is(client.StateFailed) || d.hits(ft) > 0 {
						b.crash(100)
						if err := b.boot(); err != nil {
							w.fatalf("b does not start: %v", err)
						}
					}
					w.awaitHealthy()
					for _, o := range open {
						cl.answered(o)
					}
					w.end()
				})
			})
		}
	}
}

func TestPowerCutOfAllLosesNothingAcknowledged(t *testing.T) {
	for _, keep := range []int{0, 50, 100} {
		t.Run(fmt.Sprintf("%d%% kept", keep), func(t *testing.T) {
			inBubble(t, seedOf(), 3, func(w *world) {
				w.slow = 5 * time.Millisecond
				w.memTable = 4 << 20
				w.bootAll()
				cl := w.client(0, "db1")
				defer func() { cl.leave(false) }()
				w.awaitHealthy()
				for range 4 {
					cl.moveTo(w.machines[cl.rng.IntN(3)])
					for range 12 {
						cl.begin(cl.place())
						time.Sleep(time.Duration(cl.rng.Int64N(int64(4 * time.Millisecond))))
					}
					for _, m := range w.machines {
						m.process().die(keep, true)
					}
					for _, m := range w.machines {
						m.process().bury()
					}
					w.bootAll()
					w.awaitHealthy()
					for _, m := range w.machines {
						w.readAll(m)
					}
				}
				cl.moveTo(w.machines[0])
				w.end()
			})
		})
	}
}

// A resync syncs its copies before it records its progress: after a power cut
// the rest is copied, and not that.
func TestCopiedExtentsOutliveAPowerCut(t *testing.T) {
	row(t, func(w *world, a, b, c *machine, cl *nbdClient) {
		for range 10 {
			cl.must(cl.place())
		}
		b.crash(100)
		if err := b.mem.RemoveAll(dataDir); err != nil {
			w.fatalf("remove the data directory: %v", err)
		}
		w.forget(a, b)
		if err := b.boot(); err != nil {
			w.fatalf("b does not start: %v", err)
		}
		p := b.process()
		// The next fsync is that of the resync's end.
		p.disk.arm(&fault{place: "images", kinds: syncs, times: 1 << 30, do: func() {
			if w.logged("b", "the resync has compared the whole image") > 0 {
				p.die(0, true)
			}
		}})
		w.await("b dies at the end of its resync", healthyMax, p.dead)
		p.bury()
		if err := b.boot(); err != nil {
			w.fatalf("b does not start: %v", err)
		}
		w.awaitHealthy()
		if w.logged("b", "image is not believed") > 0 {
			w.errorf("what b had copied was not on its disk")
		}
		w.end()
	})
}
