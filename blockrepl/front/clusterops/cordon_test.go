package clusterops_test

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/report/wording"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

func pollAt(c *servertest.Cluster, i int) client.ClusterStatus {
	st, err := c.Operator(i).ClusterStatus(c.T.Context(), "")
	c.Must(nil, err)
	return st
}

func membersOf(c *servertest.Cluster, i int, volume string) (ids string) {
	st := pollAt(c, i)
	for _, m := range st.ClusterVolume(volume).Roster {
		ids += m.Server
	}
	return ids
}

func TestCordonedServerGetsOnlyTheCopiesThatNameIt(t *testing.T) {
	servertest.InBubble(t, 4, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2, 3)
		c.AwaitLinks(0, 1, 2, 3)
		ctx, a := t.Context(), c.Operator(0)
		c.Must(a.Cordon(ctx, client.CordonRequest{Servers: []string{"c"}, DryRun: true}))
		c.Must(a.Cordon(ctx, client.CordonRequest{Servers: []string{"d"}}))
		for i := range 6 {
			name := fmt.Sprint("v", i)
			c.Must(c.Operator(i%4).Create(ctx, name, client.CreateRequest{SizeBytes: 1 << 20, Copies: 2 + i%2}))
			if got := membersOf(c, 0, name); got != "abc" {
				t.Errorf("%s is on %s", name, got)
			}
		}
		c.Must(a.Create(ctx, "far", client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"a", "b"}, Async: []string{"d"}}))
		c.Must(a.Snapshot(ctx, "far", client.SnapshotRequest{Name: "s"}))
		c.Must(a.Clone(ctx, "far", client.CloneRequest{At: "s", To: "near"}, nil))
		if got := membersOf(c, 0, "far") + " " + membersOf(c, 0, "near"); got != "abd ab" {
			t.Errorf("the volume that names d, and its clone, are on %s", got)
		}
		if _, err := a.Clone(ctx, "far", client.CloneRequest{At: "s", To: "four", Copies: 4}, nil); err == nil || !strings.Contains(err.Error(), "uncordon d") {
			t.Errorf("four copies on three open servers: got %v", err)
		}
		plan, err := a.Drain(ctx, client.DrainRequest{Server: "c", DryRun: true})
		if err != nil || len(plan.Moves) == 0 || slices.ContainsFunc(plan.Moves, func(m client.CopyMove) bool { return m.To == "d" }) {
			t.Errorf("the drain of c: got %+v, %v", plan, err)
		}
		c.Must(a.Cordon(ctx, client.CordonRequest{Servers: []string{"c"}}))
		if r, err := a.Create(ctx, "two", client.CreateRequest{SizeBytes: 1 << 20}); err != nil || !strings.Contains(r.Shortfall, "member add two c --witness") {
			t.Errorf("with two open servers: got %+v, %v", r, err)
		}
		c.Must(a.Set(ctx, "v1", client.SetRequest{HealAfterSeconds: new(int64(10))}))
		c.Kill(2)
		time.Sleep(time.Minute)
		if got := membersOf(c, 0, "v1"); got != "abc" {
			t.Errorf("v1 was healed to %s", got)
		}
		c.Must(a.Cordon(ctx, client.CordonRequest{Servers: []string{"d"}, Undo: true}))
		time.Sleep(time.Minute)
		if got := membersOf(c, 0, "v1"); got != "abd" {
			t.Errorf("after the uncordon v1 is on %s", got)
		}
	})
}

