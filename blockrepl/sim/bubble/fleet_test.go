package bubble

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/heal"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

const (
	fleetHealAfter = 12 * time.Second
	fleetSectors   = 32 // of each volume
	fleetSettleMax = 5 * time.Minute
)

// fleet is a world whose volumes place and heal themselves. Each volume has a client that verifies what it
// reads, and a watcher checks the rosters throughout.
type fleet struct {
	*world
	limit   int // moves per cluster
	ctx     context.Context
	running sync.WaitGroup
	faults  []faults    // by machine
	undo    []func()    // of the faults that last
	judged  atomic.Bool // the oracle is at work
	strange atomic.Bool // a fault has struck that it does not know, such as a partition
	crowded bool        // a journal may have more writers than all shows

	guard   sync.Mutex
	volumes []*fleetVolume
	events  []client.StateChange
}

type fleetVolume struct {
	name              string
	copies, witnesses int
	ssd               atomic.Bool            // its copies need that tag
	stays             atomic.Int64           // the length of its client's sessions; 0: a few seconds
	at                atomic.Pointer[string] // if not nil, its client keeps one session on that machine until this changes
	verdict
	snapshots fleetSnapshots
	verified  atomic.Int64 // rounds of its client
}

// inFleet runs body with n running servers, which are dealt into three zones.
func inFleet(t *testing.T, seed uint64, n, limit int, body func(f *fleet)) {
	t.Helper()
	inFleetOf(t, seed, n, limit, func(*machine) {}, body)
}

// inFleetOf is inFleet, with machines that equip may change before their first start.
func inFleetOf(t *testing.T, seed uint64, n, limit int, equip func(*machine), body func(f *fleet)) {
	t.Helper()
	inBubble(t, seed, n, func(w *world) {
		ctx, cancel := context.WithCancel(context.Background())
		f := &fleet{world: w, limit: limit, ctx: ctx, faults: make([]faults, n)}
		defer f.running.Wait()
		defer cancel()
		defer func() {
			for _, undo := range f.undo {
				undo()
			}
		}()
		for i := range f.faults {
			f.faults[i].capacity.Store(-1)
			equip(w.machines[i])
		}
		w.change = func(m *machine, o *server.Options) {
			o.Volumes, o.Files = nil, smallImageDisk{o.Files, &f.faults[m.i].capacity}
			o.Fleet = heal.Settings{Place: map[string]string{"zone": fmt.Sprint("z", m.i%3)}, MovesPerCluster: limit}
			if w.seed > 1<<32 && w.seed%3 == 1 { // the seeds that mutants name are lower
				o.Silence = peerTimeout / 4
			}
			if w.seed > 1<<32 && w.seed%5 == 1 {
				o.QuiescentSweeps = 2
			}
			o.OpenImage = reportingCreation(o.OpenImage, o.Files)
			if m.i < fleetSSDs {
				o.Fleet.Tags = []string{"ssd"}
			}
			o.OnEvent = func(e client.StateChange) {
				f.guard.Lock()
				defer f.guard.Unlock()
				f.events = append(f.events, e)
			}
		}
		w.bootAll()
		time.Sleep(3 * peerTimeout)
		f.running.Go(f.watch)
		body(f)
	})
}

// reportingCreation calls OnCreate for a missing image, as image.Open does for a real file. The server then
// distrusts the image of a witness that becomes a copy.
func reportingCreation(open func(image.Options) (*image.Image, error), files datadir.Files) func(image.Options) (*image.Image, error) {
	return func(o image.Options) (*image.Image, error) {
		if file, err := files.Open(o.Path); err == nil {
			file.Close()
		} else if o.OnCreate != nil {
			if err := o.OnCreate(false); err != nil {
				return nil, err
			}
		}
		return open(o)
	}
}

func (f *fleet) host(name string) *machine { return f.machines[name[0]-'a'] }

func (f *fleet) all() []*fleetVolume {
	f.guard.Lock()
	defer f.guard.Unlock()
	return slices.Clone(f.volumes)
}

func (f *fleet) eventsOf(kind client.EventKind) []client.StateChange {
	f.guard.Lock()
	defer f.guard.Unlock()
	return slices.DeleteFunc(slices.Clone(f.events), func(e client.StateChange) bool { return e.Kind != kind })
}

// try sends a command to the first running server.
func (f *fleet) try(path string, request, report any) (err error) {
	for _, m := range f.machines {
		p := m.process()
		if p.use(func(ctx context.Context) { err = p.post(ctx, path, request, report) }) {
			f.tracef("%s: %s %+v: %v", m.name, path, request, err)
			return err
		}
	}
	return errOff
}

