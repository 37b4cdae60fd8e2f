package bubble

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/front/group"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// groupVolumes are first led by a, b and c, and have a copy on each. Server d has none.
var groupVolumes = []string{"v0", "v1", "v2"}

// chain is a world with one writer of dependent writes. It writes the number n to volume n%3, and begins
// only after n-1 has completed. So at any instant the volumes hold three consecutive numbers.
type chain struct {
	*fleet
	commands atomic.Int64 // in progress
	written  atomic.Uint64
	longest  atomic.Int64 // the longest wait for a write, in ns
	// intercept, if set, sees each step before a server does, and returns false to drop it.
	intercept atomic.Pointer[func(m *machine, verb string) bool]
}

func inChain(t *testing.T, seed uint64, body func(c *chain)) {
	t.Helper()
	inFleet(t, seed, 4, 1, func(f *fleet) {
		c := &chain{fleet: f}
		for i, name := range groupVolumes {
			servers := []string{"a", "b", "c", "a", "b"}[i : i+3]
			f.mustOn(name, "create", client.CreateRequest{SizeBytes: fleetSectors * sector, Servers: servers})
		}
		for _, m := range f.machines {
			c.tap(m)
		}
		f.running.Go(c.run)
		c.awaitWrites()
		body(c)
		c.awaitWrites()
	})
}

// tap passes the steps that m receives through c.intercept.
func (c *chain) tap(m *machine) {
	m.process().srv.Intercept(func(_ context.Context, call relay.Call, serve func() error) error {
		step, isStep := strings.CutPrefix(call.Path, group.StepPrefix)
		if see := c.intercept.Load(); see != nil && isStep && !(*see)(m, step) {
			return errors.New("the step is lost")
		}
		return serve()
	})
}

// once runs do when server at receives a step for the first time. The step is delivered if do returns true.
func (c *chain) once(at, step string, do func() bool) {
	var done atomic.Bool
	see := func(m *machine, verb string) bool {
		return m.name != at || verb != step || done.Swap(true) || do()
	}
	c.intercept.Store(&see)
}

// volumeConn is the writer's connection to one volume.
type volumeConn struct {
	conn *volume.Conn
	ctx  context.Context // ends with the connection
	end  context.CancelFunc
}

func (c *chain) run() {
	links, rng, token := make([]volumeConn, len(groupVolumes)), c.rand('w'), uint64(0)
	for n := uint64(1); c.ctx.Err() == nil; n++ {
		i, began := n%uint64(len(links)), time.Now()
		for c.ctx.Err() == nil && !c.write(&links[i], n) {
			token++
			links[i] = c.connect(c.machines[rng.IntN(3)], groupVolumes[i], token)
		}
		c.written.Store(n)
		c.longest.Store(max(c.longest.Load(), int64(time.Since(began))))
		sleep(c.ctx, 10*time.Millisecond)
		for idle := 0; idle < 20 && c.commands.Load() == 0; idle++ { // writes between commands only cost CPU
			sleep(c.ctx, 10*time.Millisecond)
		}
	}
}

func (c *chain) connect(m *machine, name string, token uint64) (l volumeConn) {
	p := m.process()
	p.use(func(ctx context.Context) {
		l.ctx, l.end = context.WithCancel(ctx)
		defer time.AfterFunc(peerTimeout, l.end).Stop()
		if v, end := p.srv.Volume(name), l.end; v != nil && v.State().HasCopy {
			l.conn, _ = v.Connect(l.ctx, volume.ClientInfo{Addr: name, Identity: name, Token: token, Gone: func() bool { return false }, Abort: func(error) { end() }})
		}
	})
	if l.conn == nil {
		sleep(c.ctx, peerTimeout/10)
	}
	return l
}

// write reports whether n was acknowledged. A connection may end, but a write never fails.
func (c *chain) write(l *volumeConn, n uint64) bool {
	if l.conn == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(l.ctx, 3*peerTimeout)
	defer cancel()
	done := make(chan error, 1)
	w := &volume.Write{Kind: volume.OpWrite, Len: sector, Data: l.conn.Alloc(sector), Done: func(err error) { done <- err }}
	binary.BigEndian.PutUint64(w.Data, n)
	l.conn.Submit(ctx, w)
	select {
	case err := <-done:
		if err != nil && ctx.Err() == nil && !errors.Is(err, volume.ErrAborted) && !errors.Is(err, volume.ErrStopped) {
			c.errorf("write %d: %v", n, err)
		}
		return err == nil
	case <-ctx.Done():
		l.end()
		return false
	}
}

