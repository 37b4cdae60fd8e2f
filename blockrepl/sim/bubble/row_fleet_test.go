package bubble

import (
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/server"
)

func on(servers string) client.CreateRequest {
	return client.CreateRequest{Servers: strings.Fields(servers)}
}

func (f *fleet) wantMembers(name, want string) {
	if got := f.members(name); got != want {
		f.fatalf("%s has the members %q, want %q", name, got, want)
	}
}

func (f *fleet) awaitBlocked(name, reason string) {
	f.until(peerTimeout, func() string {
		if status := f.lead(name); status.Serving && strings.Contains(f.moveAt(&status).Reason, reason) {
			return ""
		}
		return fmt.Sprintf("%s is not blocked by %q", name, reason)
	})
}

// holdMove waits for the next move, and keeps its new member from catching up until the network heals.
func (f *fleet) holdMove(master string) {
	name, move := f.nextMove(fleetSettleMax, time.Millisecond) // a move may take only a few
	if name == "" {
		f.fatalf("no move has started")
	}
	f.net.block(move.To.String(), master, true)
}

func TestLostZoneWaitsForTheOperator(t *testing.T) {
	inFleet(t, seedOf(), 8, 2, func(f *fleet) { // two of eight are not more than a quarter
		f.create("v", on("a b c"))
		f.host("c").crash(0)
		f.host("f").crash(0)
		time.Sleep(4 * peerTimeout)
		for _, name := range []string{"a", "b"} { // they must remember the zones
			f.host(name).crash(0)
			f.restart(f.host(name))
		}
		time.Sleep(3 * fleetHealAfter)
		f.wantMembers("v", "a b c")
		f.awaitBlocked("v", "zone z2")
		if n := len(f.eventsOf(client.EventMoveBlocked)); n != 1 {
			f.errorf("%d events about the outage, want 1", n)
		}
		f.must("/v1/heals", client.HealRequest{})
		f.settle(f.host("c"))
	})
}

func TestMemberThatReturnsDuringItsReplacementStays(t *testing.T) {
	inFleet(t, seedOf(), 4, 2, func(f *fleet) {
		f.create("v", on("a b c"))
		f.host("c").crash(0)
		f.holdMove("a")
		f.restart(f.host("c"))
		time.Sleep(fleetHealAfter / 2)
		f.net.heal()
		f.settle()
		f.wantMembers("v", "a b c")
		if list := f.eventsOf(client.EventMoveCanceled); len(list) != 1 || list[0].Args["reason"] != "c is back" {
			f.errorf("events: %+v", list)
		}
	})
}

func TestNextMasterResumesAMove(t *testing.T) {
	inFleet(t, seedOf(), 4, 2, func(f *fleet) {
		f.create("v", on("a b c"))
		f.host("c").crash(0)
		f.holdMove("a")
		f.mustType("b", "v", "promote", client.PromoteRequest{})
		f.settle(f.host("c"))
		if n := len(f.eventsOf(client.EventMove)); n != 1 {
			f.errorf("%d moves, want 1", n)
		}
	})
}

// The return of c would cancel the move, but the operator has asked for its new member.
func TestManuallyAddedMemberStays(t *testing.T) {
	inFleet(t, seedOf(), 4, 2, func(f *fleet) {
		f.create("v", on("a b c"))
		f.host("c").crash(0)
		f.holdMove("a")
		f.net.reset("a", "d")
		time.Sleep(peerTimeout)
		f.must("/v1/volumes/v/member", client.MemberRequest{Server: "d", Role: client.RoleCopy})
		f.restart(f.host("c"))
		f.net.heal()
		time.Sleep(2 * fleetHealAfter)
		f.wantMembers("v", "a b c d")
	})
}

