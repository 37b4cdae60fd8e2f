package placement

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/sim/seeds"
)

func oneDisk(total, free int64) Load {
	return Load{Disks: []Disk{{Name: DefaultDisk, TotalBytes: total, FreeBytes: free}}}
}

// parseServers reads servers such as "a zone=n ssd used=50; b busy". Every disk has 100 bytes.
func parseServers(text string) (servers []Server) {
	for line := range strings.SplitSeq(text, ";") {
		words := strings.Fields(line)
		s := Server{ID: words[0], Place: map[string]string{}, Load: oneDisk(100, 100)}
		for _, word := range words[1:] {
			key, value, _ := strings.Cut(word, "=")
			switch n, _ := strconv.Atoi(value); key {
			case "used":
				s.Disks[0].FreeBytes -= int64(n)
			case "thin":
				s.Disks[0].SizeBytes = int64(n)
			case "volumes":
				s.Volumes = n
			case "masters":
				s.Masters = n
			case "busy":
				s.Busy = true
			case "avoid":
				s.Avoid = true
			case "kept":
				s.Kept = "v~1"
			case "draining":
				s.Unfit = key
			case "ssd", "fast":
				s.Tags = append(s.Tags, key)
			default:
				s.Place[key] = value
			}
		}
		servers = append(servers, s)
	}
	return servers
}

