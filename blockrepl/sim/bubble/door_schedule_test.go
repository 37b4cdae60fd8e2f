package bubble

import (
	"context"
	"flag"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/front/door"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/server"
)

var doorSchedules = flag.Int("doors", 2, "how many schedules with doors and fences run")

// holders is how many machines hold volumes. Two more are only doors.
const holders = 4

// doorWorld is a world whose clients all use doors.
type doorWorld struct {
	*world
	doors   doors
	rng     *rand.Rand // the schedule's
	ctx     context.Context
	stop    context.CancelFunc
	running sync.WaitGroup

	local, roaming, leased *doorClient
}

// No stale write wins and no error reaches a client, while doors freeze, links are cut, masters die, copies move and
// fences pass a volume on.
func TestDoorsAndFencesUnderFaults(t *testing.T) {
	first := seedOf()
	if testing.Short() {
		*doorSchedules = 1
	}
	for seed := first; seed < first+uint64(*doorSchedules) && !t.Failed(); seed++ {
		inBubble(t, seed, holders+2, func(w *world) {
			d := &doorWorld{world: w, doors: doors{of: map[*process]*door.Door{}}, rng: w.rand('d')}
			d.ctx, d.stop = context.WithCancel(context.Background())
			defer d.running.Wait()
			defer d.stop()
			d.setUp(1 + 2*int(seed%2))
			d.play()
			d.finish()
		})
	}
}

func (d *doorWorld) doorHosts() []*machine { return d.machines[holders:] }

func (d *doorWorld) clients() []*doorClient { return []*doorClient{d.local, d.roaming, d.leased} }

// setUp starts the servers and the clients. The local client's volume has the given number of copies.
func (d *doorWorld) setUp(copies int) {
	d.change = func(m *machine, o *server.Options) {
		o.Volumes, o.Door, o.Tunnel = nil, m.i >= holders, d.doors.tunnel(m)
	}
	d.bootAll()
	time.Sleep(3 * peerTimeout)
	start := func(name string, copies int, run func(*doorClient)) *doorClient {
		if err := d.post(d.machines[0], "/v1/volumes/"+name+"/create", client.CreateRequest{SizeBytes: doorSectors * sector, Copies: copies}); err != nil {
			d.fatalf("create %s: %v", name, err)
		}
		c := &doorClient{d: d, rng: d.rand(d.rng.Uint64()), export: client.ExportName{Volume: name, Client: "vm"}}
		d.running.Go(func() { run(c) })
		return c
	}
	d.local = start("local", copies, (*doorClient).runLocal)
	d.roaming = start("roaming", 3, (*doorClient).runRoaming)
	d.leased = start("leased", 3, (*doorClient).runLeased)
	d.awaitReads()
}

// post sends a command to a machine.
func (d *doorWorld) post(m *machine, path string, request any) error {
	p, err := m.process(), errOff
	if !p.use(func(ctx context.Context) { _, err = relay.Post[any](ctx, p.srv.Relay, m.id, path, request) }) {
		err = errOff
	}
	d.tracef("%s: %s %+v: %v", m.name, path, request, err)
	return err
}

// play strikes with every fault twice, in random order. Freezes and cuts last into the following faults.
func (d *doorWorld) play() {
	faults := []func(*doorClient){d.freezeDoor, d.cutDoorOff, d.cutLink, d.killMaster, d.moveCopy}
	faults = append(slices.Repeat(faults, 2), func(*doorClient) { d.missMove(d.local) })
	for _, i := range d.rng.Perm(len(faults)) {
		if d.ctx.Err() == nil {
			faults[i](d.clients()[d.rng.IntN(3)])
			sleep(d.ctx, d.upTo(4*time.Second))
		}
	}
	d.freezeDoor(d.roaming)
}

// finish waits until all faults have ended and lingering writes could land, and then for a read of each client.
func (d *doorWorld) finish() {
	sleep(d.ctx, 15*time.Second)
	d.awaitReads()
}

func (d *doorWorld) awaitReads() {
	for _, c := range d.clients() {
		before := c.reads.Load()
		if !d.eventually(healthyMax, func() bool { return c.reads.Load() > before || d.ctx.Err() != nil }) {
			d.fatalf("%s: no read was answered for %v", c.export.Volume, healthyMax)
		}
	}
}