func (c *chain) awaitWrites() {
	n := c.written.Load()
	c.await("the writer proceeds", healthyMax, func() bool { return c.written.Load() > n+6 })
}

// command sends a request for all volumes to a server.
func (c *chain) command(at string, q client.GroupSnapshotRequest) (r client.GroupSnapshotReport, err error) {
	if q.Volumes == nil {
		q.Volumes = groupVolumes
	}
	c.commands.Add(1)
	defer c.commands.Add(-1)
	m := c.host(at)
	p := m.process()
	if !p.use(func(ctx context.Context) { err = p.post(ctx, "/v1/bookmarks", q, &r) }) {
		err = errOff
	}
	c.tracef("%s: snapshot %+v: %v", at, q, err)
	return r, err
}

func (c *chain) take(at, name string) error {
	_, err := c.command(at, client.GroupSnapshotRequest{Name: name})
	return err
}

func (c *chain) mustTake(at, name string) {
	if err := c.take(at, name); err != nil {
		c.errorf("snapshot %s: %v", name, err)
		return
	}
	c.wantGroup(name, len(groupVolumes))
}

// numbers returns the number in each volume that has the snapshot.
func (c *chain) numbers(name string) (list []uint64) {
	for _, volume := range groupVolumes {
		p := c.host(c.lead(volume).Self.String()).process()
		p.use(func(ctx context.Context) {
			back, err := p.srv.Volume(volume).PointInTime().LookBack(ctx, name)
			if err != nil {
				return
			}
			defer back.Close()
			b := make([]byte, sector)
			if err := back.ReadAt(ctx, b, 0); err != nil {
				c.errorf("read %s of %s: %v", name, volume, err)
			}
			list = append(list, binary.BigEndian.Uint64(b))
		})
	}
	return list
}

// wantGroup checks how many volumes have the snapshot, and that it shows one instant.
func (c *chain) wantGroup(name string, counts ...int) {
	c.await("every volume has a master", healthyMax, func() bool {
		return !slices.ContainsFunc(groupVolumes, func(v string) bool { return !c.lead(v).Serving })
	})
	list := c.numbers(name)
	if !slices.Contains(counts, len(list)) {
		c.errorf("%d volumes have snapshot %s, want %v", len(list), name, counts)
	}
	if len(list) > 0 && slices.Max(list)-slices.Min(list) >= uint64(len(groupVolumes)) {
		c.errorf("snapshot %s holds the writes %v: it has one that began after the completion of one that it lacks", name, list)
	}
}

func (c *chain) wantRefusal(err error, code, text string) {
	if e, ok := errors.AsType[*client.CommandError](err); !ok || e.Code != code || !strings.Contains(e.Error(), text) {
		c.errorf("got %v, want code %s and %q", err, code, text)
	}
}

// The snapshots show one instant although a master gets each step late, and though a freeze runs out.
func TestGroupSnapshotIsOneInstant(t *testing.T) {
	inChain(t, seedOf(), func(c *chain) {
		for i, step := range []string{"check", "freeze", "take"} {
			for _, late := range []time.Duration{100 * time.Millisecond, replica.FreezeMax + 200*time.Millisecond} {
				c.once("b", step, func() bool { time.Sleep(late); return true })
				c.mustTake([]string{"a", "b", "d"}[i], fmt.Sprint(step, late.Milliseconds()))
			}
		}
		if n := c.logged("b", replica.NoteThawed); n == 0 {
			c.errorf("no freeze ran out")
		}
	})
}

func TestGroupSnapshotIsRetriedAfterAMasterChanged(t *testing.T) {
	inChain(t, seedOf(), func(c *chain) {
		c.once("b", "take", func() bool {
			c.mustType("c", "v1", "promote", client.PromoteRequest{})
			time.Sleep(200 * time.Millisecond)
			return true
		})
		c.mustTake("d", "handover")
		c.once("c", "take", func() bool { c.host("c").process().die(50, true); return false })
		c.mustTake("d", "power-cut")
	})
}

