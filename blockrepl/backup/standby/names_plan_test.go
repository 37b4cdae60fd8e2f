package standby

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/backup/backupmeta"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/journal/record"
)

func siteOf(locals []local) *site {
	metadata := new(directory.Metadata)
	for _, l := range locals {
		metadata, _ = metadata.Merge(directory.Volume{ID: l.ID, Naming: directory.Naming{Name: l.Name, State: directory.Living}}.Entry())
	}
	return newSite(metadata, locals)
}

func standbyOf(id, source byte, name string) local {
	from := record.VolumeID{source, 1}
	return local{ID: record.VolumeID{id}, Name: name, Standby: &writers.Standby{Phase: writers.Following, Family: from, Source: writers.Source{Archive: "order", Volume: from}}}
}

// The sources permute their names. Some are removed, and some names belong to the cluster's own volumes.
func TestRenamesReachEveryFreeNameAndThenRest(t *testing.T) {
	policy := &backupmeta.Follow{ID: "order"}
	for seed := range uint64(500) {
		rng := rand.New(rand.NewPCG(seed, 0))
		have, want := rng.Perm(8), rng.Perm(8)
		var locals []local
		var n naming
		own := map[string]bool{}
		for i := range byte(7) {
			l := standbyOf(i+1, i+1, fmt.Sprint("v", have[i]))
			switch rng.IntN(8) {
			case 0:
				l.Standby, own[l.Name] = nil, true
			case 1: // its source was removed
			default:
				n.wishes = append(n.wishes, backupmeta.Wish{Name: fmt.Sprint("v", want[i]), Source: l.Standby.Source.Volume, Standby: l.ID})
			}
			locals = append(locals, l)
		}
		for _, r := range n.planRenames(policy, siteOf(locals)).renames {
			l := &locals[r.volume[0]-1]
			if l.Standby == nil || l.Name != r.from || slices.ContainsFunc(locals, func(o local) bool { return o.Name == r.to }) {
				t.Fatalf("seed %d: %+v is impossible", seed, r)
			}
			l.Name = r.to
		}
		after := n.planRenames(policy, siteOf(locals))
		unmet := n.findings(policy, after, nil).Unmet
		for _, w := range n.wishes {
			listed := slices.ContainsFunc(unmet, func(u backupmeta.Wish) bool { return u.Standby == w.Standby })
			if named := locals[w.Standby[0]-1].Name == w.Name; named == own[w.Name] || listed == named {
				t.Fatalf("seed %d: %+v: has the name: %t, listed: %t", seed, w, named, listed)
			}
		}
		if len(after.renames) > 0 {
			t.Fatalf("seed %d: further renames: %+v", seed, after.renames)
		}
	}
}

// Release 0.4.0 could create two standbys of one source.
func TestSecondStandbyOfASourceIsSpare(t *testing.T) {
	first, second := standbyOf(1, 9, "db"), standbyOf(2, 9, "db-09010000")
	first.Standby.Source.Name = "db"
	n := wishesAsFound(&backupmeta.Follow{ID: "order"}, siteOf([]local{first, second}), nil)
	if len(n.wishes) != 1 || n.wishes[0].Standby != first.ID || !slices.Equal(n.spare, []record.VolumeID{second.ID}) {
		t.Errorf("got %+v", n)
	}
}

func TestNameThatAFollowerHasSeenUndoesNoLaterRename(t *testing.T) {
	for has, want := range map[string]string{"live": "tmp", "test": "test"} {
		l := standbyOf(1, 9, has)
		l.Standby.Source.Name, l.Standby.Source.Renamed = "live", "tmp"
		if n := wishesAsFound(&backupmeta.Follow{ID: "order"}, siteOf([]local{l}), nil); n.wishes[0].Name != want {
			t.Errorf("the standby %s: got %+v, want the name %s", has, n.wishes, want)
		}
	}
}

func TestFindingsFitThePolicyAndNeverUndoIt(t *testing.T) {
	policy := backupmeta.Follow{ID: "order", Version: 1, URL: "file:///a"}
	var found backupmeta.Findings
	for i := range 1000 {
		found.Unmet = append(found.Unmet, backupmeta.Wish{Name: fmt.Sprint("v", i), Why: strings.Repeat("<", 1000)})
		found.Spare = append(found.Spare, record.VolumeID{})
	}
	full, changed := policy.WithFindings(found)
	if err := full.Entry().Check(); err != nil || !changed || len(full.Findings.Unmet)+full.Findings.Omitted != 1000 {
		t.Errorf("%v; changed: %t; %d wishes, %d omitted", err, changed, len(full.Findings.Unmet), full.Findings.Omitted)
	}
	if _, changed := full.WithFindings(found); changed {
		t.Error("the same findings are a change")
	}
	cleared, _ := full.WithFindings(backupmeta.Findings{})
	if got := directory.As[backupmeta.Follow](full.Entry().Merge(cleared.Entry())); len(got.Findings.Unmet) > 0 || cleared.Entry().Overtakes(policy.Entry()) {
		t.Error("newer findings lose, or count as another command")
	}
	policy.Version, policy.Stopped = 2, true
	if !directory.As[backupmeta.Follow](full.Entry().Merge(policy.Entry())).Stopped {
		t.Error("findings have undone the operator's change")
	}
}
