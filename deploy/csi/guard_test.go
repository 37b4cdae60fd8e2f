package main

import (
	"encoding/json"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/deploy/csi/kubeapi"
)

// stateOf returns a cluster of servers whose ids are single letters, with one volume for each of rosters. In a roster,
// a capital is a copy in sync, w a witness, and any other letter a copy that is behind. A volume with an empty roster is
// unreachable.
func stateOf(servers, down string, rosters ...string) *clusterState {
	s := new(clusterState)
	for id := range strings.SplitSeq(servers, "") {
		s.Servers = append(s.Servers, client.ServerStatus{Server: id, Answers: !strings.Contains(down, id)})
	}
	for _, roster := range rosters {
		v := client.ClusterVolume{Name: roster, State: client.StateUnreachable}
		for id := range strings.SplitSeq(roster, "") {
			m := client.MemberStatus{Server: strings.ToLower(id), Role: client.RoleCopy, Votes: true, InSync: id == strings.ToUpper(id)}
			if id == "w" {
				m.Role = client.RoleWitness
			}
			v.State = client.StateDegraded
			v.Roster = append(v.Roster, m)
		}
		s.ClusterVolumes = append(s.ClusterVolumes, v)
	}
	return s
}

func TestGuardHoldsANodeThatAVolumeNeeds(t *testing.T) {
	// Each of the nodes a, b, c and w has a confirmed guard, unless the case says otherwise. A drained node is cordoned,
	// and has lost one pod. want names the nodes that have a guard afterwards, with a capital for a new guard.
	for _, c := range []struct{ name, members, down, cordoned, drained, removing, half, released, starting, pending, deleted, want string }{
		{name: "nodes with a part are guarded", members: "ABC", released: "abcw", want: "ABC"},
		{name: "a healthy volume lets one go", members: "ABC", drained: "b", want: "ac"},
		{name: "a cordon is no drain", members: "ABC", cordoned: "abc", want: "abc"},
		{name: "all are cordoned, and the last is drained first", members: "ABC", cordoned: "ab", drained: "c", want: "ab"},
		{name: "an autoscaler evicts no pod", members: "ABC", removing: "bc", want: "ac"},
		{name: "two go one after the other", members: "ABC", drained: "bc", want: "ac"},
		{name: "one that is released stays first", members: "ABC", drained: "ac", released: "c", want: "ab"},
		{name: "a late guard may follow a finished drain", members: "ABC", drained: "a", cordoned: "c", starting: "c", want: "ab"},
		{name: "a released node is needed again", members: "ABC", down: "a", drained: "c", released: "c", want: "Cab"},
		{name: "an uncordon confirms a late guard", members: "ABC", drained: "a", starting: "c", want: "bc"},
		{name: "an uncordoned node has no guard yet", members: "ABC", drained: "a", released: "c", want: "Cab"},
		{name: "an evicted pod is not replaced alone", members: "ABC", half: "c", want: "Cab"},
		{name: "a drain may still wait on an uncordoned node", members: "ABC", down: "a", half: "c", want: "abc"},
		{name: "guards are replaced one after the other", members: "ABC", half: "bc", want: "Bac"},
		{name: "a guard was only partly created", members: "A", half: "a", starting: "a", want: "A"},
		{name: "the last copy in sync", members: "Abc", drained: "a", want: "abc"},
		{name: "a copy that is behind", members: "ABc", drained: "c", want: "ab"},
		{name: "the only copy", members: "A", drained: "a", want: "a"},
		{name: "the majority", members: "ABC", down: "a", drained: "b", want: "abc"},
		{name: "a witness in the majority", members: "ABw", down: "a", drained: "w", want: "abw"},
		{name: "two copies and a witness", members: "ABw", drained: "a", want: "bw"},
		{name: "two copies alone", members: "AB", drained: "ab", want: "b"},
		{name: "a pending guard may be evicted", members: "ABC", drained: "ac", pending: "c", want: "ab"},
		{name: "a drained node is deleted", members: "ABC", drained: "a", released: "c", deleted: "c", want: "ab"},
		{name: "a node is deleted without a drain", members: "ABC", drained: "a", deleted: "c", want: "ab"},
		{name: "a dead node", members: "ABC", down: "a", drained: "a", want: "bc"},
		{name: "a dead node and an unreachable volume", down: "a", drained: "ab", want: "a"},
	} {
		var hosts []host
		ledger := map[string]string{}
		found := map[string]guard{}
		for id := range strings.SplitSeq("wcba", "") {
			in := func(list string) bool { return strings.Contains(list, id) }
			g := guard{node: id, budget: true, alive: podsPerGuard}
			if in(c.drained + c.half) {
				g.alive--
			}
			if !in(c.pending) {
				g.running = g.alive
				g.ready = g.alive
			}
			found[id] = g
			switch {
			case in(c.released):
				ledger[id] = guardReleased
			case in(c.starting):
				ledger[id] = guardStarting + " " + id
			default:
				ledger[id] = guardConfirmed + " " + id
			}
			if !in(c.deleted) {
				hosts = append(hosts, host{node: id, server: id, cordoned: in(c.cordoned + c.drained), removing: in(c.removing)})
			}
		}
		plan := planGuards(stateOf("abcw", c.down, c.members), hosts, found, ledger, "salt")
		for _, h := range plan.create {
			delete(plan.named, h.name)
			plan.named[strings.ToUpper(h.node)] = true
		}
		if got := strings.Join(slices.Sorted(maps.Keys(plan.named)), ""); got != c.want {
			t.Errorf("%s: got guards on %s, want %s", c.name, got, c.want)
		}
	}
}

