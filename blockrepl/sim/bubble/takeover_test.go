package bubble

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/nbd/nbdclient"
)

const (
	takeoverRounds = 60
	// takeoverTries bounds a host's attempts to connect or to get a reply.
	takeoverTries = 100
)

// TestTakeovers passes one volume from host to host. The hosts run the logic of `blockrepl attach`, and the old one is
// cut off with a write that waits. That write must never land, whatever the new host and the servers do meanwhile,
// and the old host must be told. A host that nobody has displaced must never be told so.
func TestTakeovers(t *testing.T) {
	seed, dir := seedOf(), t.TempDir()
	t.Logf("seed %d", seed)
	r := &relayRace{trial: &trial{servers: 3, doors: 1}, rng: generator(seed, "takeovers")}
	inFleetOf(t, seed, r.servers+r.doors, 1, func(m *machine) { r.equip(m, dir) }, func(f *fleet) {
		r.fleet = f
		f.mustOn("vol", "create", client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"a", "b", "c"}})
		for round := 0; round < takeoverRounds && !r.hasFailed(); round++ {
			r.tracef("--- round %d", round)
			r.round()
		}
	})
}

// relayRace is the state of TestTakeovers.
type relayRace struct {
	*trial
	rng    *rand.Rand
	hosts  int    // so far
	writes uint64 // so far; each writes its number to the first sector
}

// host is a device and the program that keeps it attached.
type host struct {
	*relayRace
	port   *port
	client string
	tenure *client.Tenure
	saved  string // as in the device's backend identifier
	conn   *export
}

func (r *relayRace) chance(p float64) bool { return r.rng.Float64() < p }

// attach starts a program on a new host, and returns when its device appears.
func (r *relayRace) attach(name string, takeover bool) *host {
	r.hosts++
	h := &host{relayRace: r, port: r.net.port(fmt.Sprint("host", r.hosts)), client: name, tenure: client.NewTenure(takeover)}
	if err := h.connect(); err != nil {
		r.fatalf("%s cannot attach: %v", h.port.name, err)
	}
	h.saved = h.tenure.Save()
	return h
}

// connect replaces the host's connection by one to any server or door.
func (h *host) connect() (err error) {
	h.disconnect()
	for range takeoverTries {
		m := h.machines[h.rng.IntN(len(h.machines))]
		h.conn, err = openUnder(h.ctx, h.tenure, h.port, m.process(), client.ExportName{Volume: "vol", Client: h.client}, 4*peerTimeout)
		h.tracef("%s, client %s, opens the volume at %s: %v", h.port.name, h.client, m.name, err)
		if err == nil && h.conn.Export.ReadOnly() {
			h.disconnect()
			err = client.ErrHeld
		}
		if err == nil || errors.Is(err, client.ErrLost) {
			break
		}
		time.Sleep(peerTimeout / 5)
	}
	return err
}

func (h *host) disconnect() {
	if h.conn != nil {
		h.conn.drop()
		h.conn = nil
	}
}

// restart replaces the program by a new one, which finds the device attached.
func (h *host) restart() { h.tenure = client.InheritTenure(h.saved) }

// do sends a request until it has a reply, as the kernel does.
func (h *host) do(r *nbdclient.Request) (err error) {
	for range takeoverTries {
		if h.conn != nil {
			err = h.conn.do(r, 4*peerTimeout)
			if _, replied := errors.AsType[*nbdclient.ReplyError](err); err == nil || replied {
				return err
			}
		}
		if err = h.connect(); err != nil {
			break
		}
	}
	return errors.Join(errors.New("no reply"), err)
}

func (r *relayRace) nextWrite() *nbdclient.Request {
	r.writes++
	w := &nbdclient.Request{Cmd: nbdclient.Write, Len: sector, Data: make([]byte, sector)}
	fill(w.Data, r.writes)
	return w
}

func (h *host) write() {
	if err := h.do(h.nextWrite()); err != nil {
		h.fatalf("%s has the volume, and cannot write: %v", h.port.name, err)
	}
}

func (h *host) read() uint64 {
	r := &nbdclient.Request{Cmd: nbdclient.Read, Len: sector, Data: make([]byte, sector)}
	if err := h.do(r); err != nil {
		h.fatalf("%s has the volume, and cannot read: %v", h.port.name, err)
	}
	return numbers(r.Data)[0]
}

// look reads the first sector at a server, without attaching.
func (r *relayRace) look(m *machine) uint64 {
	for range takeoverTries {
		if e, err := open(r.ctx, r.net.port("look"), m.process(), "vol?readonly", 4*peerTimeout); err == nil {
			got, err := e.read(0, 1, 4*peerTimeout)
			if e.leave(); err == nil {
				return got[0]
			}
		}
		time.Sleep(peerTimeout / 5)
	}
	r.fatalf("the volume cannot be read")
	return 0
}

// trouble sometimes restarts one server or all of them.
func (r *relayRace) trouble() {
	var struck []*machine
	switch r.rng.IntN(12) {
	case 0:
		struck = r.holders()
	case 1, 2:
		struck = r.machines[r.rng.IntN(len(r.machines)):][:1]
	}
	for _, m := range struck {
		m.crash(100)
	}
	time.Sleep(time.Duration(r.rng.Int64N(int64(peerTimeout))) * time.Duration(len(struck)))
	for _, m := range struck {
		if err := m.boot(); err != nil {
			r.fatalf("start %s: %v", m.name, err)
		}
	}
}

// live lets a host use its volume. It ends with a connection that may not have written yet.
func (h *host) live() {
	for range h.rng.IntN(3) {
		h.write()
		h.trouble()
		if h.chance(0.3) {
			h.restart()
		}
	}
	if h.read(); h.chance(0.5) {
		if err := h.connect(); err != nil {
			h.fatalf("%s has the volume, and cannot reconnect: %v", h.port.name, err)
		}
	}
}

func (r *relayRace) round() {
	old := r.attach("one", true)
	old.live()
	stale := r.nextWrite()
	r.net.pause(old.port.name, true)
	_ = old.conn.send(stale, peerTimeout) // it stays in the network, or the connection has ended
	if r.chance(0.3) {                    // the server notices
		r.net.reset(old.port.name, old.conn.p.m.name)
	}

	name := []string{"one", "two"}[r.rng.IntN(2)]
	takeover := name != old.client || r.chance(0.5)
	if !takeover { // only a server that has caught up knows that the name is the holder's
		for _, m := range r.holders() {
			r.look(m)
		}
	}
	next := r.attach(name, takeover)
	if r.chance(0.5) {
		next.write()
	}
	want := next.read()
	if r.chance(0.5) {
		next.conn.leave()
		next.conn = nil
	}
	stays := next.conn != nil
	r.trouble()

	r.net.pause(old.port.name, false)
	time.Sleep(peerTimeout / 5)
	if r.chance(0.3) {
		old.restart()
	}
	old.disconnect()
	if err := old.do(stale); !errors.Is(err, client.ErrLost) {
		r.errorf("%s is not told that it has lost the volume: its write ends with %v", old.port.name, err)
	}
	old.disconnect()
	if got := r.look(r.machines[0]); got != want {
		r.errorf("a stale write has won: %s saw write %d, and the volume holds write %d", next.port.name, want, got)
	}
	if stays {
		next.write()
		next.disconnect()
	}
}
