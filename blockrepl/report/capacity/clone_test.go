package capacity

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestCloneStaysWhileTheServersOfItsSourceAreNoFuller(t *testing.T) {
	server := func(id string, volumes int, tags ...string) client.ServerStatus {
		disk := client.DiskStatus{State: client.DiskOK, LargestBytes: 100, DiskSpace: client.DiskSpace{SizeBytes: 100, FreeBytes: 100}}
		return client.ServerStatus{Server: id, Answers: true, Volumes: volumes, Tags: tags, Disks: []client.DiskStatus{disk}}
	}
	for _, test := range []struct {
		volumes int
		tags    []string
		want    bool
	}{{1, nil, true}, {2, nil, false}, {2, []string{"ssd"}, true}} {
		servers := []client.ServerStatus{server("a", test.volumes, "ssd"), server("b", 1, "ssd"), server("c", 0)}
		if got := CloneStays(servers, []string{"a", "b"}, Wish{Tags: test.tags}, 1); got != test.want {
			t.Errorf("%+v: got %v", test, got)
		}
	}
}