// The coordinator a has taken its own snapshot when it dies, and b never gets the step.
func TestGroupSnapshotOfADeadCoordinatorIsUndone(t *testing.T) {
	inChain(t, seedOf(), func(c *chain) {
		c.once("b", "take", func() bool {
			time.Sleep(100 * time.Millisecond)
			c.wantGroup("half", 2)
			c.host("a").process().die(100, false)
			return false
		})
		if err := c.take("a", "half"); err == nil {
			c.errorf("the command succeeded")
		}
		c.await("the masters undo it", time.Minute, func() bool {
			return c.logged("b", replica.NoteThawed) > 0 && c.lead("v0").Serving && len(c.numbers("half")) == 0
		})
		c.mustTake("b", "half")
	})
}

// A complete group stays although no master learns the outcome.
func TestGroupSnapshotOutlivesItsCoordinator(t *testing.T) {
	inChain(t, seedOf(), func(c *chain) {
		see := func(_ *machine, verb string) bool { return verb != "end" }
		c.intercept.Store(&see)
		c.mustTake("d", "whole")
		time.Sleep(4 * replica.FreezeMax)
		c.wantGroup("whole", len(groupVolumes))
	})
}

func TestHungCoordinatorBlocksWritesForASecond(t *testing.T) {
	inChain(t, seedOf(), func(c *chain) {
		c.once("a", "freeze", func() bool { return c.host("d").process().pause(3 * time.Second) })
		var command sync.WaitGroup
		command.Go(func() { c.mustTake("d", "late") })
		time.Sleep(3 * time.Second)
		if got := time.Duration(c.longest.Load()); got < replica.FreezeMax/2 || got > replica.FreezeMax+100*time.Millisecond {
			c.errorf("a write waited for %v, want about %v", got, replica.FreezeMax)
		}
		c.host("d").process().resume()
		command.Wait()
	})
}

func TestGroupSnapshotIsRefusedAsAWhole(t *testing.T) {
	inChain(t, seedOf(), func(c *chain) {
		try := func(name string, volumes ...string) error {
			_, err := c.command("d", client.GroupSnapshotRequest{Name: name, Volumes: volumes})
			return err
		}
		c.wantRefusal(try("x", "v0", "v1", "v0"), client.CodeBadRequest, "v0 is named twice")
		c.wantRefusal(try("7", "v0", "v1"), client.CodeBadRequest, "begins with a letter")
		c.wantRefusal(try("x", "v0", "v9"), client.CodeNotFound, `volume "v9"`)
		if r, err := c.command("d", client.GroupSnapshotRequest{Name: "x", DryRun: true}); err != nil || len(r.Snapshots) != 3 || len(r.Snapshots[2].Snapshot.Servers) != 3 {
			c.errorf("dry run: %+v, %v", r, err)
		}
		c.wantGroup("x", 0)

		c.mustOn("v2", "bookmark", client.SnapshotRequest{Name: "x"})
		c.wantRefusal(try("x"), client.CodeRefused, "blockrepl snapshot remove v2@x")
		c.wantGroup("x", 1)
		remove := client.GroupSnapshotRequest{Name: "x", Remove: true}
		if r, err := c.command("d", remove); err != nil || len(r.Snapshots) != 1 || r.Snapshots[0].Volume != "v2" {
			c.errorf("remove: %+v, %v", r, err)
		}
		_, err := c.command("d", remove)
		c.wantRefusal(err, client.CodeNotFound, "none of the volumes")
	})
}

// Commands with different names all succeed. Of those with the same name, exactly one does.
func TestConcurrentGroupSnapshots(t *testing.T) {
	inChain(t, seedOf(), func(c *chain) {
		var all sync.WaitGroup
		var won atomic.Int64
		for _, m := range c.machines {
			all.Go(func() { c.mustTake(m.name, "by-"+m.name) })
			all.Go(func() {
				if c.take(m.name, "same") == nil {
					won.Add(1)
				}
			})
		}
		all.Wait()
		if c.wantGroup("same", len(groupVolumes)); won.Load() != 1 {
			c.errorf("%d commands took the same name", won.Load())
		}
	})
}
