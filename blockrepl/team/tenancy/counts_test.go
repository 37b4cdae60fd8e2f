package tenancy

import (
	"slices"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestProjectLeavesVolumesToOthers(t *testing.T) {
	ci := directory.Project{ID: "00000000000000a1", Name: "ci", Patterns: []string{"ci-*"}}
	shop := directory.Project{ID: "00000000000000a2", Name: "shop", Patterns: []string{"shop-*"}}
	job := directory.Volume{ID: record.VolumeID{1}, Naming: directory.Naming{Name: "ci-job", State: directory.Living}}
	metadata, _ := new(directory.Metadata).Merge(directory.ProjectList{Projects: []directory.Project{ci, shop}}.Entry(), job.Entry())
	withQuota := ci
	withQuota.Quota.Volumes = 900
	for _, c := range []struct {
		project            directory.Project
		running, removed   int
		undeletes, refused bool
	}{
		{ci, 499, 1499, false, false},
		{ci, 500, 0, true, true},
		{ci, 0, 1500, true, false},
		{withQuota, 500, 0, false, false},
		{withQuota, 0, 1500, false, true},
		{shop, 500, 1500, false, false},
	} {
		one := []record.VolumeID{job.ID}
		server := counts{running: slices.Repeat(one, c.running), removed: slices.Repeat(one, c.removed), runningMax: 1000}
		if err := server.check(metadata, c.project, c.undeletes); (err != nil) != c.refused {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}