func TestMaintenanceMovesMastersAndHoldsHealingAcrossRestarts(t *testing.T) {
	servertest.InBubble(t, 4, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2, 3)
		c.AwaitLinks(0, 1, 2, 3)
		ctx := t.Context()
		master := func(volume string) string { return new(pollAt(c, 0)).ClusterVolume(volume).Master }
		c.Must(c.Operator(0).Create(ctx, "v", client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"c", "a", "b"}, HealAfterSeconds: new(int64(10))}))
		c.Must(c.Operator(0).Create(ctx, "alone", client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"c"}}))
		c.Must(c.Operator(0).Cordon(ctx, client.CordonRequest{All: true, MaintenanceSeconds: 60}))
		time.Sleep(5 * time.Second)
		if got := master("v"); got != "c" {
			t.Errorf("with all servers in maintenance the master is %q", got)
		}
		c.Must(c.Operator(0).Cordon(ctx, client.CordonRequest{Servers: []string{"a", "b", "d"}, Undo: true}))
		time.Sleep(5 * time.Second)
		if moved, kept := master("v"), master("alone"); moved != "a" && moved != "b" || kept != "c" {
			t.Errorf("the masters are %q and %q", moved, kept)
		}
		c.Stop(2, true)
		r, err := c.Operator(1).Cordon(ctx, client.CordonRequest{Servers: []string{"c"}, MaintenanceSeconds: 180})
		c.Must(r, err)
		for _, i := range []int{0, 1, 3} {
			c.Kill(i)
		}
		c.Start(0, 1, 3)
		time.Sleep(170 * time.Second)
		st, end := pollAt(c, 3), r.Servers[0].MaintenanceUntil
		if i := slices.IndexFunc(st.Servers, func(s client.ServerStatus) bool { return s.InMaintenance() }); i < 0 || st.Servers[i].Server != "c" || !st.Servers[i].MaintenanceUntil.Equal(end) {
			t.Errorf("the status lacks the end %v: %+v", end, st.Servers)
		}
		if healed, err := c.Operator(0).Heal(ctx, client.HealRequest{}); err != nil || len(healed.Servers) > 0 || membersOf(c, 0, "v") != "abc" {
			t.Errorf("during the maintenance: heal returned %v, %v, and v is on %s", healed, err, membersOf(c, 0, "v"))
		}
		body, err := c.Operator(3).Get(ctx, "/metrics")
		c.Must(body, err)
		if text, _ := io.ReadAll(body); !strings.Contains(string(text), `blockrepl_server_maintenance_end_timestamp_seconds{cluster="lab",server="c"}`) {
			t.Error("the metrics lack the end")
		}
		time.Sleep(time.Minute)
		if got := membersOf(c, 0, "v"); got != "abd" {
			t.Errorf("after the maintenance v is on %s", got)
		}
		events, _, err := c.Operator(0).ReadEvents(client.EventQuery{}).Next(ctx)
		over := slices.DeleteFunc(events, func(e client.StateChange) bool { return e.Kind != client.EventMaintenanceOver })
		if err != nil || len(over) != 1 || over[0].Args["server"] != "c" {
			t.Errorf("the events of its end: got %+v, %v", over, err)
		}
	})
}

func TestMaintenanceThatRanOutWhileAllWereOffLeavesTimeToReturn(t *testing.T) {
	servertest.InBubble(t, 4, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2, 3)
		c.AwaitLinks(0, 1, 2, 3)
		c.Must(c.Operator(0).Create(t.Context(), "v", client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"a", "b", "c"}, HealAfterSeconds: new(int64(40))}))
		c.Must(c.Operator(0).Cordon(t.Context(), client.CordonRequest{All: true, MaintenanceSeconds: 120}))
		c.Stop(2, true)
		time.Sleep(time.Minute)
		for _, i := range []int{0, 1, 3} {
			c.Kill(i)
		}
		time.Sleep(time.Hour)
		c.Start(0, 1, 3)
		for _, want := range []string{"abc", "abd"} {
			time.Sleep(30 * time.Second)
			if got := membersOf(c, 0, "v"); got != want {
				t.Errorf("v is on %s, want %s", got, want)
			}
		}
	})
}

// A tool that works on all hosts in parallel asks for the maintenance of two servers at the same instant.
func TestConcurrentMaintenancesDoNotStopAVolume(t *testing.T) {
	servertest.InBubble(t, 3, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		ctx := t.Context()
		c.Must(c.Operator(0).Set(ctx, "vol0", client.SetRequest{OnDegraded: "majority"}))
		for round := range 20 {
			var granted [3]bool
			var commands sync.WaitGroup
			for i := 1; i < 3; i++ {
				commands.Go(func() {
					_, err := c.Operator(i).Cordon(ctx, client.CordonRequest{Servers: []string{string(rune('a' + i))}, MaintenanceSeconds: 600})
					if granted[i] = err == nil; err != nil && !client.IsRefusal(err) {
						t.Error(err)
					}
				})
			}
			commands.Wait()
			for i, s := range pollAt(c, 0).Servers {
				if s.InMaintenance() != granted[i] || granted[1] && granted[2] {
					t.Fatalf("round %d: granted %v, and %s is %q", round, granted, s.Server, wording.CordonText(s.Cordon))
				}
			}
			c.Must(c.Operator(0).Cordon(ctx, client.CordonRequest{All: true, Undo: true}))
		}
	})
}

// A script takes the servers down in turn, and lets each maintenance run out by itself.
func TestServerThatIsBackFromItsMaintenanceCountsAgain(t *testing.T) {
	servertest.InBubble(t, 3, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		c.Must(c.Operator(0).Set(t.Context(), "vol0", client.SetRequest{OnDegraded: "majority"}))
		announce := func(server string, dryRun bool) error {
			_, err := c.Operator(0).Cordon(t.Context(), client.CordonRequest{Servers: []string{server}, MaintenanceSeconds: 3600, DryRun: dryRun})
			return err
		}
		for round := range 2 { // the second announcement makes c count as stopped again
			if err := announce("c", false); err != nil {
				t.Fatal(err)
			}
			if err := announce("b", true); !client.IsRefusal(err) {
				t.Errorf("round %d, before c has stopped: got %v, want a refusal", round, err)
			}
			c.Stop(2, true)
			c.Start(2)
			c.AwaitHealthy(0, 1, 2)
			if err := announce("b", true); err != nil {
				t.Errorf("round %d, after c is back: %v", round, err)
			}
		}
	})
}

