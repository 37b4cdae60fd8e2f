package main

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// The fleet run: many servers on this host with ten volumes for each, and a door without copies. It kills and
// drains servers while fleet_check.go watches the promises.

const (
	fleetZones      = 5
	fleetVolumeSize = 16 << 20
	fleetHealAfter  = 20 * time.Second
	fleetMoves      = 16 // moves_per_cluster
	fleetMovesEach  = 2  // moves_per_server
	fleetWait       = 20 * time.Minute
)

type fleet struct {
	b       *bench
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
	f := &fleet{b: b, gone: map[string]bool{}, killed: map[string]bool{}}
	for i := range b.fleet + 1 {
		s := &server{b: b, id: fmt.Sprint("s", i), dir: subdir(b.dir), config: subdir(b.tmp) + "/blockrepl.toml", api: client.New(client.Addr(fleetAddr(i, 10811)))}
		check(os.WriteFile(s.config, []byte(f.toml(i, s)), 0o644))
		f.servers = append(f.servers, s)
	}
	defer f.servers.remove()
	defer f.kill(f.servers)
	f.timed("first start", f.start)
	f.create()
	f.kill(f.servers)
	f.timed("start after kill -9 of all", f.start)
	f.atRest()

	finish := f.startWriters()
	defer catch(func() { finish() }) // must not mask an earlier failure
	// Servers that die together are in one zone, so no fault alone takes a volume's majority.
	f.timed("heal 1 server", func() { f.kill(f.zone(0)[:1]) })
	few := f.zone(1)[:b.fleet/20]
	f.timed(fmt.Sprintf("heal %d more", len(few)), func() { f.kill(few) })
	f.kill(f.zone(2))
	f.wantNoHealing()
	f.timed("heal a zone, on command", func() { f.cli("heal") })
	drained := slices.Concat(f.zone(3)[:b.fleet/20], f.zone(4)[:b.fleet/20])
	f.timed(fmt.Sprintf("drain %d servers", len(drained)), func() {
		for _, s := range drained {
			must(f.servers[0].api.Drain(b.ctx, client.DrainRequest{Server: s.id}))
			f.gone[s.id] = true
		}
	})
	f.figure("most moves at once", float64(f.peak), fmt.Sprint("of ", fleetMoves))
	f.verifyCopies(finish())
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
	for _, s := range f.servers {
		s.start()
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

// cli runs a command at the door and returns its duration in seconds.
func (f *fleet) cli(args ...string) float64 {
	began := time.Now()
	f.b.exec(slices.Concat([]string{f.b.binary}, args, []string{"--admin", fleetAddr(0, 10811)})...)
	return time.Since(began).Seconds()
}

func (f *fleet) figure(name string, value float64, unit string) {
	f.b.res.special("fleet: "+name, value, unit, fmt.Sprintf("%d servers and a door, %d volumes", f.b.fleet, f.volumes))
}

// timed measures the time from the start of act until the cluster has settled.
func (f *fleet) timed(name string, act func()) {
	began := time.Now()
	act()
	f.settle()
	f.figure(name, time.Since(began).Seconds(), "s")
}

// create creates the volumes, and writes a block to each through the door.
func (f *fleet) create() {
	var took []float64
	for ; f.volumes < 10*f.b.fleet; f.volumes++ {
		took = append(took, f.cli("volume", "create", fleetVolume(f.volumes), fmt.Sprint(fleetVolumeSize), "--apart", "zone", "--heal-after", fleetHealAfter.String()))
		d := f.open(f.volumes, 0, false)
		must(d.WriteAt(fleetBlock(f.volumes, 0), 0))
		check(d.Close())
	}
	f.figure("volume create, last tenth", newStat(took[9*len(took)/10:]).median, "s")
	var copies []float64
	for _, s := range f.settle().Servers[1:] {
		copies = append(copies, float64(s.Volumes))
	}
	f.figure("fewest copies on a server", slices.Min(copies), "")
	f.figure("most copies on a server", slices.Max(copies), "")
}

func (f *fleet) atRest() {
	const idle = 10 * time.Second
	cpu := func() (sum float64) {
		for _, s := range f.servers {
			sum += s.proc.cpuSeconds()
		}
		return sum
	}
	before := cpu()
	time.Sleep(idle)
	f.figure("CPU at rest, all servers", (cpu()-before)/idle.Seconds(), "cores")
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
