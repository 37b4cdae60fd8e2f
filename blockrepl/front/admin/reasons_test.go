package admin

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/report/explain"
	"github.com/blockrepl/blockrepl/blockrepl/report/overview"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestReasonsOfAFailedDiskKeepTheirKindsUpToTheOperator(t *testing.T) {
	const why = "disk d1 has failed"
	report := func(server, role string, here volume.Local, status replica.Status) overview.Report {
		st := client.VolumeStatus{Name: "db"}
		words := diagnose(&st, &here, &status, explain.Speaker{Volume: "db", Self: record.MustServerID(server), Away: true})
		return overview.Report{Server: client.ServerStatus{Server: server}, Volumes: []overview.Word{{Name: "db", Role: role, State: st.State, Away: &words}}}
	}
	var master, failed replica.Status
	master.State = health.Degraded
	master.Reasons = []health.Reason{{Why: health.WhyOutOfSync, Servers: []record.ServerID{record.MustServerID("c")}}}
	failed.State = health.FailedHere
	closed := volume.Local{Late: why + "; no other disk", DiskNext: "repair it", DiskFault: &volume.DiskFault{Disk: "d1", Why: why, Obstacle: "no other disk"}}
	s := client.ClusterStatus{
		Servers:        []client.ServerStatus{{Server: "c", Disks: []client.DiskStatus{{Name: "d1", State: client.DiskFailed, Reason: why}}}},
		ClusterVolumes: overview.Volumes("a", []overview.Report{report("a", "master", volume.Local{}, master), report("c", "failed", closed, failed)}),
	}
	if got := s.Groups(false)[0].Volumes[0].Reason; got != "the copy on disk c/d1 cannot be used; no other disk" {
		t.Errorf("%q is shortened to %q", s.ClusterVolumes[0].Reason, got)
	}
}
