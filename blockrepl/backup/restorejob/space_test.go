package restorejob

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestPlanNamesTheVolumesThatFitOnlySingly(t *testing.T) {
	status := &client.ClusterStatus{Capacity: &client.Capacity{DiskSpace: client.DiskSpace{FreeBytes: 5 << 30}}}
	p := &plan{cluster: cluster{request: &client.RestoreJobRequest{}, status: status}}
	for range 3 {
		p.volumes = append(p.volumes, &attempt{isNew: true, options: option.Values{"copies": "2"}, plan: client.FromArchiveReport{DataBytes: 1 << 30}})
	}
	p.noteSpace()
	for i, want := range []int{0, 0, 1} {
		if notes := p.volumes[i].Notes; len(notes) != want {
			t.Errorf("volume %d has the notes %q", i, notes)
		}
	}
}
