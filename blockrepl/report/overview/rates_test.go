package overview

import (
	"fmt"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestRatesCountOnlyPreviouslySeenServers(t *testing.T) {
	at := func(served ...client.ServedStatus) *client.ClusterStatus {
		return &client.ClusterStatus{ClusterVolumes: []client.ClusterVolume{{Name: "vol0", Served: served}}}
	}
	before := at(client.ServedStatus{Server: "a", Writes: 100, Reads: 10, WrittenBytes: 1 << 20}, client.ServedStatus{Server: "b", Writes: 5000})
	for _, tt := range []struct {
		name        string
		before, now *client.ClusterStatus
		want        map[string]Rate
	}{
		{"the first answer", nil, before, map[string]Rate{}},
		{"two servers", before, at(client.ServedStatus{Server: "a", Writes: 300, Reads: 30, ReadBytes: 2 << 20, WrittenBytes: 3 << 20}, client.ServedStatus{Server: "b", Writes: 5002}),
			map[string]Rate{"vol0": {Writes: 101, Reads: 10, WrittenBytes: 1 << 20, ReadBytes: 1 << 20}}},
		{"a restarted one", before, at(client.ServedStatus{Server: "a", Writes: 300, Reads: 10, WrittenBytes: 1 << 20}, client.ServedStatus{Server: "b", Writes: 7}),
			map[string]Rate{"vol0": {Writes: 100}}},
		{"one that was away", before, at(client.ServedStatus{Server: "c", Writes: 1 << 40}), map[string]Rate{}},
	} {
		if got := RatesSince(tt.now, tt.before, 2*time.Second); fmt.Sprint(got) != fmt.Sprint(tt.want) {
			t.Errorf("%s: got %v, want %v", tt.name, got, tt.want)
		}
	}
}
