package e2e

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// TestChaos combines all faults on real processes in network namespaces: kill -9, SIGSTOP, one-way and full
// partitions, hung and full disks, lost data directories, clock jumps between restarts, and an operator
// running promote and forget without flags. Clients, including libnbd, write throughout, and every read is
// checked. At the end all servers must be healthy and equal, also as read by nbdcopy and QEMU.
// chaos_clock_test.go explains why wall clocks do not jump.
func TestChaos(t *testing.T) {
	rng := newRand(t)
	servers := []string{"a", "b", "c"}[:2+min(1, rng.IntN(4))]
	policy := []string{"suspend", "continue", "majority"}[rng.IntN(len(servers))] // which two cannot have
	t.Logf("servers %v, on_degraded = %s", servers, policy)
	n, disks := newNetwork(t, servers...), newDisks(t, servers...)
	x := &chaos{t: t, disks: disks, full: map[string]bool{}, n: n, rng: rng, clocks: newClocks(t), done: map[string]int{}}
	c := startCluster(t, setup{servers: servers, size: "16MiB", keep: "64MiB", onDegraded: policy, shared: true, peerTimeout: 500 * time.Millisecond, ioTimeout: 10 * time.Second,
		data: func(id string) string { return disks[id].data() }, host: n.host, prefix: x.prefix, top: func(*server) string { return "insecure = true\n" }})
	h := newHistory(rng, killBlocks)
	l := startLoad(t, h, rng, loadSetup{clients: 4, depth: 16, reads: 4, roam: true, pause: time.Microsecond, wait: 4 * time.Second}, c.servers...)
	t.Cleanup(func() {
		for _, d := range disks {
			d.thaw(t) // a process whose write hangs cannot be killed
		}
	})
	l.awaitWrites(c, 100, soon)
	x.c, x.load, x.histories = c, l, []*history{h}
	if othersClients(t) {
		x.libnbd = startLibnbd(l, rng)
		x.histories = append(x.histories, x.libnbd.h)
		x.libnbd.awaitReads(c, 20)
	}

	until := time.Now().Add(chaosTime(t))
	for time.Now().Before(until) && !t.Failed() {
		x.round()
		if x.rng.IntN(replaceEvery) == 0 {
			x.replace()
		}
	}
	x.healAll()
	if t.Failed() {
		t.FailNow()
	}
	x.over()
	x.figures()
}

// over waits until all clients make progress, stops them, and checks each server's data through its export,
// with third-party clients, and in its image.
func (x *chaos) over() {
	x.load.awaitWrites(x.c, 100, time.Minute)
	if x.libnbd != nil {
		x.libnbd.awaitReads(x.c, 20)
		x.libnbd.stop()
	}
	x.load.stop()
	x.awaitHealthy()
	x.clocksShifted()
	for _, s := range x.c.servers {
		for _, h := range x.histories {
			if err := h.readAll(s, ""); err != nil {
				x.t.Error(err)
			}
		}
	}
	if x.libnbd != nil {
		x.c.wholeDevice(x.histories...)
	}
	x.c.finish()
	for _, s := range x.c.servers {
		for _, h := range x.histories {
			if err := h.imageHolds(s); err != nil {
				x.t.Error(err)
			}
		}
	}
}

func (x *chaos) figures() {
	for _, what := range slices.Sorted(maps.Keys(x.done)) {
		x.t.Logf("%4d × %s", x.done[what], what)
	}
	l := x.load
	x.t.Logf("%d writes, %d reads, %d opens", l.writes.Load(), l.reads.Load(), l.opens.Load())
	if x.libnbd != nil {
		x.t.Log(x.libnbd.figures())
	}
}

func chaosTime(t *testing.T) time.Duration {
	t.Helper()
	if s := os.Getenv("BLOCKREPL_CHAOS"); s != "" {
		d, err := time.ParseDuration(s)
		if err != nil {
			t.Fatalf("BLOCKREPL_CHAOS: %v", err)
		}
		return d
	}
	return short(30*time.Second, 8*time.Second)
}

// replaceEvery: after one round of so many a server's data directory is taken away.
const replaceEvery = 8

// chaos holds the participants and the active faults.
type chaos struct {
	t         *testing.T
	c         *cluster
	load      *load
	libnbd    *libnbdClient // nil: not installed
	histories []*history    // of the clients
	n         *network
	rng       *rand.Rand
	disks     map[string]*disk
	full      map[string]bool // whose disk is
	clocks    bool            // servers can have clocks of their own
	mend      []func()        // undo this round's faults
	done      map[string]int
}

