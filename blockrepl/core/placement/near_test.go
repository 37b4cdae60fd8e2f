package placement

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

func placeClone(t *testing.T, servers []Server, spread bool, seed uint64) []string {
	t.Helper()
	q := Request{NearCopies: []string{"a", "b", "c"}, SizeBytes: 1, Spread: spread}
	members, err := Initial(servers, q, 3, 0, rand.New(rand.NewPCG(seed, 0)))
	if err != nil {
		t.Fatal(err)
	}
	return slices.Sorted(slices.Values(members))
}

func TestCloneLeavesTheServersOfItsSourceOnlyIfTheyAreFuller(t *testing.T) {
	for _, c := range []struct {
		name, servers string
		spread        bool
		want          string
	}{
		{"the first clone", "a volumes=1; b volumes=1; c volumes=1; d; e; f", true, "a b c"},
		{"the second clone", "a volumes=2; b volumes=2; c volumes=2; d; e; f", true, "d e f"},
		{"servers that the operator chose", "a volumes=9; b volumes=9; c volumes=9; d; e; f", false, "a b c"},
		{"a few more among many", "a volumes=90; b volumes=90; c volumes=90; d volumes=80", true, "a b c"},
		{"one full disk", "a used=50; b; c; d", true, "b c d"},
		{"fewer volumes on a full disk", "a volumes=9; b volumes=9; c volumes=9; d used=50", true, "a b c"},
		{"zones stay apart", "a zone=n; b zone=s volumes=5; c zone=w volumes=5; d zone=n; e zone=s", true, "a c e"},
	} {
		for seed := range uint64(20) {
			if got := strings.Join(placeClone(t, parseServers(c.servers), c.spread, seed), " "); got != c.want {
				t.Errorf("%s: got %s, want %s (seed %d)", c.name, got, c.want, seed)
			}
		}
	}
}

func TestFortyClonesSpreadOverSixServers(t *testing.T) {
	servers := parseServers("a volumes=1; b volumes=1; c volumes=1; d; e; f")
	copies := map[string]int{}
	for seed := range uint64(40) {
		for _, id := range placeClone(t, servers, true, seed) {
			Find(servers, id).Volumes++
			copies[id]++
		}
	}
	for id, n := range copies {
		if n > 25 {
			t.Errorf("%s has %d copies, and the mean is 20", id, n)
		}
	}
}
