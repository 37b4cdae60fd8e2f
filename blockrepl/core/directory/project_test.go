package directory

import (
	"fmt"
	"reflect"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/journal/record"
)

var (
	shop = Project{ID: "00000000000000a1", Name: "shop", Patterns: []string{"shop-*", "cart"}, Quota: client.ProjectQuota{SizeBytes: 10, Volumes: 3}}
	data = Project{ID: "00000000000000b2", Name: "data", Patterns: []string{"d*"}}
)

func withProjects(volumes ...Volume) *Metadata {
	t, _ := new(Metadata).Merge(ProjectList{Version: Ballot{Number: 1}, Projects: []Project{data, shop}}.Entry())
	for _, v := range volumes {
		t, _ = t.Merge(v.Entry())
	}
	return t
}

func sized(id byte, name string, state VolumeState, size int64) Volume {
	return Volume{ID: record.VolumeID{1, id}, Naming: Naming{Name: name, State: state}, Size: size}
}

func TestVolumeBelongsByItsNameAndARemovedOneByItsRecord(t *testing.T) {
	taken := sized(2, "shop-b", Removed, 1)
	taken.Project = data.ID
	metadata := withProjects(sized(1, "shop-a", Living, 1), taken, sized(3, "shop-c", Gone, 1))
	for name, want := range map[string]string{"cart": "shop", "cart.partial": "shop", "carts": "", "drill": "data", client.DrillName(taken.ID.String()): ""} {
		if got, _ := metadata.ProjectOfName(name); got.Name != want {
			t.Errorf("the name %s is in project %q, want %q", name, got.Name, want)
		}
	}
	for id, want := range map[byte]string{1: "shop", 2: "data", 3: "", 4: "shop"} { // only the archive knows volume 4
		if got, _ := metadata.ProjectOfBackup(record.VolumeID{1, id}, shop.ID); got.Name != want {
			t.Errorf("the backup of volume %d is in project %q, want %q", id, got.Name, want)
		}
	}
	dropped := taken
	dropped.Project = "" // as a server of 0.4.0 sends the entry back
	if _, changed := metadata.Merge(dropped.Entry()); len(changed) > 0 {
		t.Errorf("a server of 0.4.0 has changed the entry to %+v", changed[0].Volume)
	}
}

func TestMergeKeepsOneWholeListOfProjectsAndTheHighestPromise(t *testing.T) {
	older := ProjectList{Promised: Ballot{Number: 5}, Version: Ballot{Number: 2, Token: 1}, Projects: []Project{data, shop}}.Entry()
	newer := ProjectList{Promised: Ballot{Number: 2, Token: 2}, Version: Ballot{Number: 2, Token: 2}}.Entry()
	want := ProjectList{Promised: Ballot{Number: 5}, Version: Ballot{Number: 2, Token: 2}}.Entry()
	for _, got := range []Entry{older.Merge(newer), newer.Merge(older)} {
		if !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, want %+v", As[ProjectList](got), As[ProjectList](want))
		}
	}
}

func TestUseCountsEachVolumeOnce(t *testing.T) {
	now := time.Unix(1000, 0)
	with := func(v Volume, change func(*Volume)) Volume {
		change(&v)
		return v
	}
	partial := sized(1, "shop-a.partial", Living, 4)
	final := with(sized(2, "shop-a", Living, 4), func(v *Volume) { v.Replaces = partial.ID })
	reserved := with(sized(3, "shop-b", New, 2), func(v *Volume) { v.Charge.Until = now.Add(time.Second) })
	section := func(v *Volume) { v.SectionName = "shop-b" }
	leaving := with(sized(4, "elsewhere", Living, 3), func(v *Volume) { v.Also = []string{"shop-c"} })
	for name, c := range map[string]struct {
		volumes []Volume
		want    int64
	}{
		"a partial volume and its final one":      {[]Volume{partial, final}, 4},
		"two volumes that are only named so":      {[]Volume{partial, sized(2, "shop-a", Living, 4)}, 8},
		"a partial volume that was resized since": {[]Volume{with(partial, func(v *Volume) { v.Size = 5 }), final}, 9},
		"a reservation":                             {[]Volume{reserved}, 2},
		"a lapsed reservation":                      {[]Volume{with(reserved, func(v *Volume) { v.Charge.Until = now })}, 0},
		"the reservation of a section that is done": {[]Volume{with(reserved, section), with(sized(5, "shop-b", Living, 2), section)}, 2},
		"a granted resize":                          {[]Volume{with(partial, func(v *Volume) { v.Charge.SizeBytes = 7 })}, 7},
		"a removed volume":                          {[]Volume{sized(1, "shop-a", Removed, 4)}, 0},
		"a volume that has left":                    {[]Volume{leaving}, 0},
		"a volume that may come back":               {[]Volume{with(leaving, func(v *Volume) { v.Pending = true })}, 3},
	} {
		if got := Total(withProjects(c.volumes...).Charged(shop, now)).SizeBytes; got != c.want {
			t.Errorf("%s: the use is %d bytes, want %d", name, got, c.want)
		}
	}
}

func TestOnlyGrowthIsRefusedAboveAQuota(t *testing.T) {
	partial := sized(1, "shop-a.partial", Living, 12)
	metadata := withProjects(partial)
	final := sized(2, "shop-a", New, 12)
	final.Replaces = partial.ID
	renamed := partial
	renamed.Naming = Naming{Change: 1, Name: "cart", Also: []string{partial.Name}, State: Living}
	for _, v := range []Volume{final, renamed, sized(3, "db", New, 99)} {
		if err := metadata.CheckEntering(v, time.Time{}); err != nil {
			t.Errorf("%s: %v", v.Name, err)
		}
	}
	want := &QuotaError{Project: "shop", QuotaUse: client.QuotaUse{Quota: client.QuotaSize, Used: 12, Limit: 10}, Wanted: 1}
	if got := metadata.CheckEntering(sized(3, "cart", New, 1), time.Time{}); !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// BenchmarkProjects measures a cluster of 4000 volumes in 20 projects.
func BenchmarkProjects(b *testing.B) {
	var list []Project
	for i := range 20 {
		list = append(list, Project{ID: fmt.Sprintf("%016x", i), Name: fmt.Sprint("team", i), Patterns: []string{fmt.Sprint("team", i, "-*")}, Quota: client.ProjectQuota{Volumes: 1000}})
	}
	entries := []Entry{ProjectList{Projects: list}.Entry()}
	for i := range 4000 {
		entries = append(entries, Volume{ID: record.VolumeID{1, byte(i), byte(i >> 8)}, Naming: Naming{Name: fmt.Sprint("team", i%20, "-", i), State: Living}}.Entry())
	}
	metadata, _ := new(Metadata).Merge(entries...)
	for name, measured := range map[string]func(){
		"project of a volume": func() { metadata.ProjectOfVolume(record.VolumeID{1, 19}) },
		"check of a quota": func() {
			_ = metadata.CheckEntering(Volume{ID: record.VolumeID{2}, Naming: Naming{Name: "team1-new"}}, time.Time{})
		},
		"use of all projects": func() { metadata.ChargedToEach(list, time.Time{}) },
	} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				measured()
			}
		})
	}
}
