package group_test

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

func TestGroupSnapshotFollowsAVolumeWhoseNameIsReused(t *testing.T) {
	servertest.InBubble(t, 1, nil, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0)
		c.Must(c.Operator(0).Create(t.Context(), "log", client.CreateRequest{SizeBytes: c.Volume.Size, Servers: []string{"a"}}))
		c.Before("check", func() { c.PassName("log", "a") })
		c.Must(c.Operator(0).GroupSnapshot(t.Context(), client.GroupSnapshotRequest{Name: "x", Volumes: []string{"vol0", "log"}}))
		for name, want := range map[string]int{"vol0": 1, "moved": 1, "log": 0} {
			if list, err := c.Operator(0).Snapshots(t.Context(), name); len(list.Snapshots) != want || err != nil {
				t.Errorf("%s has snapshots %v (%v), want %d", name, list.Snapshots, err, want)
			}
		}
	})
}