func TestChoose(t *testing.T) {
	a := []string{"a"}
	for _, c := range []struct {
		name, servers string
		q             Request
		want          string // every possible outcome
	}{
		{"no member twice", "a; b", Request{Members: a, Leaving: "a"}, "b"},
		{"all tags", "a ssd; b ssd fast; c", Request{Tags: []string{"ssd", "fast"}}, "b"},
		{"free space", "a used=91; b used=90", Request{Bytes: 10}, "b"},
		{"a witness needs no tags or space", "a used=100; b ssd", Request{Tags: []string{"ssd"}, Bytes: 10, Witness: true}, "a b"},
		{"zone before rack and space", "a zone=n rack=1; b zone=n rack=2; c zone=s rack=1 used=80", Request{Members: a}, "c"},
		{"rack before space", "a rack=1; b rack=1; c rack=2 used=80", Request{Members: a}, "c"},
		{"the leaving member frees its zone", "a zone=n; b zone=s; c zone=n; d zone=s", Request{Members: []string{"a", "b"}, Leaving: "a"}, "c"},
		{"a zone is shared if it must be", "a zone=n; b zone=n", Request{Members: a}, "b"},
		{"apart by any label", "a room=1; b room=1 zone=s; c room=2", Request{Members: a, Apart: "room"}, "c"},
		{"no draw among much fuller disks", "a used=10; b used=16; c used=60", Request{}, "a b"},
		{"thin volumes count", "a thin=50; b used=10", Request{}, "b"},
		{"the three with the fewest volumes", "a volumes=4; b volumes=3 used=1; c volumes=2; d volumes=1", Request{}, "b c d"},
		{"then the fewest masters", "a; b masters=1; c; d", Request{}, "a c d"},
		{"ties do not go by name", "a; b; c; d; e", Request{}, "a b c d e"},
		{"a busy server is skipped", "a busy; b used=50", Request{}, "b"},
		{"but not at the cost of a zone", "a zone=n; b zone=n; c zone=s busy", Request{Members: a}, ErrBusy.Error()},
		{"alone", "a", Request{Members: a}, "the cluster has no other server"},
		{"reasons", "a zone=n; b zone=n; c draining; d; e; f; g", Request{Members: a, Apart: Zone},
			"no other server fits: same zone as another member (b), draining (c), no zone configured (d, e, f and 1 more)"},
	} {
		outcomes, rng := map[string]bool{}, rand.New(rand.NewPCG(1, 1))
		for range 100 {
			id, err := Choose(parseServers(c.servers), c.q, rng)
			if err != nil {
				id = err.Error()
			}
			outcomes[id] = true
		}
		if got := strings.Join(slices.Sorted(maps.Keys(outcomes)), " "); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func seeded(t *testing.T) *rand.Rand {
	seed := seeds.Next(t)
	t.Logf("seed %d", seed)
	return rand.New(rand.NewPCG(seed, 0))
}

func fleet(n, zones int) (servers []Server) {
	for i := range n {
		servers = append(servers, Server{ID: fmt.Sprint("s", i), Place: map[string]string{Zone: fmt.Sprint(i % zones)}, Load: oneDisk(1<<40, 1<<40)})
	}
	return servers
}

// populate places n thin volumes of three copies.
func populate(t *testing.T, servers []Server, n int, rng *rand.Rand) (volumes []Volume) {
	for range n {
		ids, err := Initial(servers, Request{}, 3, 0, rng)
		if err != nil {
			t.Fatal(err)
		}
		Find(servers, ids[0]).Masters++
		for _, id := range ids {
			Find(servers, id).add("", 1, 1<<30, 0)
		}
		volumes = append(volumes, Volume{SizeBytes: 1 << 30, Copies: ids})
	}
	return volumes
}

func wantZones(t *testing.T, servers []Server, volumes []Volume, want int) {
	t.Helper()
	for _, v := range volumes {
		zones := map[string]bool{}
		for _, id := range v.Copies {
			zones[Find(servers, id).Place[Zone]] = true
		}
		if len(zones) != want || len(slices.Compact(slices.Sorted(slices.Values(v.Copies)))) != 3 {
			t.Fatalf("%d servers: %v are in %d zones, want %d", len(servers), v.Copies, len(zones), want)
		}
	}
}

func TestRandomFleetsUseEveryZone(t *testing.T) {
	rng := seeded(t)
	for _, n := range append(rng.Perm(254)[:20], 0, 253) {
		zones := 1 + rng.IntN(6)
		servers := fleet(3+n, zones)
		for i := range servers {
			servers[i].Disks[0].FreeBytes, servers[i].Place[Rack] = rng.Int64N(1<<40), fmt.Sprint(rng.IntN(4))
		}
		wantZones(t, servers, populate(t, servers, 50, rng), min(3, zones))
	}
}

func TestThinVolumesSpread(t *testing.T) {
	servers := fleet(60, 3)
	populate(t, servers, 200, seeded(t))
	for _, s := range servers {
		if s.Volumes > 12 {
			t.Errorf("%s has %d volumes, and the mean is 10", s.ID, s.Volumes)
		}
	}
}

// A cluster in two zones gets more servers, and a third zone.
func TestLevelConverges(t *testing.T) {
	servers := fleet(12, 3)
	for i := range servers {
		if i >= 6 || i%3 == 2 {
			servers[i].Unfit = "not there yet"
		}
	}
	volumes := populate(t, servers, 40, seeded(t))
	for i := range servers {
		servers[i].Unfit = ""
	}
	for runs, plan := 0, Level(servers, volumes); len(plan) > 0; runs, plan = runs+1, Level(servers, volumes) {
		if runs == 6 {
			t.Fatalf("after %d runs there are still %d moves", runs, len(plan))
		}
		for _, m := range plan {
			m.apply(servers)
			m.Volume.Copies[slices.Index(m.Volume.Copies, m.From)] = m.To
		}
	}
	wantZones(t, servers, volumes, 3)
	for _, s := range servers {
		if s.Volumes != 10 {
			t.Errorf("%s has %d volumes, want 10", s.ID, s.Volumes)
		}
	}
}

func TestPlansRespectSpaceTagsAndFixedMembers(t *testing.T) {
	volumes := slices.Repeat([]Volume{{SizeBytes: 60, DataBytes: 60, Copies: []string{"a"}, Tags: []string{"ssd"}}}, 3)
	volumes[0].Fixed = map[string]string{"a": "pinned"}
	servers := parseServers("a; b ssd; c")
	plan := Drain(servers, volumes, "a", seeded(t))
	if got, want := fmt.Sprintln(plan[0].Err, plan[1].To, plan[2].Err), "pinned b no other server fits: too little space (b), no tag ssd (c)\n"; got != want {
		t.Errorf("drain: got %q, want %q", got, want)
	}
	if plan := Level(servers, volumes); len(plan) != 1 || plan[0].Volume != &volumes[1] || plan[0].To != "b" {
		t.Errorf("level: %+v", plan)
	}
}

func TestParsePlace(t *testing.T) {
	if got, err := ParsePlace("zone=north, rack=r7"); err != nil || !maps.Equal(got, map[string]string{Zone: "north", Rack: "r7"}) {
		t.Errorf("got %v, %v", got, err)
	}
	for _, text := range []string{"north", "zone=", "=n", "zone=a,zone=b", "zone=a/b", "zone=" + strings.Repeat("x", 33)} {
		if _, err := ParsePlace(text); err == nil {
			t.Errorf("%q is accepted", text)
		}
	}
}

func TestServerThatIsAwayIsTheLastChoiceForANewVolume(t *testing.T) {
	servers := []Server{{ID: "a", Unfit: "no link", Away: true}, {ID: "b", Load: Load{Masters: 2}}, {ID: "c", Load: Load{Masters: 1}}, {ID: "d", Load: Load{Masters: 3}}}
	for n, want := range map[int][]string{4: {"c", "b", "d"}, 3: {"c", "b", "a"}, 2: nil} {
		got, err := Initial(servers[:n], Request{}, 3, 0, rand.New(rand.NewPCG(1, 1)))
		if (err != nil) != (want == nil) || err == nil && !slices.Equal(got, want) {
			t.Errorf("of %d servers: %v, %v; want %v", n, got, err, want)
		}
	}
}
