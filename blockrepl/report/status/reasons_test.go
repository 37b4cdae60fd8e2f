package status

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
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
		found := diagnose(&st, &here, &status, explain.Speaker{Volume: "db", Self: record.MustServerID(server), Away: true})
		return overview.Report{Server: client.ServerStatus{Server: server}, Volumes: []overview.Word{{Name: "db", Role: role, State: st.State, Away: overview.Elsewhere{Findings: found}}}}
	}
	var master, failed replica.Status
	master.State = health.Degraded
	master.Reasons = []health.Reason{{Why: health.WhyOutOfSync, Servers: []record.ServerID{record.MustServerID("c")}}}
	failed.State = health.FailedHere
	closed := volume.Local{Late: why + "; no other disk", DiskNext: finding.Manual("repair it"), DiskFault: &volume.DiskFault{Disk: "d1", Why: why, Obstacle: "no other disk"}}
	s := client.ClusterStatus{
		Servers:        []client.ServerStatus{{Server: "c", Disks: []client.DiskStatus{{Name: "d1", State: client.DiskFailed, Reason: why}}}},
		ClusterVolumes: overview.Volumes("a", []overview.Report{report("a", "master", volume.Local{}, master), report("c", "failed", closed, failed)}),
	}
	if got := overview.Groups(&s, false)[0].Volumes[0].Reason; got != "the copy on disk c/d1 cannot be used; no other disk" {
		t.Errorf("%q is shortened to %q", s.ClusterVolumes[0].Reason, got)
	}
}

func TestStepsOfABlockedMoveReachAnAdminButNoTeam(t *testing.T) {
	// The text does not name the fact, so it is lost if the steps are read from the text.
	next := finding.Asserting("nobody needs it", finding.Run("volume remove", "foreign"))
	st := client.VolumeStatus{Name: "db", Move: &client.CopyMove{From: "c", State: client.MoveBlocked, Next: next.Text, Advice: next}}
	var here volume.Local
	var status replica.Status
	status.State = health.Degraded
	say := explain.Speaker{Volume: "db", Self: record.MustServerID("a")}
	if got := diagnose(&st, &here, &status, say).Next(); !reflect.DeepEqual(got, next) {
		t.Errorf("got %+v, want %+v", got, next)
	}
	forgetOtherVolumes(&st, &here)
	finding.SetCopy(&st, diagnose(&st, &here, &status, say))
	if text, err := json.Marshal(st); err != nil || strings.Contains(string(text), "foreign") {
		t.Errorf("a team sees %s, %v", text, err)
	}
}
