package volumeops

import (
	"strconv"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestJobTableIsBoundedAndKeepsRunningJobs(t *testing.T) {
	var table jobTable
	const all = runningJobsMax + endedJobsMax + 1
	for i := range all + 1 {
		id := strconv.Itoa(i)
		if err := table.add(jobState{Job: client.VolumeJob{ID: id}}); (err != nil) != (i == all) {
			t.Fatalf("job %d: %v", i, err)
		}
		if i >= 1 && i <= endedJobsMax+1 {
			table.end(id, client.VolumeJob{}, nil)
		}
	}
	for id, want := range map[string]client.VolumeJob{"0": {ID: "0"}, "1": {}, "2": {ID: "2", Done: true}} {
		if got := table.get(id).Job; got != want {
			t.Errorf("job %s: got %+v, want %+v", id, got, want)
		}
	}
}

func TestOneTeamLeavesJobsAndResultsToAnother(t *testing.T) {
	var table jobTable
	add := func(team, id string) error { return table.add(jobState{Job: client.VolumeJob{ID: id}, team: team}) }
	_ = add("shop", "first")
	table.end("first", client.VolumeJob{}, nil)
	for i := 0; add("ci", strconv.Itoa(i)) == nil; i++ {
		if i <= endedJobsMax {
			table.end(strconv.Itoa(i), client.VolumeJob{}, nil)
		}
	}
	if err := add("shop", "second"); err != nil || !table.get("first").Job.Done {
		t.Errorf("shop's new job gives %v, and its old one is %+v", err, table.get("first"))
	}
}