func TestLedgerForgetsOnlyRetiredServers(t *testing.T) {
	s := new(clusterState)
	s.Servers = []client.ServerStatus{{Server: "new"}, {Server: "deleted"}, {Server: "door", Door: true}}
	hosts := []host{{server: "new"}, {server: "door"}}
	got := planGuards(s, hosts, nil, map[string]string{"deleted": guardConfirmed + " x", "retired": guardReleased}, "salt").ledger
	if want := (object{"new": guardReleased, "deleted": guardReleased, "retired": nil}); !maps.Equal(got, want) {
		t.Errorf("got the changes %v, want %v", got, want)
	}
}

// Controllers of later releases must read this ledger, so the file is never regenerated.
func TestFormatOfTheLedgerIsStable(t *testing.T) {
	var stored struct {
		Metadata kubeapi.Metadata
		Data     map[string]string
	}
	check(t, json.Unmarshal(must(os.ReadFile("testdata/drain-guards-1.json"))(t), &stored))
	const onA, onB = guardPrefix + "0a1b2c3d4e5f6071", guardPrefix + "8293a4b5c6d7e8f9"
	s := stateOf("abc", "", "A", "B")
	hosts := []host{{node: "a", server: "a"}, {node: "b", server: "b", cordoned: true}, {node: "c", server: "c"}}
	found := map[string]guard{onA: {"a", true, 2, 2, 2}, onB: {"b", true, 2, 2, 2}}

	written := map[string]string{"a": guardStarting + " " + onA, "b": guardStarting + " " + onB}
	for server, entry := range planGuards(s, hosts, found, written, "salt").ledger {
		written[server] = entry.(string)
	}
	if !maps.Equal(written, stored.Data) || stored.Metadata.Name != ledgerName {
		t.Errorf("the ledger is written to %s as %v", ledgerName, written)
	}

	hosts[0].cordoned = true // so that only the ledger says that the guard of a is confirmed
	if plan := planGuards(s, hosts, found, stored.Data, "salt"); len(plan.ledger) > 0 || !slices.Equal(plan.unprotected, []string{"b"}) {
		t.Errorf("the stored ledger gives the plan %+v, want no changes, and only b unprotected", plan)
	}
}

