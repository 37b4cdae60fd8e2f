package placement

import (
	"math/rand/v2"
	"strings"
	"testing"
)

// Bug: only its data counted when a thin volume moved, so it went to a disk that it was going to fill.
func TestThinVolumeGoesWhereAllOfItFits(t *testing.T) {
	small, cramped := Disk{TotalBytes: 50, FreeBytes: 50}, Disk{TotalBytes: 200, FreeBytes: 99}
	roomy := Disk{TotalBytes: 1000, FreeBytes: 400, SizeBytes: 900} // fuller than the others
	allowed := Disk{TotalBytes: 50, FreeBytes: 50, Overcommit: 2}
	for _, c := range []struct {
		name                string
		disks               []Disk // of b and c, and of one server
		drain, heal, wishes string // where the copy goes; wishes are balancing and following the writer
	}{
		{"too small", []Disk{small}, "", "b", ""},
		{"too small, but allowed", []Disk{allowed}, "b", "b", ""},
		{"too little is free", []Disk{small, cramped}, "c", "c", ""},
		{"one has room", []Disk{cramped, roomy}, "c", "c", "c"},
	} {
		v := Volume{SizeBytes: 100, DataBytes: 1, Copies: []string{"a"}}
		servers := []Server{{ID: "a", Load: Load{Disks: []Disk{{TotalBytes: 100, FreeBytes: 99, SizeBytes: 500}}}}}
		for i := range c.disks {
			c.disks[i].Name = string(rune('b' + i))
			servers = append(servers, Server{ID: c.disks[i].Name, Load: Load{Disks: c.disks[i : i+1]}})
		}
		for heal, want := range map[bool]string{false: c.drain, true: c.heal} {
			step, err := v.Replace(servers, Leaver{ID: "a", Heal: heal}, rand.New(rand.NewPCG(1, 0)))
			disk, _ := ChooseDisk(c.disks, nil, Request{Bytes: 1, SizeBytes: 100, Heal: heal})
			if step.To != want || disk.Name != want || want == "" && !strings.Contains(err.Error(), "smaller than the volume") {
				t.Errorf("%s, heal %v: got server %q, disk %q, %v; want %q", c.name, heal, step.To, disk.Name, err, want)
			}
		}
		var leveled string
		for _, m := range Level(servers, []Volume{v}) {
			leveled += m.To
		}
		if step, _ := v.Toward(servers, servers[len(servers)-1].ID, "a"); leveled != c.wishes || step.To != c.wishes {
			t.Errorf("%s: balance moves it to %q, and its writer to %q; want %q", c.name, leveled, step.To, c.wishes)
		}
	}
}
