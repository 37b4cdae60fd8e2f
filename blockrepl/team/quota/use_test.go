package quota

import (
	"fmt"
	"reflect"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/journal/record"
)

var (
	shop = directory.Project{ID: "00000000000000a1", Name: "shop", Patterns: []string{"shop-*", "cart"}, Quota: client.ProjectQuota{SizeBytes: 10, Volumes: 3}}
	data = directory.Project{ID: "00000000000000b2", Name: "data", Patterns: []string{"d*"}}
)

func withProjects(volumes ...directory.Volume) *directory.Metadata {
	t, _ := new(directory.Metadata).Merge(directory.ProjectList{Version: directory.Ballot{Number: 1}, Projects: []directory.Project{data, shop}}.Entry())
	for _, v := range volumes {
		t, _ = t.Merge(v.Entry())
	}
	return t
}

func sized(id byte, name string, state directory.VolumeState, size int64) directory.Volume {
	return directory.Volume{ID: record.VolumeID{1, id}, Naming: directory.Naming{Name: name, State: state}, Size: size}
}

func TestUseCountsEachVolumeOnce(t *testing.T) {
	now := time.Unix(1000, 0)
	with := func(v directory.Volume, change func(*directory.Volume)) directory.Volume {
		change(&v)
		return v
	}
	partial := sized(1, "shop-a.partial", directory.Living, 4)
	final := with(sized(2, "shop-a", directory.Living, 4), func(v *directory.Volume) { v.Replaces = partial.ID })
	reserved := with(sized(3, "shop-b", directory.New, 2), func(v *directory.Volume) { v.Charge.Until = now.Add(time.Second) })
	section := func(v *directory.Volume) { v.SectionName = "shop-b" }
	leaving := with(sized(4, "elsewhere", directory.Living, 3), func(v *directory.Volume) { v.Also = []string{"shop-c"} })
	for name, c := range map[string]struct {
		volumes []directory.Volume
		want    int64
	}{
		"a partial volume and its final one":      {[]directory.Volume{partial, final}, 4},
		"two volumes that are only named so":      {[]directory.Volume{partial, sized(2, "shop-a", directory.Living, 4)}, 8},
		"a partial volume that was resized since": {[]directory.Volume{with(partial, func(v *directory.Volume) { v.Size = 5 }), final}, 9},
		"a reservation":                             {[]directory.Volume{reserved}, 2},
		"a lapsed reservation":                      {[]directory.Volume{with(reserved, func(v *directory.Volume) { v.Charge.Until = now })}, 0},
		"the reservation of a section that is done": {[]directory.Volume{with(reserved, section), with(sized(5, "shop-b", directory.Living, 2), section)}, 2},
		"a granted resize":                          {[]directory.Volume{with(partial, func(v *directory.Volume) { v.Charge.SizeBytes = 7 })}, 7},
		"a removed volume":                          {[]directory.Volume{sized(1, "shop-a", directory.Removed, 4)}, 0},
		"a volume that has left":                    {[]directory.Volume{leaving}, 0},
		"a volume that may come back":               {[]directory.Volume{with(leaving, func(v *directory.Volume) { v.Pending = true })}, 3},
	} {
		if got := Total(Charged(withProjects(c.volumes...), shop, now)).SizeBytes; got != c.want {
			t.Errorf("%s: the use is %d bytes, want %d", name, got, c.want)
		}
	}
}

func TestOnlyGrowthIsRefusedAboveAQuota(t *testing.T) {
	partial := sized(1, "shop-a.partial", directory.Living, 12)
	metadata := withProjects(partial)
	final := sized(2, "shop-a", directory.New, 12)
	final.Replaces = partial.ID
	renamed := partial
	renamed.Naming = directory.Naming{Change: 1, Name: "cart", Also: []string{partial.Name}, State: directory.Living}
	for _, v := range []directory.Volume{final, renamed, sized(3, "db", directory.New, 99)} {
		if err := checkRoom(metadata, v, time.Time{}); err != nil {
			t.Errorf("%s: %v", v.Name, err)
		}
	}
	want := &directory.QuotaError{Project: "shop", QuotaUse: client.QuotaUse{Quota: client.QuotaSize, Used: 12, Limit: 10}, Wanted: 1}
	if got := checkRoom(metadata, sized(3, "cart", directory.New, 1), time.Time{}); !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// BenchmarkProjects measures a cluster of 4000 volumes in 20 projects.
func BenchmarkProjects(b *testing.B) {
	var list []directory.Project
	for i := range 20 {
		list = append(list, directory.Project{ID: fmt.Sprintf("%016x", i), Name: fmt.Sprint("team", i), Patterns: []string{fmt.Sprint("team", i, "-*")}, Quota: client.ProjectQuota{Volumes: 1000}})
	}
	entries := []directory.Entry{directory.ProjectList{Projects: list}.Entry()}
	for i := range 4000 {
		entries = append(entries, directory.Volume{ID: record.VolumeID{1, byte(i), byte(i >> 8)}, Naming: directory.Naming{Name: fmt.Sprint("team", i%20, "-", i), State: directory.Living}}.Entry())
	}
	metadata, _ := new(directory.Metadata).Merge(entries...)
	for name, measured := range map[string]func(){
		"project of a volume": func() { metadata.ProjectOfVolume(record.VolumeID{1, 19}) },
		"check of a quota": func() {
			_ = checkRoom(metadata, directory.Volume{ID: record.VolumeID{2}, Naming: directory.Naming{Name: "team1-new"}}, time.Time{})
		},
		"use of all projects": func() { ChargedToEach(metadata, list, time.Time{}) },
	} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				measured()
			}
		})
	}
}
