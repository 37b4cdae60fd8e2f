package main

import (
	"fmt"
	"os"
	"runtime"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// The fleet run (flag -fleet) starts many servers on this host, with ten volumes per server, and a door (proxy) that
// stores no data. It kills and drains servers while fleet_check.go checks that the cluster keeps its guarantees. Each
// server takes 200 MiB of disk for its journal's ballast (reserved space).

const (
	fleetZones      = 5
	fleetVolumeSize = 16 << 20
	fleetHealAfter  = 15 * time.Second
	fleetPollEvery  = 2 * time.Second // the interval between two polls of the cluster's status
	fleetWait       = 3 * time.Minute // the longest wait for the cluster to settle
	fleetMoves      = 32              // the servers' setting moves_per_cluster: how many copies may move at once
	fleetMovesEach  = 2               // the servers' setting moves_per_server: the same limit for one server
	fleetWorkers    = 4               // goroutines that create or verify volumes
	fleetByCommand  = 10              // volumes that are created by the CLI, to time it; the API creates the others
)

type fleet struct {
	*bench
	servers       cluster
	door          *server // the proxy for all clients; it is also servers[0]
	zones         [fleetZones]cluster
	byID          map[string]*server
	drained       map[string]bool
	size, volumes int // the number of servers without the door, and of volumes
	mostMoves     int // the most moves of copies that were seen running at once
}

func (b *bench) runFleet(size int) {
	if size < 2*fleetZones {
		failf("-fleet %d: want at least %d servers", size, 2*fleetZones)
	}
	b.logs = must(os.MkdirTemp(*outDir, "logs-")) // keep the servers' logs, because they explain a failed check
	f := &fleet{bench: b, size: size, byID: map[string]*server{}, drained: map[string]bool{}}
	for i := range size + 1 {
		f.add(i)
	}
	defer f.servers.remove()
	if *fleetTLS {
		f.servers.useTLS()
	}
	f.servers.configure()
	f.step("first start", f.servers.start)
	f.create()
	f.servers.kill()
	f.step("start after kill -9 of all", f.servers.start)
	f.measureIdle()
	f.faults()
}

// add adds server number i, with a loopback address of its own. Server 0 is the door. The ports lie below the ephemeral
// range, because thousands of outgoing connections take their ports from that range.
func (f *fleet) add(i int) {
	host := fmt.Sprintf("127.77.%d.%d", i/200, 1+i%200)
	zone := i % fleetZones
	s := f.newServer(fmt.Sprint("s", i), host+":10809", host+":10810", host+":10811")
	s.keys = fmt.Sprintf("peer_timeout = %q\ndoor = %t\nplace = {zone = \"z%d\"}\nmoves_per_cluster = %d\nmoves_per_server = %d",
		*fleetTimeout, i == 0, zone, fleetMoves, fleetMovesEach)
	f.servers = append(f.servers, s)
	f.byID[s.id] = s
	if i == 0 {
		f.door = s
		return
	}
	// Each server gets its share of the processors. Otherwise their idle threads spin against each other.
	s.wrapper = []string{"env", fmt.Sprint("GOMAXPROCS=", max(1, runtime.NumCPU()/f.size))}
	f.zones[zone] = append(f.zones[zone], s)
}

// create creates the volumes, and writes a block to each.
func (f *fleet) create() {
	f.volumes = 10 * f.size // from now on, settle waits for this many volumes
	n := f.volumes - fleetByCommand
	q := client.CreateRequest{SizeBytes: fleetVolumeSize, Apart: "zone", HealAfterSeconds: new(int64(fleetHealAfter.Seconds()))}
	f.each(n, func(i int) { f.retryRequest(func() { must(f.door.api.Create(f.ctx, volumeName(i), q)) }) })
	for i := n; i < f.volumes; i++ {
		f.cli("volume create", "volume", "create", volumeName(i), fmt.Sprint(fleetVolumeSize), "--apart", "zone", "--heal-after", fleetHealAfter.String())
	}
	st := f.settle()
	f.each(f.volumes, func(i int) {
		f.byID[st.ClusterVolume(volumeName(i)).Master].probe(volumeName(i)+"?client=bench", func(c conn) { c.write(0, blockOf(i, 0)) })
	})
	var copies []float64
	for _, s := range st.Servers[1:] {
		copies = append(copies, float64(s.Volumes))
	}
	f.record("copies on a server", figures{"at least": slices.Min(copies), "at most": slices.Max(copies)})
}

func (f *fleet) measureIdle() {
	const calm, idle = 6 * time.Second, 8 * time.Second // wait for calm first, because checkpoints follow a start
	time.Sleep(calm)
	procs := f.servers.asPeer().procs
	var memory []float64
	for _, p := range procs {
		memory = append(memory, mib(p.memory().RssAnon)) // anonymous memory only, because all servers share the program's file
	}
	before := cpuSeconds(procs...)
	time.Sleep(idle)
	cores := (cpuSeconds(procs...) - before) / idle.Seconds()
	f.record("at rest", figures{"cores for all": cores, "MiB in the door": memory[0], "MiB in a server": median(memory[1:])})
	f.startProfiles("rest-fleet", f.servers[1:2])()
	for range 5 {
		f.cli("status", "status")
	}
}

// faults kills and drains servers while clients write. The servers that are killed together are in one zone, so no
// single fault costs a volume its majority.
func (f *fleet) faults() {
	twentieth := max(1, f.size/20)
	one := f.zones[0][:1]
	few := f.zones[1][:twentieth]
	zone := f.zones[2]
	drained := slices.Concat(f.zones[3][:twentieth], f.zones[4][:twentieth])
	finish := f.startWriters(slices.Concat(one, few, zone, drained))
	defer finish()
	f.step(fmt.Sprintf("heal 1 server, heal_after %v", fleetHealAfter), one.kill)
	f.step(fmt.Sprintf("heal %d more", len(few)), few.kill)
	zone.kill()
	f.wantNoHealing()
	f.step(fmt.Sprintf("heal a zone of %d, on command", len(zone)), func() {
		f.retryRequest(func() {
			if r := must(f.door.api.Heal(f.ctx, client.HealRequest{})); len(r.Silent) > 0 {
				failf("heal: no answer from %v", r.Silent)
			}
		})
	})
	f.step(fmt.Sprintf("drain %d servers", len(drained)), func() {
		for _, s := range drained {
			f.retryRequest(func() { must(f.door.api.Drain(f.ctx, client.DrainRequest{Server: s.id})) })
			f.drained[s.id] = true
		}
	})
	f.record("moves at once", figures{"at most": float64(f.mostMoves), "permitted": fleetMoves})
	f.verifyCopies(finish())
}

// step records the time from the start of act until the cluster has settled.
func (f *fleet) step(name string, act func()) {
	f.record(name, figures{"s": timed(func() {
		act()
		f.settle()
	})})
}

// cli runs the blockrepl command with args against the door server, and records how long it takes.
func (f *fleet) cli(name string, args ...string) {
	args = slices.Concat([]string{*binary}, args, []string{"--admin", f.door.admin})
	f.retryRequest(func() { f.record(name, figures{"s": timed(func() { f.exec(args...) })}) })
}

// retryRequest retries request until it succeeds, so that one timeout on an overloaded host does not abort the whole run.
func (f *fleet) retryRequest(request func()) { f.retry(f.door.proc, request) }

// each calls do(0) to do(n-1), with fleetWorkers calls at a time. It stops when a call aborts.
func (f *fleet) each(n int, do func(int)) {
	workers, ctx := errgroup.WithContext(f.ctx)
	workers.SetLimit(fleetWorkers)
	for i := 0; i < n && ctx.Err() == nil; i++ {
		workers.Go(func() error { return catch(func() { do(i) }) })
	}
	check(workers.Wait())
	check(f.ctx.Err())
}