func (d *doorWorld) upTo(most time.Duration) time.Duration {
	return time.Duration(d.rng.Int64N(int64(most)))
}

// after runs f after a while, or at the end of the run.
func (d *doorWorld) after(wait time.Duration, f func()) {
	d.running.Go(func() { sleep(d.ctx, wait); f() })
}

// doorOf returns the machine at which a client is connected, or any door.
func (d *doorWorld) doorOf(c *doorClient) *machine {
	if s := c.at.Load(); s != nil {
		return s.p.m
	}
	return d.doorHosts()[0]
}

// masterOf returns the machine that serves a client's volume as its master, or nil.
func (d *doorWorld) masterOf(c *doorClient) (master *machine) {
	for _, m := range d.machines[:holders] {
		if p := m.process(); p != nil && p.paused.Load() == nil {
			p.use(func(ctx context.Context) {
				if v := p.srv.Volume(c.export.Volume); v != nil {
					if status, err := v.StatusSoon(ctx); err == nil && status.Serving && status.Config.Master() == m.id {
						master = m
					}
				}
			})
		}
	}
	return master
}

func (d *doorWorld) freeze(m *machine, wait time.Duration) {
	// The disk keeps working. If it hung while one volume holds the journal's lock, another would wait for that
	// mutex, and virtual time would stop for good.
	if p := m.process(); p != nil && p.pause(0) {
		d.tracef("%s freezes for %v", m.name, wait)
		d.after(wait, p.resume)
	}
}

func (d *doorWorld) freezeDoor(c *doorClient) {
	d.freeze(d.doorOf(c), 4*time.Second+d.upTo(8*time.Second))
}

// cut holds back the bytes from one machine to another for a while. Then they arrive, or the connections are reset.
func (d *doorWorld) cut(from, to *machine, wait time.Duration) {
	reset := d.rng.IntN(3) == 0
	d.tracef("%s cannot send to %s for %v; reset: %v", from.name, to.name, wait, reset)
	d.net.block(from.name, to.name, true)
	d.after(wait, func() {
		if reset {
			d.net.reset(from.name, to.name)
		}
		d.net.block(from.name, to.name, false)
	})
}

func (d *doorWorld) cutDoorOff(c *doorClient) {
	at, wait := d.doorOf(c), d.upTo(12*time.Second)
	for _, m := range d.machines {
		d.cut(at, m, wait)
	}
}

// cutLink delays either the requests of a door to the master, or the replies.
func (d *doorWorld) cutLink(c *doorClient) {
	if ends := []*machine{d.doorOf(c), d.masterOf(c)}; ends[1] != nil {
		i := d.rng.IntN(2)
		d.cut(ends[i], ends[1-i], d.upTo(12*time.Second))
	}
}

func (d *doorWorld) killMaster(c *doorClient) {
	if m := d.masterOf(c); m != nil {
		m.crash(100 * d.rng.IntN(2))
		sleep(d.ctx, d.upTo(6*time.Second))
		d.bootAll()
	}
}

// moveCopy drains the master of a client's volume for a while.
func (d *doorWorld) moveCopy(c *doorClient) {
	from := d.masterOf(c)
	if from == nil || d.post(from, "/v1/drain", client.DrainRequest{Server: from.name}) != nil {
		return
	}
	d.eventually(10*time.Second, func() bool { return from.process().srv.Volume(c.export.Volume) == nil })
	_ = d.post(from, "/v1/drain", client.DrainRequest{Server: from.name, Undo: true}) // or later moves have fewer targets
}

// missMove moves a copy while the client's door is frozen. The new master is down when the door wakes up, for longer
// than the door tolerates refusals.
func (d *doorWorld) missMove(c *doorClient) {
	sleep(d.ctx, 12*time.Second) // earlier freezes end
	p := d.doorOf(c).process()
	p.pause(0)
	d.moveCopy(c)
	if to := d.masterOf(c); to != nil {
		to.crash(100)
	}
	p.resume()
	sleep(d.ctx, 20*time.Second)
	d.bootAll()
}
