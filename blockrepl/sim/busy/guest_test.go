package busy

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/nbd/nbdclient"
)

// load describes a volume and what its client does.
type load struct {
	copies string // a letter for each server with a copy; the first is the master
	at     string // the client's server: the master, a slave, or a server without a copy
	size   int    // of each write, in bytes
	depth  int    // writes in flight
	// rest is the pause between a write's reply and the next write.
	rest time.Duration
	// spare is a part of the volume that is written once, before the load begins. In bytes.
	spare  int
	policy string // on_degraded; "": the default
}

func (l load) String() string {
	return fmt.Sprintf("copies %s, client at %s, %d writes of %d KiB in flight, rest %v", l.copies, l.at, l.depth, l.size/kib, l.rest)
}

func (l load) master() string { return l.copies[:1] }

// trips returns how often a written byte must cross the network: to the master, unless the client is there, and from
// there to each slave.
func (l load) trips() int {
	if l.at == l.master() {
		return len(l.copies) - 1
	}
	return len(l.copies)
}

// guest is the only writer of a volume. Each of its writes in flight has a slot of the volume to itself, so it knows
// what the volume must hold. Its data does not compress.
type guest struct {
	load
	s      *site
	volume string
	conn   *connection

	stopping atomic.Bool
	inFlight atomic.Int64 // slots that are still being written to

	mu       sync.Mutex
	noise    *rand.ChaCha8
	acked    []byte         // the volume's content after the acknowledged writes
	inDoubt  map[int][]byte // the writes without a reply, by offset
	written  int64          // the acknowledged bytes
	slowest  time.Duration  // the longest that a write has taken
	orphaned bool           // its host has died
}

// addGuests creates n volumes, and attaches their clients.
func (s *site) addGuests(n int, l load) (added []*guest) {
	s.t.Helper()
	for range n {
		g := &guest{load: l, s: s, volume: fmt.Sprint("vm", len(s.guests)), inDoubt: map[int][]byte{}}
		g.noise = rand.NewChaCha8([32]byte{byte(len(s.guests))})
		g.acked = make([]byte, l.size*l.depth+l.spare)
		_, err := s.host(l.master()).operator.Create(s.ctx, g.volume,
			client.CreateRequest{SizeBytes: int64(len(g.acked)), Servers: strings.Split(l.copies, ""), OnDegraded: l.policy})
		s.must(err)
		g.conn = s.connect(l.at, client.ExportName{Volume: g.volume, Client: "guest"})
		s.must(g.write(0, 4*kib)) // the first write attaches the client
		for off := l.size * l.depth; off < len(g.acked); off += mib {
			s.must(g.write(off, min(mib, len(g.acked)-off)))
		}
		g.written, g.slowest = 0, 0
		s.guests, added = append(s.guests, g), append(added, g)
	}
	return added
}

