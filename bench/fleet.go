package main

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// The fleet run: many servers on this host with ten volumes for each, and a door without copies. It kills and
// drains servers while fleet_check.go watches the promises. Each server takes 200 MiB of disk for its journal's
// ballast. There is no TLS: 100 servers begin 10,000 handshakes at once, and on two cores those time out.

const (
	fleetZones      = 5
	fleetVolumeSize = 16 << 20
	fleetHealAfter  = 15 * time.Second
	fleetMoves      = 32 // moves_per_cluster
	fleetMovesEach  = 2  // moves_per_server
	fleetWait       = 3 * time.Minute
	fleetWorkers    = 4  // that create or verify volumes
	fleetTyped      = 10 // volumes that are created one by one, by the command
)

type fleet struct {
	b       *bench
	began   time.Time
	servers cluster // the first is the door
	volumes int
	gone    map[string]bool // killed or drained
	killed  map[string]bool
	peak    int // the most moves seen at once
}

// fleetAddr gives each server its own loopback address. The ports lie below the ephemeral range, which thousands
// of links draw from.
func fleetAddr(server, port int) string {
	return fmt.Sprintf("127.77.%d.%d:%d", server/200, 1+server%200, port)
}

func (b *bench) runFleet() {
	if b.fleet < 4*fleetZones {
		check(fmt.Errorf("-fleet %d: want at least %d servers", b.fleet, 4*fleetZones))
	}
	f := &fleet{b: b, began: time.Now(), gone: map[string]bool{}, killed: map[string]bool{}}
	f.configure()
	defer f.servers.remove()
	defer f.keepLogs()
	defer f.kill(f.servers)
	f.timed("first start", f.start)
	f.create()
	f.kill(f.servers)
	f.timed("start after kill -9 of all", f.start)
	f.atRest()
	f.faults()
	if n := len(b.res.Problems); n > 0 {
		check(fmt.Errorf("%d checks have failed; the first: %s", n, b.res.Problems[0]))
	}
}

// faults kills and drains servers. Those that die together are in one zone, so no fault alone takes a volume's
// majority.
func (f *fleet) faults() {
	twentieth := f.b.fleet / 20
	one, few, zone := f.zone(0)[:1], f.zone(1)[:twentieth], f.zone(2)
	drained := slices.Concat(f.zone(3)[:twentieth], f.zone(4)[:twentieth])
	finish := f.startWriters(slices.Concat(one, few, zone, drained))
	defer catch(func() { finish() }) // must not mask an earlier failure
	f.timed(fmt.Sprintf("heal 1 server, heal_after %v", fleetHealAfter), func() { f.kill(one) })
	f.timed(fmt.Sprintf("heal %d more", len(few)), func() { f.kill(few) })
	f.kill(zone)
	f.wantNoHealing()
	f.timed(fmt.Sprintf("heal a zone of %d, on command", len(zone)), func() {
		f.insist("heal", func() {
			if r := must(f.servers[0].api.Heal(f.b.ctx, client.HealRequest{})); len(r.Silent) > 0 {
				check(fmt.Errorf("no answer from %v", r.Silent))
			}
		})
	})
	f.timed(fmt.Sprintf("drain %d servers", len(drained)), func() {
		for _, s := range drained {
			f.insist("drain", func() { must(f.servers[0].api.Drain(f.b.ctx, client.DrainRequest{Server: s.id})) })
			f.gone[s.id] = true
		}
	})
	f.figure("most moves at once", float64(f.peak), fmt.Sprint("of ", fleetMoves))
	f.verifyCopies(finish())
}

func (f *fleet) configure() {
	b := f.b
	for i := range b.fleet + 1 {
		s := &server{b: b, id: fmt.Sprint("s", i), dir: subdir(b.dir), config: subdir(b.tmp) + "/blockrepl.toml", api: client.New(client.Addr(fleetAddr(i, 10811)))}
		check(os.WriteFile(s.config, []byte(f.toml(i, s)), 0o644))
		f.servers = append(f.servers, s)
	}
}

func (f *fleet) toml(i int, s *server) string {
	var t strings.Builder
	fmt.Fprintf(&t, "cluster = \"bench\"\nid = %q\ndata = %q\nnbd = [%q]\nadmin = %q\npprof = true\npeer_timeout = %q\n",
		s.id, s.dir, fleetAddr(i, 10809), fleetAddr(i, 10811), f.b.fleetTimeout)
	fmt.Fprintf(&t, "door = %t\nplace = {zone = \"z%d\"}\nmoves_per_cluster = %d\nmoves_per_server = %d\n", i == 0, i%fleetZones, fleetMoves, fleetMovesEach)
	for j := range f.b.fleet + 1 {
		fmt.Fprintf(&t, "[[server]]\nid = \"s%d\"\naddr = %q\n", j, fleetAddr(j, 10810))
	}
	return t.String()
}

func (f *fleet) zone(z int) (list cluster) {
	for i, s := range f.servers {
		if i > 0 && i%fleetZones == z {
			list = append(list, s)
		}
	}
	return list
}