func (f *fleet) must(path string, request any) {
	if err := f.try(path, request, new(any)); err != nil {
		f.fatalf("%s: %v", path, err)
	}
}

// tryOn is like try, for a command about a volume.
func (f *fleet) tryOn(volume, what string, request, report any) (err error) {
	for _, m := range f.machines {
		p := m.process()
		if p.use(func(ctx context.Context) { err = p.send(ctx, volume, record.VolumeID{}, what, request, report) }) {
			f.tracef("%s: %s %s %+v: %v", m.name, what, volume, request, err)
			return err
		}
	}
	return errOff
}

func (f *fleet) mustOn(volume, what string, request any) {
	if err := f.tryOn(volume, what, request, nil); err != nil {
		f.fatalf("%s %s: %v", what, volume, err)
	}
}

// create creates a volume and starts its client.
func (f *fleet) create(name string, q client.CreateRequest) {
	if q.SizeBytes = fleetSectors * sector; q.HealAfterSeconds == nil {
		q.HealAfterSeconds = new(int64(fleetHealAfter.Seconds()))
	}
	var r client.CreateReport
	if err := f.tryOn(name, "create", q, &r); err != nil {
		f.fatalf("create %s: %v", name, err)
	}
	v := &fleetVolume{name: name, copies: len(r.Servers), witnesses: len(r.Witnesses)}
	v.ssd.Store(len(q.Tags) > 0)
	f.guard.Lock()
	f.volumes = append(f.volumes, v)
	c := &fleetClient{fleetVolume: v, f: f, rng: f.rand('v'<<8 | uint64(len(f.volumes)))}
	f.guard.Unlock()
	f.running.Go(c.run)
}

// statuses returns the status of each running server that has the volume.
func (f *fleet) statuses(name string) (list []replica.Status) {
	for _, m := range f.machines {
		p := m.process()
		p.use(func(ctx context.Context) {
			if v := p.srv.Volume(name); v != nil {
				if status, err := v.StatusSoon(ctx); err == nil {
					list = append(list, status)
				}
			}
		})
	}
	return list
}

// lead returns the status of the newest serving master, or a zero status.
func (f *fleet) lead(name string) (newest replica.Status) {
	for _, v := range f.statuses(name) {
		if v.Serving && newest.Epoch.Less(v.Epoch) {
			newest = v
		}
	}
	return newest
}

func (f *fleet) members(name string) string {
	v := f.lead(name)
	return roster.Names(v.Config.MemberIDs())
}

// watch checks that no volume loses a member and that the moves stay within their limits, and calls the oracle.
func (f *fleet) watch() {
	for ; f.ctx.Err() == nil; sleep(f.ctx, peerTimeout/5) {
		moves := 0
		for _, v := range f.all() {
			status := f.lead(v.name)
			if !slices.Contains(f.all(), v) { // a frozen server has delayed the answer, and the name may be another volume's
				continue
			}
			r := &status.Config.Roster
			if status.Serving && (r.Count(roster.Copy) < v.copies || r.Count(roster.Witness) < v.witnesses) {
				f.errorf("%s has lost a member: %+v", v.name, r)
				return
			}
			if f.judged.Load() {
				f.judge(v, &status, peerTimeout/5)
			}
			to, _ := r.Member(r.Move.To) // a witness copies nothing
			if r.Move.Cause != 0 && to.Role == roster.Copy && slices.ContainsFunc(status.Peers, func(p replica.PeerStatus) bool { return p.Server == r.Move.To && p.State != health.Live }) {
				moves++
			}
		}
		if moves > f.limit && !exMovesBeyondLimit.when(f.strange.Load()) {
			f.errorf("%d copies are under way, the limit is %d", moves, f.limit)
			return
		}
	}
}

// until waits until missing returns "".
func (f *fleet) until(every time.Duration, missing func() string) {
	for began := time.Now(); missing() != ""; time.Sleep(every) {
		if time.Since(began) > fleetSettleMax {
			f.fatalf("after %v: %s", fleetSettleMax, missing())
		}
	}
}

