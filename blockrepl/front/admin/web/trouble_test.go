package web

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/report/overview"
)

func TestVolumesOnAFailedDiskAreFoldedIntoItsServer(t *testing.T) {
	group := func(name string, state client.VolumeState) overview.VolumeGroup {
		return overview.VolumeGroup{Volumes: []*client.ClusterVolume{{Name: name, State: state}}, Reason: "the copy cannot be used", Cause: "c"}
	}
	list, _ := troubles([]client.ServerStatus{{Server: "c", Answers: true, Reason: "disk d1 has failed"}},
		[]overview.VolumeGroup{group("sole", client.StateFailed), group("v0", client.StateDegraded), group("v1", client.StateDegraded)})
	if len(list) != 2 || list[0].Degraded != 2 || list[1].Names[0] != "sole" {
		t.Errorf("got %d entries, the first %+v; want the server with two volumes, and the failed one", len(list), list[0])
	}
}
