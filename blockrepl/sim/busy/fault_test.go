package busy

import (
	"slices"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
)

// deaths are the ways in which a server ends, as the network shows them.
var deaths = []struct {
	name string
	die  func(*host)
}{
	{"power cut", func(h *host) { h.Pause() }},
	{"killed", func(h *host) { h.Kill() }},
}

// kill ends a server together with the guests on its host.
func (s *site) kill(h *host, die func(*host)) {
	s.notef("%s dies", h.name)
	die(h)
	h.dead.Store(true)
	for _, g := range s.guests {
		if g.at == h.name {
			g.orphan()
		}
	}
	h.stop()
}

// awaitSuccessors returns how long it takes until each volume has a living master that serves. It ends the test if that
// takes longer than limit.
func (s *site) awaitSuccessors(limit time.Duration) time.Duration {
	s.t.Helper()
	began := time.Now()
	served := map[string]bool{}
	for ; ; time.Sleep(100 * time.Millisecond) {
		views := s.views()
		for _, v := range views {
			if v.Role == "master" && v.State == client.StateDegraded {
				served[v.Name] = true
			}
		}
		if len(served) == len(s.guests) {
			return time.Since(began)
		}
		if time.Since(began) > limit {
			v := views[slices.IndexFunc(views, func(v view) bool { return !served[v.Name] })]
			s.t.Fatalf("%v after the death, %d of %d volumes have no master that serves. %s is %s and %s on %s: %s\n%s\n%s",
				limit, len(s.guests)-len(served), len(s.guests), v.Name, v.Role, v.State, v.server, v.Reason, s.counters(), s.excerpt())
		}
	}
}

// writeAt attaches the guests of a dead host at another server, and has each write to its spare part, so that
// the writes without a reply stay as they are.
func (s *site) writeAt(at string) {
	s.t.Helper()
	for _, g := range s.guests {
		if s.host(g.at).dead.Load() {
			g.conn = s.connect(at, client.ExportName{Volume: g.volume, Client: "successor", Takeover: true})
			s.must(g.write(len(g.acked)-g.spare, g.spare))
		}
	}
}

func TestDeadMasterIsReplacedAsSoonOnAFullLink(t *testing.T) {
	const rate = 2e6
	busy := load{copies: "abc", at: "a", size: 128 * kib, depth: 8, spare: 4 * kib}
	// The successor may have to fetch what was on its way to the other slave: the bytes of a fraction of a second.
	const slack = time.Second

	replace := func(t *testing.T, die func(*host), rest time.Duration) (took time.Duration, log string) {
		inSite(t, shape{servers: "abc"}, func(s *site) {
			l := busy
			if rest > 0 {
				l.size, l.depth, l.rest = 4*kib, 1, rest
			}
			s.addGuests(12, l)
			l.copies, l.at = "bca", "b" // these keep the link between the survivors full
			s.addGuests(6, l)
			s.settle()
			s.setRates(rate)
			start(s.guests...)
			time.Sleep(4 * time.Second)
			s.kill(s.host("a"), die)
			took = s.awaitSuccessors(6 * time.Second)
			log = s.excerpt()
			s.setRates(0)
			s.stop(s.guests...)
			s.writeAt("c")
			s.checkData()
		})
		return took, log
	}
	for _, death := range deaths {
		t.Run(death.name, func(t *testing.T) {
			idle, _ := replace(t, death.die, 500*time.Millisecond)
			full, log := replace(t, death.die, 0)
			t.Logf("all volumes were served again after %v on idle links, and after %v on full ones", idle, full)
			if full > idle+slack {
				t.Errorf("the takeover has taken %v on full links, want at most %v more than the %v on idle ones\n%s", full, slack, idle, log)
			}
		})
	}
}