func (f *fleet) start() {
	clear(f.gone)
	clear(f.killed)
	f.servers[0].start()
	// Each server gets its share of the processors. Otherwise their idle threads spin against each other.
	share := fmt.Sprint("GOMAXPROCS=", max(1, runtime.NumCPU()/f.b.fleet))
	for _, s := range f.servers[1:] {
		s.proc = f.b.spawn(s.id, "env", share, f.b.binary, "serve", "--config", s.config)
	}
}

func (f *fleet) kill(list cluster) {
	for _, s := range list {
		if f.gone[s.id], f.killed[s.id] = true, true; s.proc != nil {
			_ = s.proc.Kill() // fails only if it has exited
			defer s.proc.stop(os.Kill)
		}
	}
}

// keepLogs copies the servers' logs beside the results.
func (f *fleet) keepLogs() {
	for _, s := range f.servers {
		if s.proc != nil {
			cleanup("install", "-D", "-m", "644", s.proc.log, filepath.Join(f.b.out, "logs", s.id+".log"))
		}
	}
}

// cli runs a command at the door and returns its duration in seconds.
func (f *fleet) cli(args ...string) (seconds float64) {
	f.insist(args[0], func() {
		began := time.Now()
		f.b.exec(slices.Concat([]string{f.b.binary}, args, []string{"--admin", fleetAddr(0, 10811)})...)
		seconds = time.Since(began).Seconds()
	})
	return seconds
}

// insist repeats a step that an overloaded host may fail, so that one timeout does not cost the whole run.
func (f *fleet) insist(what string, step func()) {
	for range 4 {
		err := catch(step)
		if check(f.b.ctx.Err()); err == nil {
			return
		}
		fmt.Fprintf(os.Stderr, "    repeating %s: %v\n", what, err)
		time.Sleep(fleetLook)
	}
	step()
}

func (f *fleet) figure(name string, value float64, unit string) {
	fmt.Fprintf(os.Stderr, "%4.0f s", time.Since(f.began).Seconds())
	f.b.res.special("fleet: "+name, value, unit, fmt.Sprintf("%d servers and a door, %d volumes, peer_timeout %v", f.b.fleet, f.volumes, f.b.fleetTimeout))
}

// timed measures the time from the start of act until the cluster has settled.
func (f *fleet) timed(name string, act func()) {
	began := time.Now()
	act()
	f.settle()
	f.figure(name, time.Since(began).Seconds(), "s")
}

// each calls do for the numbers below n, a few at a time.
func (f *fleet) each(n int, do func(int)) {
	var next atomic.Int64
	check(parallel(fleetWorkers, func(int) {
		defer next.Store(int64(n)) // a failure stops the others
		for i := int(next.Add(1)) - 1; i < n; i = int(next.Add(1)) - 1 {
			do(i)
		}
	})())
}

// create creates the volumes, and writes a block to each.
func (f *fleet) create() {
	n, began := 10*f.b.fleet, time.Now()
	q := client.CreateRequest{SizeBytes: fleetVolumeSize, Apart: "zone", HealAfterSeconds: new(int64(fleetHealAfter.Seconds()))}
	f.each(n-fleetTyped, func(i int) {
		var r client.CreateReport
		f.insist("create", func() { r = must(f.servers[0].api.Create(f.b.ctx, fleetVolume(i), q)) })
		f.seed(i, f.index(r.Servers[0]))
	})
	f.volumes = n
	f.figure(fmt.Sprintf("create %d volumes", n-fleetTyped), time.Since(began).Seconds(), "s")
	var took, copies []float64
	for i := n - fleetTyped; i < n; i++ {
		took = append(took, f.cli("volume", "create", fleetVolume(i), fmt.Sprint(fleetVolumeSize), "--apart", "zone", "--heal-after", fleetHealAfter.String()))
		f.seed(i, 0)
	}
	f.figure("volume create, the last ones", newStat(took).median, "s")
	for _, s := range f.settle().Servers[1:] {
		copies = append(copies, float64(s.Volumes))
	}
	f.figure("fewest copies on a server", slices.Min(copies), "")
	f.figure("most copies on a server", slices.Max(copies), "")
}

func (f *fleet) index(id string) int {
	return slices.IndexFunc(f.servers, func(s *server) bool { return s.id == id })
}

func (f *fleet) atRest() {
	const calm, idle = 6 * time.Second, 8 * time.Second // the start ends with checkpoints
	cpu := func() (sum float64) {
		for _, s := range f.servers {
			sum += s.proc.cpuSeconds()
		}
		return sum
	}
	time.Sleep(calm)
	before := cpu()
	time.Sleep(idle)
	f.figure("CPU at rest, all servers", (cpu()-before)/idle.Seconds(), "cores")
	f.b.profileServer(f.servers[1], &Sample{Job: "rest", Peer: "fleet"})
	var memory, status []float64
	for _, s := range f.servers {
		memory = append(memory, float64(s.proc.memory("RssAnon"))/mib) // the program's file is shared
	}
	f.figure("memory of the door", memory[0], "MiB")
	f.figure("memory of a server", newStat(memory[1:]).median, "MiB")
	for range 5 {
		status = append(status, f.cli("status"))
	}
	f.figure("status", newStat(status).median, "s")
}
