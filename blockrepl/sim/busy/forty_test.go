package busy

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/sim/seeds"
)

var oneSeed = flag.Uint64("seed", 0, "the only seed that TestFortyBusyVolumes plays")

func TestFortyBusyVolumes(t *testing.T) {
	rounds := 8
	if testing.Short() {
		rounds = 2
	}
	list := []uint64{*oneSeed}
	if *oneSeed == 0 {
		list = nil
		for range rounds {
			list = append(list, seeds.Next(t)%1e6+1) // short enough to type
		}
	}
	for _, seed := range list {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			playForty(t, rand.New(rand.NewPCG(seed, 0)))
			if t.Failed() {
				t.Logf("repeat with: go test ./blockrepl/sim/busy -run TestFortyBusyVolumes -seed %d", seed)
			}
		})
	}
}

func pick[T any](r *rand.Rand, from ...T) T { return from[r.IntN(len(from))] }

// In playForty, a, b and c are masters and slaves, d is only a slave and has a slow link, and e has no copy at first.
const (
	fortyServers = "abcde"
	fortyMasters = "abc"
	slowSlave    = "d"
	outsider     = "e"
)

// playForty lets forty guests write, while the links change their speeds and one volume gets a new copy.
func playForty(t *testing.T, r *rand.Rand) {
	sh := shape{servers: fortyServers, socketBytes: pick(r, 256*kib, mib, 4*mib), fixedTimeout: r.IntN(2) == 0}
	inSite(t, sh, func(s *site) {
		growing := s.addGuests(1, load{copies: "abc", at: "a", size: 16 * kib, depth: 2, rest: 200 * time.Millisecond, spare: 4 * mib})[0]
		for i := 1; i < 40; i++ {
			s.addGuests(1, drawLoad(r, i))
		}
		o := s.watch()
		s.notef("%+v", sh)

		// The host whose speed drops has no long queue, because that would then hold the bytes of ten seconds.
		order := r.Perm(len(fortyMasters))
		dropping, queueing := s.hosts[order[0]], s.hosts[order[1]]
		if r.IntN(2) == 0 {
			s.notef("%s has a queue of a second", queueing.name)
			queueing.SetQueue(time.Second)
		}
		for _, h := range s.hosts {
			h.SetDelay(pick(r, usualDelay, usualDelay, 2*time.Millisecond, 10*time.Millisecond))
			s.drawRates(r, h, 1)
		}
		start(s.guests...)
		time.Sleep(2 * time.Second)
		s.drawRates(r, dropping, 10)
		time.Sleep(5 * time.Second)
		for _, h := range s.hosts {
			s.drawRates(r, h, 1)
		}
		copied := o.addMember(growing, outsider)
		time.Sleep(3 * time.Second)

		defer o.judge()
		s.stop(s.guests...)
		s.await("the new copy is in sync", lookEvery, copied)
	})
}

// drawRates gives a host new speeds, divided by slowdown. Two draws differ by a factor of two at most.
func (s *site) drawRates(r *rand.Rand, h *host, slowdown int64) {
	least := int64(2e6)
	if h.name == slowSlave {
		least /= 4
	}
	up, down := (least+r.Int64N(least))/slowdown, (least+r.Int64N(least))/slowdown
	s.notef("%s sends %d kB/s, and receives %d kB/s", h.name, up/1000, down/1000)
	h.SetRates(up, down)
}

// drawLoad draws the load of the i-th volume. All forty have about 25 MiB in flight.
func drawLoad(r *rand.Rand, i int) (l load) {
	switch {
	case i == 1:
		l.size, l.depth = pick(r, 3*mib, 4*mib), 1
	case i == 2:
		l.size, l.depth = 128*kib, 32
	case i < 8:
		l.size, l.depth = mib, pick(r, 1, 2)
	case i < 20:
		l.size, l.depth = pick(r, 64*kib, 256*kib), pick(r, 1, 2, 4)
	default:
		l.size, l.depth = pick(r, 4*kib, 16*kib), pick(r, 1, 4, 32)
	}
	l.rest = pick(r, 0, 0, 100*time.Millisecond, 500*time.Millisecond)

	servers := strings.Split(fortyMasters, "")
	r.Shuffle(len(servers), func(i, j int) { servers[i], servers[j] = servers[j], servers[i] })
	spare := servers[2]
	if r.IntN(4) == 0 {
		servers[2] = slowSlave
	}
	l.copies = strings.Join(servers, "")
	// The client at spare is at a slave, or at a busy server without a copy.
	l.at = pick(r, servers[0], servers[0], servers[0], servers[1], spare, outsider)
	return l
}