func TestSlowOrHungPeerHoldsOnlyItsOwnVolumes(t *testing.T) {
	const rate = 2e6
	for _, c := range []struct {
		name string
		harm func(*host)
		at   string // of all clients
	}{
		{"slow", func(h *host) { h.SetRates(100e3, 100e3) }, "a"},
		{"slow, clients at a slave", func(h *host) { h.SetRates(100e3, 100e3) }, "b"},
		{"hung", func(h *host) { h.Pause() }, "a"},
		{"hung, clients at a slave", func(h *host) { h.Pause() }, "b"},
	} {
		t.Run(c.name, func(t *testing.T) {
			inSite(t, shape{servers: "abcd"}, func(s *site) {
				// These volumes wait for c however long it takes. They share the master and the link to b with the free ones.
				l := load{copies: "abc", at: c.at, size: 128 * kib, depth: 4, policy: "suspend"}
				s.addGuests(16, l)
				free := s.addGuests(2, load{copies: "abd", at: c.at, size: 64 * kib, depth: 2})
				quiet := s.addGuests(1, load{copies: "abd", at: c.at, size: 4 * kib, depth: 1, rest: 300 * time.Millisecond})[0]
				s.settle()
				s.setRates(rate)
				c.harm(s.host("c"))
				start(s.guests...)
				time.Sleep(10 * time.Second)
				free = append(free, quiet)
				s.stop(free...)
				s.wantPrompt("a quiet volume without a copy on c", takes(l.size*l.trips(), rate), quiet)
				s.wantThroughput("the volumes without a copy on c", rate/2/2, free...)
				for _, v := range s.views() {
					isFree := slices.ContainsFunc(free, func(g *guest) bool { return g.volume == v.Name })
					if isFree && v.State != client.StateHealthy {
						t.Errorf("%s has no copy on c, but is %s on %s: %s", v.Name, v.State, v.server, v.Reason)
					}
				}
				if t.Failed() {
					t.Log(s.excerpt())
				}
				s.setRates(0)
				s.host("c").Resume()
				s.stop(s.guests...)
				s.awaitHealthy()
				s.checkData()
			})
		})
	}
}

func TestCandidateBehindASlowLinkGetsEachByteOnce(t *testing.T) {
	const slowRate, fastRate = 2.5e6, 30e6
	// What a takeover may take beyond the time of the missing bytes.
	const slack = 4 * time.Second
	for _, c := range []struct {
		name        string
		slow, fast  string
		size, depth int
	}{
		{"one write, and the first candidate is slow", "b", "c", 32 * mib, 1},
		{"one write, and the second candidate is slow", "c", "b", 32 * mib, 1},
		{"four writes", "b", "c", 8 * mib, 4},
	} {
		t.Run(c.name, func(t *testing.T) {
			inSite(t, shape{servers: "abc"}, func(s *site) {
				g := s.addGuests(1, load{copies: "abc", at: "a", size: c.size, depth: c.depth, spare: 4 * kib})[0]
				s.settle()
				s.setRates(fastRate)
				slow := s.host(c.slow)
				slow.SetRates(slowRate, slowRate)
				start(g)
				lacking := func() int {
					last := map[string]int{}
					for _, v := range s.views() {
						last[v.server] = int(v.Durable)
					}
					return (last[c.fast] - last[c.slow]) * c.size
				}
				// By then the fast slave has all that the master sends without an acknowledgement from the slow one.
				time.Sleep(2 * takes(c.size*c.depth, fastRate))
				s.await("the slow slave lacks a write that the fast one has", 10*time.Millisecond, func() bool { return lacking() > 0 })
				lacked, before := lacking(), slow.Received()

				s.kill(s.host("a"), func(h *host) { h.Kill() })
				took := s.awaitSuccessors(45 * time.Second)
				s.writeAt(c.fast) // it is answered once both slaves have all writes
				s.setRates(0)     // brings out what still waits in the queues
				time.Sleep(100 * time.Millisecond)
				got, once := slow.Received()-before, takes(lacked, slowRate)
				t.Logf("%s lacked %d MiB, which take %v; it received %.1f MiB, and the volume was served after %v", c.slow, lacked/mib, once, float64(got)/mib, took)
				if float64(got) > sentMax*float64(lacked) || took > once+slack {
					t.Errorf("want at most %v bytes for each that it lacked, and service after %v\n%s\n%s", sentMax, once+slack, s.counters(), s.excerpt())
				}
				s.checkData()
			})
		})
	}
}

func TestReturningSlaveGetsInSyncOnFullLinks(t *testing.T) {
	inSite(t, shape{servers: "abc"}, func(s *site) {
		s.addGuests(20, load{copies: "abc", at: "a", size: 128 * kib, depth: 4})
		s.settle()
		s.setRates(2e6)
		start(s.guests...)
		time.Sleep(2 * time.Second)
		s.host("c").Pause()
		s.await("all volumes go on without c", lookEvery, func() bool {
			return !slices.ContainsFunc(s.views(), func(v view) bool { return v.server == "a" && slices.Contains(v.InSync, "c") })
		})
		time.Sleep(2 * time.Second)
		s.host("c").Resume()
		s.restartLog()
		s.awaitHealthy()
		t.Logf("c was in sync again after %v", time.Since(s.began))
		if again := s.logged(replica.NoteWithout); len(again) > 0 {
			t.Errorf("%d volumes have lost a copy again, the first: %s", len(again), again[0])
		}
		_, slowest := progress(s.guests...)
		t.Logf("the slowest write took %v", slowest)
		if moves := s.logged("client continues"); len(moves) > 0 {
			t.Errorf("a client has lost its connection: %s", moves[0])
		}
		s.setRates(0)
		s.stop(s.guests...)
		s.checkData()
	})
}
