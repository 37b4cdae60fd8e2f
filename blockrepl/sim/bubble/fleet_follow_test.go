package bubble

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/follow"
)

// A verifying client stays at random servers for a while each. Servers lose power, also right after a
// handover, and the master still comes to the client: never early, and for good once the faults have ended.
func TestMastersFollowWritersUnderFaults(t *testing.T) {
	if testing.Short() {
		t.Skip("plays minutes of writes")
	}
	first := seedOf()
	for seed := first; seed < first+uint64(max(1, *fleets/2)) && !t.Failed(); seed++ {
		inFleet(t, seed, 3, 1, func(f *fleet) {
			s := &fleetSchedule{fleet: f, rng: f.rand('w')}
			f.create("v", client.CreateRequest{Copies: 2 + s.rng.IntN(2), HealAfterSeconds: new(int64)})
			v := f.all()[0]
			v.stays.Store(int64(follow.MasterAfter - 5*time.Second))
			time.Sleep(follow.MasterAfter * 4 / 3)
			if list := f.followed(); len(list) > 0 {
				f.errorf("the master has followed a client that did not stay: %+v", list)
			}
			v.stays.Store(int64(time.Hour))
			for range 2 {
				f.awaitHandover(follow.MasterAfter * 4 / 3)
				victim := s.pick()
				victim.crash(s.rng.IntN(101))
				s.linger(5 * peerTimeout)
				s.restart(victim)
				f.settle()
			}
			f.until(peerTimeout, func() string { return map[bool]string{true: "the master is not at its writer"}[!f.leadsAtWriter("v")] })
			f.settle()
		})
	}
}

func (f *fleet) followed() (list []client.StateChange) {
	for _, e := range f.eventsOf(client.EventMaster) {
		if strings.Contains(e.Text, "writer") {
			list = append(list, e)
		}
	}
	return list
}

// awaitHandover waits until a master has followed its writer, or the time is up.
func (f *fleet) awaitHandover(within time.Duration) {
	seen := len(f.followed())
	for began := time.Now(); time.Since(began) < within && len(f.followed()) == seen; {
		time.Sleep(peerTimeout / 20)
	}
}

func (f *fleet) leadsAtWriter(name string) (is bool) {
	if master := f.lead(name).Self; !master.IsZero() {
		p := f.machineOf(master).process()
		p.use(func(context.Context) { is = len(p.srv.Volume(name).Presence().Writers) > 0 })
	}
	return is
}