// round injects one to three faults, runs the operator, and repairs the faults in random order.
func (x *chaos) round() {
	for range 1 + x.rng.IntN(3) {
		x.hurt()
		x.pass(50, 700)
	}
	if x.rng.IntN(2) == 0 {
		x.pass(500, 1500) // long enough for the peers to notice
		x.operate()
		x.pass(50, 700)
	}
	x.rng.Shuffle(len(x.mend), func(i, j int) { x.mend[i], x.mend[j] = x.mend[j], x.mend[i] })
	x.healAll()
	if x.rng.IntN(3) == 0 {
		x.operate()
	}
	x.pass(50, 1500)
}

func (x *chaos) healAll() {
	for _, undo := range x.mend {
		undo()
	}
	x.mend = nil
}

// awaitHealthy follows the advice of status until all servers are in sync. A server that flapped or was
// forgotten is readmitted automatically only after a long probation, which it may never pass on a busy host.
func (x *chaos) awaitHealthy() {
	x.t.Helper()
	x.c.await(time.Minute, "all are healthy", func() (whole bool, how string) {
		whole = true
		for _, s := range x.c.servers {
			if !s.running() {
				continue
			}
			v, err := s.volume()
			if err != nil {
				return false, s.id + ": " + err.Error()
			}
			if _, next, _ := strings.Cut(v.Next, "blockrepl "); v.Role == "master" && strings.HasSuffix(next, " --undo") {
				x.done["forget --undo"]++
				s.command(strings.Fields(next)...)
			}
			whole = whole && v.State == client.StateHealthy
			how += s.id + ": " + summary(v) + "\n"
		}
		return whole, how
	})
}

// pass lets the load run for a random time.
func (x *chaos) pass(least, most int) {
	<-time.After(time.Duration(least+x.rng.IntN(most-least)) * time.Millisecond)
}

// other is any server but s.
func (x *chaos) other(s *server) *server {
	list := x.c.others(s)
	return list[x.rng.IntN(len(list))]
}

func (x *chaos) hurt() {
	s := x.c.servers[x.rng.IntN(len(x.c.servers))]
	o := x.other(s)
	switch x.rng.IntN(7) {
	case 0:
		if !s.running() {
			return
		}
		x.done["kill -9"]++
		x.kill(s)
		x.start(s)
	case 1:
		if !s.running() {
			return
		}
		x.done["kill -9 and away"]++
		x.kill(s)
		x.mend = append(x.mend, func() {
			if !s.running() {
				x.start(s)
			}
		})
	case 2:
		if !s.running() {
			return
		}
		x.done["SIGSTOP"]++
		s.signal(syscall.SIGSTOP)
		x.mend = append(x.mend, func() {
			if s.running() {
				s.signal(syscall.SIGCONT)
			}
		})
	case 3:
		x.done["one direction cut"]++
		x.cut(s, o)
	case 4:
		x.done["isolated"]++
		for _, o := range x.c.others(s) {
			x.cut(s, o)
			x.cut(o, s)
		}
	case 5:
		x.freeze(s)
	case 6:
		x.fill(s)
	}
}

func (x *chaos) kill(s *server) {
	x.disks[s.id].thaw(x.t) // a process that is stuck in a write ignores all signals
	s.signal(syscall.SIGCONT)
	s.kill()
}

func (x *chaos) cut(to, from *server) {
	x.n.deafen(to.id, from.id)
	x.mend = append(x.mend, func() { x.n.heal(to.id, from.id) })
}

// operate runs a random command without flags, which must be either refused or safe.
func (x *chaos) operate() {
	s := x.c.servers[x.rng.IntN(len(x.c.servers))]
	args, what := []string{"volume", "promote", volumeName}, "promote"
	if x.rng.IntN(3) == 0 {
		args, what = []string{"volume", "member", "exclude", volumeName, x.other(s).id}, "forget"
	}
	o := s.command(append(args, "--timeout", "3s")...)
	switch o.code {
	case 0:
		x.done[what]++
	case 1, 3, 6:
		x.done[fmt.Sprintf("%s, exit status %d", what, o.code)]++
	default:
		x.t.Errorf("%s at %s: %v", what, s.id, o)
	}
	// A volume reports itself as failed while its loop waits for a frozen disk, as when pebble begins a new log file.
	if v, err := s.volume(); err == nil && (v.State == client.StateSplitBrain || v.State == client.StateFailed && !x.disks[s.id].frozen) {
		x.t.Errorf("server %s: %s", s.id, summary(v))
	}
}