// settle waits until every volume is healthy, has its number of members, runs nowhere else and has left the
// given servers. Then every client must complete a further round.
func (f *fleet) settle(without ...*machine) {
	f.until(peerTimeout/2, func() string {
		for _, v := range f.all() {
			status, running := f.lead(v.name), f.statuses(v.name)
			ids := status.Config.MemberIDs()
			stays := slices.ContainsFunc(without, func(m *machine) bool { return slices.Contains(ids, m.id) })
			if n := v.copies + v.witnesses; stays || status.State != health.Healthy || len(status.Config.Voters()) != n || len(ids) != n || len(running) != n {
				text := v.name + " has not settled"
				for _, o := range running {
					text += fmt.Sprintf("\n%s: %s %v, members %v, %+v, %+v", o.Self, o.State, o.Reasons, o.Config.MemberIDs(), o.Config.Healing, f.moveAt(&o))
				}
				return text
			}
		}
		return ""
	})
	rounds := map[*fleetVolume]int64{}
	for _, v := range f.all() {
		rounds[v] = v.verified.Load()
	}
	f.until(peerTimeout/2, func() string {
		for v, n := range rounds {
			if v.verified.Load() == n {
				return "the client of " + v.name + " is stuck"
			}
		}
		return ""
	})
}

// moveAt returns the move that a server's status shows.
func (f *fleet) moveAt(status *replica.Status) (m client.CopyMove) {
	p := f.host(status.Self.String()).process()
	p.use(func(ctx context.Context) {
		if st, _ := p.door.Volume(ctx, status.Name); st.Move != nil {
			m = *st.Move
		}
	})
	return m
}

// wantSilence fails if the Healers exchange any message.
func (f *fleet) wantSilence() {
	time.Sleep(5 * peerTimeout)
	var requests atomic.Int64
	for _, m := range f.machines {
		if p := m.process(); p != nil {
			p.srv.Intercept(func(_ context.Context, c relay.Call, serve func() error) error {
				if strings.HasPrefix(c.Path, heal.PathPrefix) && c.From != m.id {
					requests.Add(1)
					f.tracef("%v calls the Healer of %s: %s %+v", c.From, m.name, c.Path, c.Request)
				}
				return serve()
			})
		}
	}
	if time.Sleep(2 * fleetHealAfter); requests.Load() > 0 {
		f.errorf("%d requests between Healers at rest", requests.Load())
	}
}

// fleetClient is the only writer of a volume. It repeats a write until it is acknowledged, so it always knows
// the exact content.
type fleetClient struct {
	*fleetVolume
	f       *fleet
	rng     *rand.Rand
	content [fleetSectors * sector]byte
	off     int // of the write in progress
	token   uint64
}

func (c *fleetClient) run() {
	for ; c.f.ctx.Err() == nil; sleep(c.f.ctx, peerTimeout/10) {
		m, at := c.f.machines[c.rng.IntN(len(c.f.machines))], c.at.Load()
		if at != nil {
			m = c.f.host(*at)
		}
		p := m.process()
		p.use(func(ctx context.Context) {
			if v := p.srv.Volume(c.name); v != nil && v.State().HasCopy {
				_ = c.session(ctx, p, v, at) // it continues at another server
			}
		})
	}
}

// session writes and verifies through one server for a while.
func (c *fleetClient) session(ctx context.Context, p *process, v *volume.Volume, at *string) error {
	length := max(4*peerTimeout, time.Duration(c.stays.Load()))
	if at != nil {
		length = 2 * fleetSettleMax
	}
	ctx, cancel := context.WithTimeout(ctx, length)
	defer cancel()
	defer context.AfterFunc(c.f.ctx, cancel)() // the end of the test waits for the session
	c.token++
	conn, err := v.Connect(ctx, volume.ClientInfo{Addr: c.name, Identity: c.name, Token: c.token, Gone: func() bool { return false }, Abort: func(error) { cancel() }})
	if err != nil {
		return err
	}
	for got := make([]byte, len(c.content)); c.at.Load() == at; sleep(ctx, peerTimeout/3) {
		if err := c.write(ctx, conn); err != nil {
			return err
		}
		if err := conn.ReadAt(ctx, got, 0); err != nil || p.dead() {
			return errors.Join(err, errOff)
		}
		if !bytes.Equal(got, c.content[:]) {
			c.f.errorf("%s on %s differs from the acknowledged writes", c.name, p.m.name)
		}
		c.changeSnapshots(ctx, p)
		c.off = c.rng.IntN(fleetSectors) * sector
		copy(c.content[c.off:], fmt.Sprintf("write %12d", c.verified.Add(1)))
	}
	return nil
}

func (c *fleetClient) write(ctx context.Context, conn *volume.Conn) error {
	done := make(chan error, 1)
	w := &volume.Write{Kind: volume.OpWrite, Off: int64(c.off), Len: sector, Data: conn.Alloc(sector), Done: func(err error) { done <- err }}
	copy(w.Data, c.content[c.off:])
	conn.Submit(ctx, w)
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}
