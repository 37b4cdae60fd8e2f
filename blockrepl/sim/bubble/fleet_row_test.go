package bubble

import (
	"reflect"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// One test for each obstacle that healing must get around or name. The oracle watches the deadline.

// inJudgedFleet runs body once volume v is healthy. The servers a, b, c and d, e, f share the zones in that order.
func inJudgedFleet(t *testing.T, n int, q client.CreateRequest, body func(f *fleet)) {
	inFleet(t, seedOf(), n, 2, func(f *fleet) {
		f.create("v", q)
		f.settle()
		f.judged.Store(true)
		body(f)
	})
}

// inFleetOfTwoSSDs is inJudgedFleet for copies on a and c that need the tag ssd, and a witness on b, which has it.
func inFleetOfTwoSSDs(t *testing.T, n int, body func(f *fleet)) {
	inJudgedFleet(t, n, client.CreateRequest{Servers: []string{"a", "c"}, Witnesses: []string{"b"}}, func(f *fleet) {
		f.mustOn("v", "set", client.SetRequest{Tags: &[]string{"ssd"}})
		f.all()[0].ssd.Store(true)
		body(f)
	})
}

func (f *fleet) wantCopies(name, want string) {
	status := f.lead(name)
	if got := roster.Names(roster.IDs(status.Config.InSync)); got != want {
		f.errorf("%s is in sync on %q, want %q", name, got, want)
	}
}

// Placement prefers f, which is in the zone of c.
func TestSpareWithAHangingDiskIsPassedOver(t *testing.T) {
	inJudgedFleet(t, 6, on("a b c"), func(f *fleet) {
		f.hangDisk(f.host("f"))
		f.host("c").crash(100)
		f.awaitVerdict()
		if moves := f.eventsOf(client.EventMove); len(moves) != 1 || moves[0].Args["to"] == "f" {
			f.errorf("moves: %+v", moves)
		}
	})
}

func TestOnlySpareWithAHangingDiskIsNamed(t *testing.T) {
	inJudgedFleet(t, 4, on("a b c"), func(f *fleet) {
		undo := f.hangDisk(f.host("d"))
		f.host("c").crash(100)
		f.awaitBlocked("v", "disk does not answer (d)")
		undo()
		f.settle(f.host("c"))
	})
}

func TestSpareThatFailsDuringAMoveIsReplaced(t *testing.T) {
	for name, fail := range map[string]func(*fleet, *machine){
		"hangs": func(f *fleet, m *machine) { f.hangDisk(m) },
		"fills": func(f *fleet, m *machine) {
			f.fillDisk(m)
			time.Sleep(2 * peerTimeout) // it must notice that before the move can finish
		},
		"loops": func(f *fleet, m *machine) { f.crashLoop(m, 2*peerTimeout, peerTimeout/10) },
	} {
		t.Run(name, func(t *testing.T) {
			inJudgedFleet(t, 6, on("a b c"), func(f *fleet) {
				f.drain(f.host("c"), true)
				f.holdMove("a")
				fail(f, f.host("f"))
				f.net.heal()
				f.until(peerTimeout, func() string {
					if got := f.members("v"); got != "a b d" && got != "a b e" {
						return "the members are " + got
					}
					return ""
				})
				if n := len(f.eventsOf(client.EventMoveCanceled)); n != 1 {
					f.errorf("%d moves were canceled, want 1", n)
				}
			})
		})
	}
}

func TestMemberWithAHangingDiskIsReplaced(t *testing.T) {
	inJudgedFleet(t, 4, on("a b c"), func(f *fleet) {
		f.hangDisk(f.host("c"))
		f.awaitVerdict()
		f.wantCopies("v", "a b d")
	})
}

// Server a is also the arbiter.
func TestMemberInACrashLoopIsReplaced(t *testing.T) {
	for name, q := range map[string]client.CreateRequest{"copy": on("b c a"), "witness": {Servers: []string{"b", "c"}, Witnesses: []string{"a"}}} {
		t.Run(name, func(t *testing.T) {
			inJudgedFleet(t, 4, q, func(f *fleet) {
				up := map[string]time.Duration{"copy": 19 * peerTimeout / 10, "witness": fleetHealAfter / 2}[name]
				f.crashLoop(f.host("a"), up, up/6)
				f.awaitVerdict()
				if got := f.members("v"); !strings.HasSuffix(got, "b c d") {
					f.errorf("the members are %s", got)
				}
			})
		})
	}
}

func TestRestartsOfTheMastersDoNotPutOffHealing(t *testing.T) {
	for name, fault := range map[string]func(*fleet, *machine){
		"dead":    func(_ *fleet, m *machine) { m.crash(100) },
		"looping": func(f *fleet, m *machine) { f.crashLoop(m, 2*peerTimeout, peerTimeout) },
	} {
		t.Run(name, func(t *testing.T) {
			inJudgedFleet(t, 4, on("a b c"), func(f *fleet) {
				fault(f, f.host("c"))
				f.restartInTurn(f.machines[:2], fleetHealAfter/3, false)
				f.wantCopies("v", "a b d")
			})
		})
	}
}

func TestMemberThatGetsBackInSyncEachTimeStays(t *testing.T) {
	inJudgedFleet(t, 4, on("a b c"), func(f *fleet) {
		for range 3 {
			f.host("c").crash(100)
			time.Sleep(fleetHealAfter / 2)
			f.restart(f.host("c"))
			f.settle()
		}
		if moves := f.eventsOf(client.EventMove); len(moves) > 0 {
			f.errorf("moves: %+v", moves)
		}
	})
}

func TestWitnessBecomesTheCopyIfNoOtherServerFits(t *testing.T) {
	for n, members := range map[int]string{3: "a b c", 4: "a b d"} {
		inFleetOfTwoSSDs(t, n, func(f *fleet) {
			f.host("c").crash(100)
			links := f.logged("b", "link up")
			if f.awaitVerdict(); f.logged("b", "link up") > links {
				f.errorf("b has closed links, which other volumes may need")
			}
			f.restart(f.host("c"))
			f.settle()
			f.wantCopies("v", "a b")
			f.wantMembers("v", members)
		})
	}
}

// The master can serve only with the vote of b, which has not got the data yet.
func TestWitnessKeepsItsVoteWhileItBecomesACopy(t *testing.T) {
	for i := range 8 {
		inFleetOfTwoSSDs(t, 3, func(f *fleet) {
			f.host("c").crash(100)
			swapping := make(chan struct{})
			f.host("b").process().disk.arm(&fault{place: "images", kinds: []errorfs.OpKind{errorfs.OpCreate}, do: func() { close(swapping) }})
			select {
			case <-swapping: // the test write
			case <-time.After(fleetHealWithin):
				f.fatalf("b is not chosen")
			}
			time.Sleep(time.Duration(f.rand(uint64(i)).Int64N(int64(10 * time.Millisecond))))
			m := f.machines[i%2]
			m.crash(0)
			f.restart(m)
			f.awaitVerdict()
			f.wantCopies("v", "a b")
		})
	}
}

func TestWitnessMakesWayForADrainedCopy(t *testing.T) {
	inFleetOfTwoSSDs(t, 4, func(f *fleet) {
		var plan client.MoveReport
		if err := f.try("/v1/drain", client.DrainRequest{Server: "c", DryRun: true}, &plan); err != nil || len(plan.Moves) != 1 || plan.Moves[0].To != "b" {
			f.errorf("the dry run plans %+v, %v", plan, err)
		}
		f.drain(f.host("c"), true)
		f.settle(f.host("c"))
		f.wantCopies("v", "a b")
		if blocked := f.eventsOf(client.EventMoveBlocked); len(blocked) > 0 {
			f.errorf("the drain was blocked: %+v", blocked)
		}
	})
}

// Server c has no space beyond its former copy of v. That copy is reused for v, and is named as the obstacle of w.
func TestFormerCopyIsReusedOrNamed(t *testing.T) {
	inJudgedFleet(t, 4, on("a b c"), func(f *fleet) {
		f.create("w", on("a b d"))
		c := f.host("c")
		f.drain(c, true)
		f.settle(c)
		f.limitImages(c)
		f.mustOn("v", "set", client.SetRequest{HealAfterSeconds: new(int64)})
		f.judged.Store(false)
		f.drain(c, false)
		f.host("b").crash(100)
		f.awaitBlocked("w", "too little space beside former copies or removed volumes (c)")
		former := c.process().srv.Lifecycle().Removed()[0]
		if status := f.lead("w"); !strings.HasSuffix(f.moveAt(&status).Next, "volume remove "+former.Aside("v")) {
			f.errorf("the advice is %q", f.moveAt(&status).Next)
		}
		f.mustOn("v", "set", client.SetRequest{HealAfterSeconds: new(int64(1))})
		f.judged.Store(true)
		f.awaitVerdict()
		f.wantCopies("v", "a c d")
		if images := c.process().images(); !slices.Equal(images, []string{"v.img"}) {
			f.errorf("c has the images %q", images)
		}
	})
}

func TestClusterWithoutASpareSaysSo(t *testing.T) {
	inJudgedFleet(t, 3, on("a b c"), func(f *fleet) {
		f.host("c").crash(100)
		time.Sleep(fleetHealAfter / 2)
		if status := f.lead("v"); !reflect.DeepEqual(f.moveAt(&status), client.CopyMove{}) {
			f.errorf("the status promises %+v", f.moveAt(&status))
		}
		f.awaitBlocked("v", "no other server")
	})
}

// Bug: the server stayed unfit, because no volume was left there to notice the free space.
func TestServerThatWasEmptiedForAFullDiskTakesVolumesAgain(t *testing.T) {
	inJudgedFleet(t, 4, client.CreateRequest{Servers: []string{"a", "b"}, Witnesses: []string{"c"}}, func(f *fleet) {
		c := f.host("c") // as a witness, it notices its journal's disk
		undo := f.fillDisk(c)
		time.Sleep(2 * peerTimeout)
		f.drain(c, true)
		f.settle(c)
		undo()
		f.drain(c, false)
		f.drain(f.host("d"), true)
		f.settle(f.host("d"))
	})
}

// Bug: a drain reported an empty server although a volume without a table was left on its disk.
func TestDrainWaitsForAVolumeWhoseTableIsGone(t *testing.T) {
	inBubble(t, seedOf(), 1, func(w *world) {
		a := w.machines[0]
		w.bootAll()
		w.awaitHealthy()
		a.crash(100)
		w.change = func(_ *machine, o *server.Options) { o.Volumes = nil }
		w.bootAll()
		if r, err := a.process().srv.Healer().Moves(a.process().ctx, "a"); err != nil || len(r.Moves) != 1 || r.Moves[0].Volume != volumeName {
			w.errorf("the drain waits for %+v, %v; want %s", r.Moves, err, volumeName)
		}
	})
}

// Bug: the witness stopped voting when it failed to open its image, which left the master without a majority.
func TestWitnessThatCannotMakeAnImageStaysAWitness(t *testing.T) {
	inFleetOfTwoSSDs(t, 3, func(f *fleet) {
		b := f.host("b")
		configure := f.change
		f.change = func(m *machine, o *server.Options) {
			if configure(m, o); m == b {
				o.OpenImage = func(image.Options) (*image.Image, error) { return nil, syscall.EFBIG }
			}
		}
		b.crash(100)
		f.restart(b)
		f.settle()
		f.judged.Store(false) // the oracle takes b for fit
		f.host("c").crash(100)
		time.Sleep(fleetHealWithin)
		status := f.lead("v")
		if m, _ := status.Config.Member(b.id); m.Role != roster.Witness || status.Votes < status.Needed {
			f.errorf("b has the role %v, and %d of %d needed votes answer", m.Role, status.Votes, status.Needed)
		}
		f.restart(f.host("c"))
		f.settle()
	})
}
