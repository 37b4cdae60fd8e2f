package bubble

import (
	"context"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/nbd"
)

// Three kinds of clients use doors, each on a volume of its own. Every write carries a new number, and every read
// must return the numbers that were last acknowledged. So a stale write that wins shows up in the next read.
//
//	local    runs on its door's host and never reconnects: even a closed connection is an error
//	roaming  runs elsewhere without a token; it times out, and repeats its request at another door
//	leased   has a token; a fence hands its volume to a successor while the old connection keeps writing

const doorSectors = 32

// doorClient has one request in flight, apart from those that it has abandoned.
type doorClient struct {
	d      *doorWorld
	rng    *rand.Rand
	export client.ExportName
	at     atomic.Pointer[socket] // nil between connections
	acked  [doorSectors]uint64
	last   uint64       // the number of the latest write
	reads  atomic.Int64 // that were verified
}

func (c *doorClient) running() bool { return c.d.ctx.Err() == nil }

func (c *doorClient) failf(format string, args ...any) {
	if c.running() {
		c.d.errorf(c.export.Volume+": "+format, args...)
		c.d.stop()
	}
}

func (c *doorClient) think() { sleep(c.d.ctx, c.between(0, 400*time.Millisecond)) }

func (c *doorClient) between(lo, hi time.Duration) time.Duration {
	return lo + time.Duration(c.rng.Int64N(int64(hi-lo)))
}

// connect tries the machines at random until one opens the volume. It returns nil at the end of the run.
func (c *doorClient) connect(among []*machine, local bool, before func(*machine)) *socket {
	for ; c.running(); c.think() {
		m := among[c.rng.IntN(len(among))]
		if p := m.process(); p == nil || p.paused.Load() != nil {
			continue
		}
		before(m)
		if s := c.d.connect(m, c.export, local); s != nil {
			c.at.Store(s)
			return s
		}
	}
	return nil
}

// wait returns whether a request succeeded in time. Any error reply breaks a promise.
func (c *doorClient) wait(reply <-chan error, limit time.Duration) bool {
	select {
	case err := <-reply:
		if err != nil && !errors.Is(err, nbd.ErrHang) {
			c.failf("an error reached the client: %v", err)
		}
		return err == nil
	case <-time.After(limit):
	case <-c.d.ctx.Done():
	}
	return false
}

// startWrite sends a sector with a number.
func (c *doorClient) startWrite(s *socket, at int, number uint64) <-chan error {
	c.d.tracef("%s writes %d to sector %d at %s", c.export, number, at, s.p.m.name)
	return s.send(true, at, binary.BigEndian.AppendUint64(make([]byte, sector-8), number))
}

// write writes the number c.last.
func (c *doorClient) write(s *socket, at int, limit time.Duration) bool {
	ok := c.wait(c.startWrite(s, at, c.last), limit)
	if ok {
		c.acked[at] = c.last
	}
	return ok
}

// verify reads the volume. The write with the number unsure may have taken effect without a reply; 0 means none.
func (c *doorClient) verify(s *socket, limit time.Duration, unsure uint64) bool {
	data := make([]byte, doorSectors*sector)
	if !c.wait(s.send(false, 0, data), limit) {
		return false
	}
	for at, want := range c.acked {
		if got := binary.BigEndian.Uint64(data[(at+1)*sector-8:]); got != 0 && got == unsure {
			c.acked[at] = got
		} else if got != want {
			c.failf("a stale write has won: sector %d holds write %d, want %d", at, got, want)
		}
	}
	c.reads.Add(1)
	return true
}

// step reads or writes at random. If a write fails, it returns its sector, and otherwise -1.
func (c *doorClient) step(s *socket, limit time.Duration) (ok bool, unanswered int) {
	if c.think(); c.rng.IntN(4) == 0 {
		return c.verify(s, limit, 0), -1
	}
	at := c.rng.IntN(doorSectors)
	if c.last++; c.write(s, at, limit) {
		return true, -1
	}
	return false, at
}

func (c *doorClient) runLocal() {
	s := c.connect(c.d.doorHosts(), true, func(*machine) {})
	for c.running() {
		if ok, _ := c.step(s, time.Hour); !ok {
			c.failf("an error reached the client: its door closed the connection: %v", context.Cause(s.ctx))
		}
	}
}

func (c *doorClient) runRoaming() {
	abandoned := map[*machine]*socket{}
	// A door sees the end of an old connection late, but before the client's next one.
	closeOld := func(m *machine) {
		if s := abandoned[m]; s != nil {
			s.hangUp(nil)
		}
	}
	var left *machine
	for unanswered := -1; ; {
		s := c.connect(slices.DeleteFunc(slices.Clone(c.d.machines), func(m *machine) bool { return m == left }), false, closeOld)
		if s == nil {
			return
		}
		limit, ok := c.between(2*time.Second, 4*time.Second), true
		if unanswered >= 0 { // the copy that lingers at the last door becomes stale
			c.last++
			ok = c.write(s, unanswered, limit)
		}
		for ok {
			ok, unanswered = c.step(s, limit)
		}
		left, abandoned[s.p.m] = s.p.m, s
		c.at.Store(nil)
		late := c.between(0, time.Minute)
		c.d.running.Go(func() { sleep(c.d.ctx, late); s.hangUp(nil) })
	}
}

func (c *doorClient) runLeased() {
	var old *socket
	var unsure uint64
	for {
		c.export.Token++
		if old != nil {
			c.fence()
		}
		s := c.connect(c.d.doorHosts(), true, func(*machine) {})
		if s == nil {
			return
		}
		ok := c.verify(s, time.Hour, unsure)
		if old != nil { // until the successor writes, only the fence stops its predecessor
			if c.last++; c.wait(c.startWrite(old, c.rng.IntN(doorSectors), c.last), 2*time.Second) {
				c.failf("a stale write has won: write %d was acknowledged after the fence", c.last)
			}
			ok = ok && c.verify(s, time.Hour, 0)
		}
		for n := 5 + c.rng.IntN(40); ok && n > 0; n-- {
			ok, _ = c.step(s, time.Hour)
		}
		if !ok {
			c.failf("an error reached the client: its door closed the connection: %v", context.Cause(s.ctx))
			return
		}
		c.last++
		old, unsure = s, c.last
		c.startWrite(old, c.rng.IntN(doorSectors), unsure) // it races with the fence
	}
}

// fence bars all tokens below the client's present one.
func (c *doorClient) fence() {
	q := client.FenceRequest{Client: c.export.Client, Token: c.export.Token}
	for c.running() && c.d.post(c.d.machines[c.rng.IntN(len(c.d.machines))], "/v1/volumes/"+c.export.Volume+"/fence", q) != nil {
		c.think()
	}
}