// Bug: both commands stored the same version, and the cordon won the tie.
func TestCordonThatMissedItsMajorityLosesToALaterUncordon(t *testing.T) {
	servertest.InBubble(t, 3, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		time.Sleep(time.Minute) // for the servers' entries
		id := c.Servers[1].ID()
		isCordoned := func(metadata *directory.Metadata) bool {
			e, _ := metadata.Server(id)
			return e.Cordon.Lasting
		}
		heal := c.CutDirectory(2, isCordoned)
		if _, err := c.Operator(2).Cordon(t.Context(), client.CordonRequest{Servers: []string{"b"}}); err == nil || client.IsRefusal(err) {
			t.Fatalf("got %v, want an unknown outcome", err)
		}
		c.Must(c.Operator(0).Cordon(t.Context(), client.CordonRequest{Servers: []string{"b"}, Undo: true}))
		if !isCordoned(c.Servers[2].Directory().Metadata()) {
			t.Fatal("c lacks the cordon before the partition has ended")
		}
		heal()
		time.Sleep(time.Minute) // for the exchanges that have failed
		for _, s := range c.Servers {
			if isCordoned(s.Directory().Metadata()) {
				t.Errorf("%s has the cordon", s.ID())
			}
		}
	})
}

func TestAllHostsMayTypeTheSameCordonAtOnce(t *testing.T) {
	servertest.InBubble(t, 3, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		time.Sleep(time.Minute) // for the servers' entries
		for round := range 10 {
			var commands sync.WaitGroup
			for i := range c.Servers {
				commands.Go(func() {
					c.Must(c.Operator(i).Cordon(t.Context(), client.CordonRequest{Servers: []string{"c"}, Undo: round%2 == 1}))
				})
			}
			commands.Wait()
		}
	})
}

func TestOneOfTwoServersCordonsOnlyByForce(t *testing.T) {
	servertest.InBubble(t, 2, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1)
		c.AwaitHealthy(0, 1)
		c.Kill(1)
		time.Sleep(time.Minute) // for the link to end
		for _, dryRun := range []bool{true, false} {
			q := client.CordonRequest{Servers: []string{"a"}, DryRun: dryRun}
			if _, err := c.Operator(0).Cordon(t.Context(), q); !client.IsRefusal(err) {
				t.Errorf("dry run %t: got %v, want a refusal", dryRun, err)
			}
			if _, left := c.Servers[0].Directory().Metadata().Get(directory.PromiseKey(directory.ServerKey(c.Servers[0].ID()))); left {
				t.Error("a refusal or a dry run has left a promise")
			}
			q.NoMajority = true
			c.Must(c.Operator(0).Cordon(t.Context(), q))
		}
	})
}

func TestMaintenanceRefusesNoVolumeThatAnOutageAllows(t *testing.T) {
	servertest.InBubble(t, 3, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		ctx, a := t.Context(), c.Operator(0)
		c.Must(a.Cordon(ctx, client.CordonRequest{Servers: []string{"c"}, MaintenanceSeconds: 3600, AcceptOutage: true})) // vol0 waits for every copy
		if r, err := a.Create(ctx, "while-up", client.CreateRequest{SizeBytes: 1 << 20}); err != nil || len(r.Servers) != 3 || r.Servers[0] == "c" {
			t.Fatalf("while c runs: got %+v, %v, want three copies, and another master than c", r, err)
		}
		if r, err := a.Create(ctx, "single", client.CreateRequest{SizeBytes: 1 << 20, Copies: 1}); err != nil || r.Servers[0] == "c" {
			t.Errorf("one copy: got %+v, %v, want it on a or b", r, err)
		}
		c.Stop(2, true)
		time.Sleep(time.Minute)
		c.Must(a.Create(ctx, "while-down", client.CreateRequest{SizeBytes: 1 << 20}))
		c.Must(a.Snapshot(ctx, "while-up", client.SnapshotRequest{Name: "s"}))
		c.Must(a.Clone(ctx, "while-up", client.CloneRequest{At: "s", To: "clone"}, nil))
		c.Start(2)
		time.Sleep(time.Minute)
		for _, name := range []string{"while-up", "while-down", "clone"} {
			if members, v := membersOf(c, 0, name), new(pollAt(c, 0)).ClusterVolume(name); members != "abc" || v.State != client.StateHealthy {
				t.Errorf("%s is %s on %s, want it healthy on all servers", name, v.State, members)
			}
		}
	})
}
