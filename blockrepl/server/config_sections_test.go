package server_test

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Bug: a reload refused such a table, but a start created its volume.
func TestStartCreatesNoVolumeOfASectionBeyondTheLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMemCluster(t, 1, nil)
		c.Start(0)
		s := c.Servers[0]
		sections := []volume.Options{{Name: "first", Image: "/first"}, {Name: "second", Image: "/second"}}
		for existing, want := range map[int][]string{datadir.VolumesMax - 2: {"first", "second"}, datadir.VolumesMax - 1: {"first"}, datadir.VolumesMax + 1: nil} {
			living := slices.Clone(s.Options().Volumes)
			for len(living) < existing {
				living = append(living, volume.Options{Name: fmt.Sprint("old", len(living))})
			}
			opened, err := s.JoinSections(sections, living)
			var created []string
			for _, o := range opened {
				if o.Name == "first" || o.Name == "second" {
					created = append(created, o.Name)
				}
			}
			if err != nil || !slices.Equal(created, want) || len(opened) != existing+len(want) {
				t.Errorf("with %d volumes: %d are opened, of which %q are new, %v; want %q", existing, len(opened), created, err, want)
			}
		}
	})
}