// write writes new data, and waits for the reply.
func (g *guest) write(off, size int) error {
	data := make([]byte, size)
	g.mu.Lock()
	_, _ = g.noise.Read(data) // it never fails
	g.inDoubt[off] = data
	g.mu.Unlock()
	began := time.Now()
	if err := g.conn.do(&nbdclient.Request{Cmd: nbdclient.Write, Off: int64(off), Len: int64(size), Data: data}); err != nil {
		return fmt.Errorf("%s (%v): a write has failed after %v: %w", g.volume, g.load, time.Since(began), err)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	copy(g.acked[off:], data)
	delete(g.inDoubt, off)
	g.written += int64(size)
	g.slowest = max(g.slowest, time.Since(began))
	return nil
}

// start makes the guests write until they are stopped. Each slot is written at least once.
func start(guests ...*guest) {
	for _, g := range guests {
		g.inFlight.Add(int64(g.depth))
		for slot := range g.depth {
			g.s.running.Go(func() { g.runWriter(slot) })
		}
	}
}

func (g *guest) runWriter(slot int) {
	defer g.inFlight.Add(-1)
	for {
		if err := g.write(slot*g.size, g.size); err != nil {
			g.mu.Lock()
			defer g.mu.Unlock()
			if !g.orphaned && g.s.ctx.Err() == nil {
				g.s.t.Error(err)
				g.orphaned = true // its other writes would say the same
			}
			return
		}
		time.Sleep(g.rest)
		if g.stopping.Load() {
			return
		}
	}
}

// stop waits until the guests' writes in flight have ended.
func (s *site) stop(guests ...*guest) {
	s.t.Helper()
	for _, g := range guests {
		g.stopping.Store(true)
	}
	s.await("all writes are answered", 10*time.Millisecond, func() bool {
		return !slices.ContainsFunc(guests, func(g *guest) bool { return g.inFlight.Load() > 0 })
	})
}

// orphan ends a guest whose host dies. Its writes in flight may or may not take effect.
func (g *guest) orphan() {
	g.mu.Lock()
	g.orphaned = true
	g.mu.Unlock()
	g.conn.raw.Close()
}

// progress returns the bytes that the guests have written, and the longest that one of those writes has taken.
func progress(guests ...*guest) (written int64, slowest time.Duration) {
	for _, g := range guests {
		g.mu.Lock()
		written, slowest = written+g.written, max(slowest, g.slowest)
		g.mu.Unlock()
	}
	return written, slowest
}

// checkData lifts the limits of the links, and reads each volume at each living server that has a copy. The guests must
// have stopped.
func (s *site) checkData() {
	s.t.Helper()
	s.setRates(0)
	for _, g := range s.guests {
		for at := range strings.SplitSeq(g.copies, "") {
			if !s.host(at).dead.Load() {
				g.checkCopy(at)
			}
		}
	}
}

func (g *guest) checkCopy(at string) {
	g.s.t.Helper()
	conn := g.s.connect(at, client.ExportName{Volume: g.volume, ReadOnly: true})
	defer conn.raw.Close()
	got := make([]byte, len(g.acked))
	for off := 0; off < len(got); off += mib {
		part := got[off:min(off+mib, len(got))]
		g.s.must(conn.do(&nbdclient.Request{Cmd: nbdclient.Read, Off: int64(off), Len: int64(len(part)), Data: part}))
	}
	// The first copy that is read decides which of the writes without a reply have taken effect.
	for off, data := range g.inDoubt {
		if bytes.HasPrefix(got[off:], data) {
			copy(g.acked[off:], data)
		}
	}
	clear(g.inDoubt)
	if !bytes.Equal(got, g.acked) {
		off := 0
		for got[off] == g.acked[off] {
			off++
		}
		g.s.t.Errorf("%s (%v): at server %s, byte %d differs from the acknowledged writes", g.volume, g.load, at, off)
	}
}

// connection is an NBD connection with any number of requests in flight.
type connection struct {
	raw     net.Conn
	nbd     *nbdclient.Conn
	sending chan struct{} // capacity 1; a mutex would stop the virtual time while a sender waits
	waiting sync.Map      // *nbdclient.Request to a channel that is closed at its reply
	ended   chan struct{}
	err     error // set before ended is closed
}

// connect opens an export at a server. The connection ends with the test at the latest.
func (s *site) connect(at string, export client.ExportName) *connection {
	s.t.Helper()
	raw, err := s.sockets.Dial(s.ctx, at)
	s.must(err)
	context.AfterFunc(s.ctx, func() { raw.Close() })
	handshake, err := nbdclient.Greet(raw)
	s.must(err)
	c := &connection{raw: raw, sending: make(chan struct{}, 1), ended: make(chan struct{})}
	if c.nbd, err = handshake.Go(export.String()); err != nil {
		s.must(fmt.Errorf("open %s at %s: %w", export, at, err))
	}
	s.running.Go(c.runReceiver)
	return c
}

func (c *connection) runReceiver() {
	defer close(c.ended)
	for {
		r, err := c.nbd.Recv()
		if err != nil {
			c.err = fmt.Errorf("the connection has ended: %w", err)
			return
		}
		answered, _ := c.waiting.LoadAndDelete(r)
		close(answered.(chan struct{}))
	}
}

// do sends a request, and waits for its reply.
func (c *connection) do(r *nbdclient.Request) error {
	answered := make(chan struct{})
	c.waiting.Store(r, answered)
	c.sending <- struct{}{}
	err := c.nbd.Send(r)
	if err == nil {
		err = c.nbd.Flush()
	}
	<-c.sending
	if err != nil {
		return err
	}
	select {
	case <-answered:
		return r.Err
	case <-c.ended:
		return c.err
	case <-time.After(waitMax):
		return fmt.Errorf("no reply in %v", waitMax)
	}
}
