package placement

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestLevelMovesBetweenDisks(t *testing.T) {
	for _, c := range []struct {
		name, servers string
		tags          []string
		fixed         string
		want          string
	}{
		{"to the empty disk of its server", "a: one thin=40, two; b: one", nil, "", "a/one a/two"},
		{"or to a much emptier server", "a: one thin=40, two thin=20; b: one, two thin=5", nil, "", "a/one b/one"},
		{"unless it must stay", "a: one thin=40, two thin=20; b: one", nil, "clients are attached", "a/one a/two"},
		{"not for a small gain", "a: one thin=40, two thin=29", nil, "", ""},
		{"nor beyond a limit", "a: one thin=200, two limit=1 thin=95", nil, "", ""},
		{"nor to a disk that is unfit", "a: one thin=40, two draining, three failed", nil, "", ""},
		{"nor to one without the tag", "a: one ssd thin=40, two", []string{"ssd"}, "", ""},
		{"a wrong tag is repaired on its server", "a: one thin=10, two ssd thin=50; b: one ssd", []string{"ssd"}, "", "a/one a/two"},
		{"or else on another", "a: one thin=10, two ssd failed; b: one ssd thin=50", []string{"ssd"}, "", "a/one b/"},
	} {
		v := Volume{SizeBytes: 10 << 30, Tags: c.tags, Copies: []string{"a"}, Disks: map[string]string{"a": "one"}, Fixed: map[string]string{"a": c.fixed}}
		var got []string
		for _, m := range Level(withDisks(c.servers), []Volume{v}) {
			got = append(got, fmt.Sprintf("%s/%s %s/%s", m.From, m.FromDisk, m.To, m.ToDisk))
		}
		if strings.Join(got, ", ") != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestLevelOfRandomDisksEndsWithEveryTagRight(t *testing.T) {
	rng := seeded(t)
	for range 20 {
		servers := fleet(3+rng.IntN(4), 3)
		for i := range servers {
			servers[i].Disks = nil
			for j := range 2 + rng.IntN(3) {
				total := (1 + rng.Int64N(8)) << 40
				servers[i].Disks = append(servers[i].Disks, Disk{Name: fmt.Sprint(j), TotalBytes: total, FreeBytes: total})
			}
			servers[i].Disks[1].Tags = []string{"ssd"}
		}
		volumes := make([]Volume, 30)
		for i := range volumes {
			v := &volumes[i]
			*v = Volume{SizeBytes: (1 + rng.Int64N(100)) << 30, Disks: map[string]string{}, Tags: []string{"ssd"}[:rng.IntN(2)]}
			for _, at := range rng.Perm(len(servers))[:3] {
				v.Copies, v.Disks[servers[at].ID] = append(v.Copies, servers[at].ID), "0"
				servers[at].add("0", 1, v.SizeBytes, 0)
			}
		}
		for runs, plan := 0, Level(servers, volumes); len(plan) > 0; runs, plan = runs+1, Level(servers, volumes) {
			if runs == 50 {
				t.Fatalf("after %d runs there are still %d moves", runs, len(plan))
			}
			for _, m := range plan {
				m.apply(servers)
				m.Volume.Copies[slices.Index(m.Volume.Copies, m.From)], m.Volume.Disks[m.To] = m.To, m.ToDisk
			}
		}
		wantZones(t, servers, volumes, 3)
		for _, v := range volumes {
			for _, id := range v.Copies {
				if len(v.Tags) > 0 && v.Disks[id] != "1" {
					t.Fatalf("a copy that needs the tag lies on %s/%s", id, v.Disks[id])
				}
			}
		}
	}
}