// c returns when none of the members that it knows has the volume any more.
func TestReplacedServerSetsItsCopyAsideOnReturn(t *testing.T) {
	inFleet(t, seedOf(), 6, 2, func(f *fleet) {
		f.create("v", on("a b c"))
		f.settle()
		c := f.host("c")
		c.crash(0)
		f.settle(c)
		f.must("/v1/drain", client.DrainRequest{Server: "a"})
		f.must("/v1/drain", client.DrainRequest{Server: "b"})
		f.host("b").crash(0) // a drain outlasts a restart
		f.restart(f.host("b"))
		f.settle(f.machines[:3]...)
		f.restart(c)
		f.settle()
		kept := c.process().srv.Lifecycle()
		if list := kept.Removed(); len(list) != 1 || list[0].Left != lifecycle.RemovedKept {
			f.errorf("c keeps %+v", list)
		}
		kept.Expire(f.ctx, lifecycle.RemovedKept)
		time.Sleep(peerTimeout)
		c.crash(100)
		if left := c.traces(); len(left) > 0 {
			f.errorf("after seven days c has %q", left)
		}
		f.wantMembers("v", "d e f")
	})
}

func TestLastCopiesHealFirst(t *testing.T) {
	inFleet(t, seedOf(), 5, 1, func(f *fleet) {
		for i := range 3 {
			f.create(fmt.Sprint("three", i), on("a b c"))
			f.create(fmt.Sprint("two", i), client.CreateRequest{Servers: []string{"b", "c"}, Witnesses: []string{"a"}})
		}
		f.host("c").crash(100)
		f.settle(f.host("c"))
		var order []string
		for _, e := range f.eventsOf(client.EventMove) {
			order = append(order, e.Volume)
		}
		if !slices.Equal(order[:3], []string{"two0", "two1", "two2"}) {
			f.errorf("healed in the order %v", order)
		}
	})
}

func TestFailedAndFullDisksAreReplaced(t *testing.T) {
	inFleet(t, seedOf(), 5, 2, func(f *fleet) {
		f.create("v", on("a b c"))
		f.host("c").process().disk.arm(&fault{place: "images", err: syscall.EIO})
		f.settle(f.host("c"))
		f.host("b").process().disk.leave(0)
		f.settle(f.host("b"))
		if list := f.eventsOf(client.EventMove); len(list) != 2 || !strings.Contains(list[0].Text, "failed disk") || !strings.Contains(list[1].Text, "full disk") {
			f.errorf("events: %+v", list)
		}
	})
}

func TestDisabledHealingMovesOnlyOnRequest(t *testing.T) {
	inFleet(t, seedOf(), 4, 2, func(f *fleet) {
		f.create("v", on("a b c"))
		f.mustOn("v", "set", client.SetRequest{HealAfterSeconds: new(int64)})
		f.host("c").crash(100)
		time.Sleep(3 * peerTimeout)
		f.must("/v1/heals", client.HealRequest{})
		f.wantSilence()
		f.wantMembers("v", "a b c")
		f.must("/v1/heals", client.HealRequest{Servers: []string{"c"}, AllVolumes: true})
		f.settle(f.host("c"))
	})
}

// More servers have had the volume than it may have members, and some of them get it a second time.
func TestVolumeMovesRepeatedly(t *testing.T) {
	inFleet(t, seedOf(), 9, 2, func(f *fleet) {
		f.create("v", client.CreateRequest{Copies: 2})
		for i := range 12 {
			m := f.host(strings.Fields(f.members("v"))[i%3])
			f.must("/v1/drain", client.DrainRequest{Server: m.name})
			f.settle(m)
			f.must("/v1/drain", client.DrainRequest{Server: m.name, Undo: true})
		}
	})
}

func TestLevelFillsEmptyServers(t *testing.T) {
	inFleet(t, seedOf(), 6, 2, func(f *fleet) {
		for i := range 4 {
			f.create(fmt.Sprint("v", i), on("a b c"))
		}
		f.until(10*peerTimeout, func() string { // a copy stays while its client is attached there
			f.settle()
			for _, m := range f.machines {
				if n := len(m.process().srv.Volumes()); n != 2 {
					return fmt.Sprintf("%s has %d volumes; %v", m.name, n, f.try("/v1/level", client.LevelRequest{}, new(any)))
				}
			}
			return ""
		})
		if n := len(f.eventsOf(client.EventMove)); n != 6 {
			f.errorf("%d moves, and 6 suffice", n)
		}
	})
}

