package main

import (
	"flag"
	"iter"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/sim/seeds"
)

var (
	guardSeed  = flag.Uint64("guard-seed", 0, "the first seed of TestRandomDrainsTakeNoMajorityOrLastCopy (default: from BLOCKREPL_SEED)")
	guardSeeds = flag.Uint64("guard-seeds", 30, "how many seeds TestRandomDrainsTakeNoMajorityOrLastCopy tries")
)

// randomDrains plays drains, deletions of Nodes and two controllers in a random order, one request at a time.
type randomDrains struct {
	*guardedCluster
	random  *rand.Rand
	servers []string
	rosters []string
	taken   map[string]bool // the nodes whose drain has finished, and that may be switched off; their servers still answer
}

func TestRandomDrainsTakeNoMajorityOrLastCopy(t *testing.T) {
	t.Parallel()
	first := *guardSeed
	if first == 0 {
		first = seeds.Next(t)
	}
	for seed := first; seed < first+*guardSeeds && !t.Failed(); seed++ {
		t.Logf("-guard-seed %d", seed)
		r := newRandomDrains(t, seed)
		r.settle(r.controller(nil))
		r.play()
		r.drainAllAtOnce()
	}
}

func newRandomDrains(t *testing.T, seed uint64) *randomDrains {
	r := &randomDrains{random: rand.New(rand.NewPCG(seed, 0)), taken: map[string]bool{}}
	ids := "abcde"[:3+r.random.IntN(3)]
	r.servers = strings.Split(ids, "")
	for range 1 + r.random.IntN(3) {
		copies := min([]int{1, 2, 3, 3, 3, 3, 5}[r.random.IntN(7)], len(ids))
		roster := ""
		for _, i := range r.random.Perm(len(ids))[:copies] {
			roster += strings.ToUpper(r.servers[i])
		}
		r.rosters = append(r.rosters, roster)
	}
	r.guardedCluster = newGuardedCluster(t, stateOf(ids, "", r.rosters...))
	return r
}

// startController returns a function that lets a new controller send one request, of which it loses a few.
func (r *randomDrains) startController() (step func() (struct{}, bool), stop func()) {
	return iter.Pull(func(yield func(struct{}) bool) {
		running := true
		g := r.controller(func() bool {
			running = running && yield(struct{}{})
			return running && r.random.IntN(50) > 0
		})
		for running {
			_ = g.round(r.t.Context()) // a lost request fails the round
		}
	})
}

func (r *randomDrains) play() {
	one, stopOne := r.startController()
	defer stopOne()
	other, stopOther := r.startController()
	defer stopOther()
	// One controller is slow for a while, so that it acts on old decisions.
	for range 12 {
		slowShare := []int{0, 0, 1, 5}[r.random.IntN(4)]
		for range 100 {
			switch choice := r.random.IntN(20); {
			case choice < slowShare:
				other()
			case choice < 10:
				one()
			default:
				r.act(r.servers[r.random.IntN(len(r.servers))])
			}
		}
		one, other = other, one
	}
}

// act lets kubelet, a drain or an operator take one step on a node.
func (r *randomDrains) act(node string) {
	n := r.nodes[node]
	switch choice := r.random.IntN(12); {
	case choice == 0: // the drain is given up, or the node is back
		r.nodes[node] = new(fakeNode)
		delete(r.taken, node)
	case n == nil:
	case choice == 1 && r.taken[node]:
		delete(r.nodes, node)
		maps.DeleteFunc(r.pods, func(_ string, p *guardPod) bool { return p.Spec.NodeName == node })
	case choice == 1 && !n.draining:
		r.nodes[node] = &fakeNode{karpenter: true, draining: true}
	case choice == 2 && !n.draining:
		r.startDrain(node)
	case choice == 3 && !n.draining:
		n.cordoned = true
	case choice < 8:
		r.startPod(node)
	case choice < 9:
		r.countHealthyPods()
	default:
		r.continueDrain(node)
	}
}

// continueDrain fails the test if a drain finishes that leaves a volume without a majority or without a copy.
func (r *randomDrains) continueDrain(node string) {
	if !r.nodes[node].draining || !r.evict(node) {
		return
	}
	r.nodes[node].draining = false
	r.taken[node] = true
	for _, roster := range r.rosters {
		left := 0
		for id := range strings.SplitSeq(strings.ToLower(roster), "") {
			if !r.taken[id] {
				left++
			}
		}
		if left == 0 || len(roster) >= 3 && left <= len(roster)/2 {
			r.t.Fatalf("the drain of %s finishes, so volume %s loses too many of %v; the ledger is %v", node, roster, r.taken, r.ledger)
		}
	}
}

// drainAllAtOnce checks that the drains of all nodes finish, if each node is uncordoned after its drain, and that each
// budget then allows one disruption. Only a node with a volume's only copy must stay.
func (r *randomDrains) drainAllAtOnce() {
	g := r.controller(nil)
	clear(r.taken)
	for _, node := range r.servers {
		r.nodes[node] = new(fakeNode)
	}
	r.settle(g)
	hasOnlyCopy := func(node string) bool { return slices.Contains(r.rosters, strings.ToUpper(node)) }
	for _, node := range r.servers {
		r.startDrain(node)
	}
	for range len(r.servers) + 1 {
		for _, node := range r.servers {
			r.continueDrain(node)
		}
		r.settle(g)
		for _, node := range r.servers {
			r.continueDrain(node)
		}
		for node := range r.taken {
			r.nodes[node] = new(fakeNode)
		}
		clear(r.taken)
		r.settle(g)
	}
	guarded := 0
	for _, node := range r.servers {
		if r.nodes[node].draining != hasOnlyCopy(node) {
			r.t.Fatalf("with the volumes %v, the drain of %s waits: %t; the ledger is %v", r.rosters, node, r.nodes[node].draining, r.ledger)
		}
		if pods := r.podsOn(node); len(pods) > 0 {
			guarded++
			if b := r.budgets[pods[0].Metadata.Labels[guardLabel]]; b.allowed != 1 && !hasOnlyCopy(node) {
				r.t.Fatalf("the budget of %s allows %d disruptions, want 1", node, b.allowed)
			}
		}
	}
	if len(r.budgets) != guarded {
		r.t.Fatalf("got %d budgets for %d guarded nodes", len(r.budgets), guarded)
	}
}
