package placement

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// resident returns a copy of that many GiB.
func resident(disk string, size, data int64, tags ...string) Resident {
	return Resident{Request: Request{SizeBytes: size << 30, Bytes: data << 30, Tags: tags}, Disk: disk}
}

func TestRelieve(t *testing.T) {
	small, large := resident("one", 20, 10), resident("one", 50, 40)
	clone := large
	clone.SharedBytes = clone.Bytes
	for _, c := range []struct {
		name, disks string
		copies      []Resident
		want        string
	}{
		{"not yet crowded", "one used=74, two", []Resident{small}, ""},
		{"promises alone move nothing", "one used=50 thin=500, two", []Resident{small}, ""},
		{"the copy that evens the disks", "one used=80, two", []Resident{small, large}, "1 to two"},
		{"a smaller one if the other disk has data", "one used=80, two used=50", []Resident{large, small}, "1 to two"},
		{"not a clone, which frees nothing", "one used=80, two", []Resident{clone, small}, "1 to two"},
		{"whatever the other disk has promised", "one used=80 thin=80, two thin=300", []Resident{large}, "0 to two"},
		{"but not beyond its limit", "one used=80, two limit=1 thin=90", []Resident{small}, ""},
		{"not for a small gain", "one used=80, two used=66", []Resident{small}, ""},
		{"from a full disk also to a crowded one", "one used=100, two used=78", []Resident{small}, "0 to two"},
		{"only to a disk that fits", "one ssd used=90, two, three ssd failed, four ssd draining", []Resident{resident("one", 20, 10, "ssd")}, ""},
		{"not to a small disk that it would fill sooner", "one total=1000 used=800, two used=20", []Resident{resident("one", 90, 10)}, ""},
		{"the fullest disk first", "one used=80, two used=90, three", []Resident{large, resident("two", 20, 10)}, "1 to three"},
	} {
		got := ""
		if i, to := Relieve(&Server{Load: Load{Disks: disks(c.disks)}}, c.copies); i >= 0 {
			got = fmt.Sprint(i, " to ", to)
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestNewCopyAvoidsACrowdedDisk(t *testing.T) {
	if d, err := ChooseDisk(disks("one used=80 thin=80, two used=10 thin=200"), nil, Request{SizeBytes: 1 << 30}); d.Name != "two" {
		t.Errorf("got %q, %v", d.Name, err)
	}
}

// Bug: balancing compared only the promises, so it left a full disk beside an empty one.
func TestLevelGoesByRealUse(t *testing.T) {
	for _, c := range []struct {
		name, servers string
		former        int64
		want          string
	}{
		{"to another disk", "a: one used=95 thin=80, two used=10 thin=80", 0, "x a/two"},
		{"to another server", "a: one used=95 thin=80; b: one used=10 thin=80", 0, "x b/"},
		{"former copies do not count", "a: one used=95 thin=80; b: one used=10 thin=80", 40, ""},
		{"promises crowd no disk", "a: one used=70 thin=300, two used=45 thin=45", 0, ""},
	} {
		servers := withDisks(c.servers)
		servers[0].Disks[0].FormerBytes = c.former << 30
		var volumes []Volume
		for name, data := range map[string]int64{"x": 38, "y": 37} {
			volumes = append(volumes, Volume{Name: name, SizeBytes: 40 << 30, DataBytes: data << 30, Copies: []string{"a"}, Disks: map[string]string{"a": "one"}})
		}
		var got []string
		for _, m := range Level(servers, volumes) {
			got = append(got, fmt.Sprintf("%s %s/%s", m.Volume.Name, m.To, m.ToDisk))
		}
		if strings.Join(got, ", ") != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

// The operator's balancing and the server's own moves take turns on disks whose data does not change.
func TestBalancingAndRelievingNeverReturnToAnEarlierState(t *testing.T) {
	rng := seeded(t)
	for range 300 {
		servers := []Server{{ID: "a"}}
		s := &servers[0]
		for i := range 2 + rng.IntN(3) {
			total := (1 + rng.Int64N(4)) << 40
			s.Disks = append(s.Disks, Disk{Name: fmt.Sprint(i), TotalBytes: total, FreeBytes: total})
		}
		var copies []Resident
		for range 20 {
			size := 1 + rng.Int64N(1000)
			d := &s.Disks[rng.IntN(len(s.Disks))]
			if c := resident(d.Name, size, rng.Int64N(size)); c.Bytes < d.FreeBytes {
				*d = *c.onto(d)
				copies = append(copies, c)
			}
		}
		var seen []string
		move := func(c *Resident, to string) {
			from, target := FindDisk(s.Disks, c.Disk), FindDisk(s.Disks, to)
			*from, *target, c.Disk = *from.with(-c.SizeBytes, -c.Bytes), *c.onto(target), to
			state := fmt.Sprint(copies)
			if slices.Contains(seen, state) {
				t.Fatalf("after %d moves the copies lie as before: %+v", len(seen), s.Disks)
			}
			seen = append(seen, state)
		}
		for before := -1; before != len(seen); {
			before = len(seen)
			var volumes []Volume
			for _, c := range copies {
				volumes = append(volumes, Volume{SizeBytes: c.SizeBytes, DataBytes: c.Bytes, Copies: []string{"a"}, Disks: map[string]string{"a": c.Disk}})
			}
			for _, m := range Level(servers, volumes) {
				for i := range volumes {
					if m.Volume == &volumes[i] {
						move(&copies[i], m.ToDisk)
					}
				}
			}
			if i, to := Relieve(s, copies); i >= 0 {
				move(&copies[i], to)
			}
		}
	}
}