func TestDoorsReceiveNothing(t *testing.T) {
	inFleet(t, seedOf(), 3, 2, func(f *fleet) {
		door, usual := f.host("a"), f.change
		f.change = func(m *machine, o *server.Options) {
			usual(m, o)
			o.Door = m == door
		}
		door.crash(100)
		f.restart(door)
		time.Sleep(3 * peerTimeout)
		f.create("v", client.CreateRequest{})
		f.wantMembers("v", "b c")
		f.must("/v1/drain", client.DrainRequest{Server: "b"})
		f.awaitBlocked("v", "no other server")
	})
}

// movesOff returns the moves that a drain of the server still waits for.
func (f *fleet) movesOff(m *machine) []client.CopyMove {
	r, err := m.process().srv.Healer().Moves(f.ctx, m.name)
	if err != nil {
		f.fatalf("moves off %s: %v", m.name, err)
	}
	return r.Moves
}

// Bug: the former member waited for ever for a master to confirm that it had been replaced.
func TestOldCopyOfAMovedAndRemovedVolumeIsSetAside(t *testing.T) {
	inFleet(t, seedOf(), 4, 2, func(f *fleet) {
		f.create("v", on("a b c"))
		f.settle()
		c := f.host("c")
		c.crash(100)
		f.settle(c)
		f.mustOn("v", "remove", client.RemoveRequest{Disconnect: true, NoMajority: true})
		f.restart(c)
		f.until(peerTimeout, func() string {
			if left := f.movesOff(c); len(left) > 0 || len(c.process().srv.Lifecycle().Removed()) != 1 {
				return fmt.Sprintf("a drain of c would wait for %+v", left)
			}
			return ""
		})
	})
}

// The drained server learns from the directory that its copy is released.
func TestDrainEndsWithoutAskingAMaster(t *testing.T) {
	inFleet(t, seedOf(), 4, 2, func(f *fleet) {
		f.create("v", on("a b c"))
		c := f.host("c")
		f.must("/v1/drain", client.DrainRequest{Server: "c"})
		f.until(peerTimeout, func() string {
			if left := f.movesOff(c); len(left) > 0 || c.process().srv.Volume("v") != nil {
				return fmt.Sprintf("the drain waits for %+v", left)
			}
			return ""
		})
	})
}

// Bug: the new member rejected a volume whose roster still named a retired server.
func TestVolumeHealsAfterItsLostServerWasRetired(t *testing.T) {
	inFleet(t, seedOf(), 4, 2, func(f *fleet) {
		a, c := f.host("a").process().srv, f.host("c")
		f.create("v", on("a b c"))
		c.crash(100)
		if err := a.Membership().Retire(f.ctx, c.id, false); err != nil {
			f.fatalf("retire: %v", err)
		}
		f.settle(c)
	})
}

// Bug: the new members took the removal of c's copy for the volume's, and set theirs aside during an outage.
func TestRemovalAtAStaleServerKeepsLiveCopies(t *testing.T) {
	inFleet(t, seedOf(), 6, 2, func(f *fleet) {
		c, q := f.host("c"), on("a b c")
		q.HealAfterSeconds = new(int64(0))
		f.create("v", q)
		f.settle()
		c.crash(100)
		time.Sleep(3 * peerTimeout)
		f.must("/v1/volumes/v/member", client.MemberRequest{Server: "d", Role: client.RoleCopy})
		time.Sleep(5 * peerTimeout)
		f.must("/v1/volumes/v/member", client.MemberRequest{Server: "c"})
		for _, name := range []string{"a", "b"} {
			f.must("/v1/drain", client.DrainRequest{Server: name})
			f.settle(f.host(name))
		}
		f.wantMembers("v", "d e f")
		f.restart(c)
		time.Sleep(peerTimeout)
		f.mustType("c", "v", "remove", client.RemoveRequest{Copy: true, Disconnect: true, NoMajority: true, AcceptLoss: true})
		f.host("d").crash(100)
		f.host("e").crash(100)
		time.Sleep(30 * peerTimeout)
		if f.host("f").process().srv.Volume("v") == nil {
			f.fatalf("f has set its copy aside")
		}
	})
}
