package pacer

import (
	"context"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/sim/seeds"
	"github.com/blockrepl/blockrepl/journal/record"
)

func newServer() *Server {
	began := time.Now()
	return NewServer(func() time.Duration { return time.Since(began) })
}

// logged notes one write of n bytes, with depth of them in flight.
func logged(v *Volume, n int64, depth record.Seq) {
	r := new(record.Record)
	r.Kind, r.Length, r.Seq = record.KindWrite, n, 1000+depth
	v.Logged([]*record.Record{r}, 1000, false)
}

func TestMembersLearnOfQuietVolumesOnOtherServers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		master, slave, reports := newServer().NewVolume(nil), newServer(), 0
		busy := slave.NewVolume(func(n Neighbours) { reports++; master.Hear(record.ServerID{'b'}, n) })
		logged(busy, 4096, 128)
		logged(slave.NewVolume(nil), 4096, 1)
		for range 10 {
			logged(busy, 4096, 128)
		}
		if got := master.NewGate(Heal).Portion(4 << 20); reports != 1 || !master.Clients.Crowded() || got != windowMin {
			t.Errorf("after %d reports, a step takes %d bytes", reports, got)
		}
		if time.Sleep(reportedFor); master.Clients.Crowded() {
			t.Error("the report of a silent server still counts")
		}
	})
}

func TestStagesOfOneCopierAreNoRivals(t *testing.T) {
	v := newServer().NewVolume(nil)
	v.Populate.Served()
	if _, n := v.neighbours(v.Populate.Stage().load); n.equals != 0 {
		t.Errorf("a stage has %d rivals", n.equals)
	}
	if _, n := v.neighbours(v.NewGate(Restore).load); n.equals != 1 {
		t.Errorf("another copier has %d rivals, want 1", n.equals)
	}
}

func TestStagesOfOneCopierPauseTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := newServer().NewVolume(nil)
		v.Hear(record.ServerID{'b'}, Neighbours{Writes: 3000})
		end, _ := v.Populate.Step(t.Context(), windowMin)
		time.Sleep(pauseMin)
		end()
		began := time.Now()
		v.Populate.Stage().Pause(t.Context())
		if waited := time.Since(began); waited != pauseMin {
			t.Errorf("a stage began after %v of the other's rest of %v", waited, pauseMin)
		}
	})
}

// The bubble fails the test if any request waits for ever.
func TestEveryRequestPassesOrIsCancelled(t *testing.T) {
	seed := seeds.Next(t)
	t.Log("seed", seed)
	synctest.Test(t, func(t *testing.T) {
		v := newServer().NewVolume(func(Neighbours) {})
		gates := []*Gate{&v.Clients, v.NewGate(Heal), v.NewGate(Scrub)}
		var all sync.WaitGroup
		for i := range uint64(24) {
			r := rand.New(rand.NewPCG(seed, i))
			all.Go(func() {
				for range 50 {
					v.Hear(record.ServerID{'b'}, Neighbours{Writes: uint32(r.IntN(20) * 100), Busy: r.Uint32N(3)})
					ctx, cancel := context.WithTimeout(t.Context(), ms<<r.IntN(14))
					if end, err := gates[i%3].Step(ctx, 512<<r.IntN(17)); err == nil {
						if time.Sleep(ms << r.IntN(13) / 2); r.IntN(4) > 0 {
							end()
						}
					}
					cancel()
				}
			})
		}
		all.Wait()
		synctest.Wait()
		for _, g := range gates {
			if g.timeSlices.inFlight != 0 || g.timeSlices.spent != 0 || g.timeSlices.stalled || len(g.waiting) != 0 || g.duty != nil && g.duty.inFlight != 0 {
				t.Errorf("%d wait at an idle gate: %+v, %+v", len(g.waiting), g.timeSlices, g.duty)
			}
		}
	})
}