func TestAutoscalersHeedTheGuard(t *testing.T) {
	pod := new(guards).pod(new(guardedHost), 1, "")
	annotations := pod["metadata"].(object)["annotations"].(object)
	if annotations["karpenter.sh/do-not-disrupt"] != "true" || annotations["cluster-autoscaler.kubernetes.io/safe-to-evict"] != "false" {
		t.Errorf("an autoscaler may choose a node whose pod has the annotations %v", annotations)
	}
	for _, toleration := range pod["spec"].(object)["tolerations"].([]object) {
		if toleration["effect"] != "NoExecute" {
			t.Errorf("Karpenter's drain ignores a pod with the toleration %v", toleration)
		}
	}
}

func TestNodeIsToldWhyItsDrainWaitsOrWouldNotWait(t *testing.T) {
	k := newGuardedCluster(t, stateOf("abcd", "", "ABC", "D"))
	g := k.controller(nil)
	k.settle(g)
	k.startDrain("a")
	k.startDrain("b")
	for _, p := range k.podsOn("d") {
		p.Status.Phase = "Pending"
		p.Metadata.CreationTimestamp = time.Now().Add(-2 * guardStart)
	}
	for range 2 {
		k.countHealthyPods()
		k.evict("a")
		k.evict("b")
		check(t, g.round(t.Context()))
	}
	want := []string{"b: the drain waits: volume ABC would lose its majority", "d: a drain would not wait, because its guard has not started"}
	if !slices.Equal(k.events, want) {
		t.Errorf("got the events %q, want %q", k.events, want)
	}
}

func TestNodesThatWereCordonedBeforeTheirGuardsAreToldHowToGoOn(t *testing.T) {
	k := newGuardedCluster(t, stateOf("abc", "", "ABC"))
	k.nodes["a"].cordoned = true
	k.nodes["b"].cordoned = true
	g := k.controller(nil)
	k.settle(g)
	k.startDrain("a")
	k.startDrain("b")
	for range 2 {
		if k.evict("a") || k.evict("b") {
			t.Fatal("a drain finishes, although the other may have missed its guard")
		}
		k.settle(g)
	}
	if got := g.warned["a"]; !strings.Contains(got, "stop the drain of one of the nodes a, b and then uncordon") {
		t.Errorf("got the warning %q", got)
	}

	k.nodes["b"] = new(fakeNode)
	k.settle(g)
	if !k.evict("a") {
		t.Errorf("the drain of a still waits after that advice was followed; the ledger is %v", k.ledger)
	}
}

// before returns a controller's pause function, which calls do before the controller's request with that number.
func before(request int, do func()) func() bool {
	return func() bool {
		request--
		if request == 0 {
			do()
		}
		return true
	}
}

// The other controller releases c after this one has read the ledger, the budgets and the pods.
func TestTwoControllersReleaseOneNode(t *testing.T) {
	k := newGuardedCluster(t, stateOf("abc", "", "ABC"))
	other := k.controller(nil)
	k.settle(other)
	g := k.controller(before(4, func() {
		k.nodes["c"].karpenter = true
		check(t, other.round(t.Context()))
		k.nodes["c"].karpenter = false
		k.nodes["a"].karpenter = true
	}))
	check(t, g.round(t.Context()))
	if len(k.podsOn("a")) == 0 {
		t.Errorf("a is released, although c has no running guard; the ledger is %v", k.ledger)
	}
}

// The other controller gives c a guard after this one has read the ledger, in which c is released.
func TestControllerSparesAGuardThatIsNewerThanItsLedger(t *testing.T) {
	k := newGuardedCluster(t, stateOf("abc", "", "ABC"))
	other := k.controller(nil)
	k.nodes["c"].cordoned = true
	k.settle(other)
	g := k.controller(before(2, func() {
		k.nodes["c"].cordoned = false
		k.settle(other)
		k.nodes["c"].cordoned = true
	}))
	check(t, g.round(t.Context()))
	if len(k.podsOn("c")) != podsPerGuard {
		t.Errorf("the guard of c is deleted, although the ledger is %v", k.ledger)
	}
}
