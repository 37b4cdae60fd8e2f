package commands

import (
	"errors"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

func TestJobsShowProgressObstacleAndMissingServers(t *testing.T) {
	var list client.JobList
	list.Add("a", []client.Job{
		{Kind: "resync", Detail: "from b", Volume: "vol0", State: client.JobRunning, DoneBytes: 3 << 28, TotalBytes: 2 << 30, LeftSeconds: 61.2},
		{Kind: "save directory", State: client.JobWaiting, Obstacle: "write: no space\nclose: no space", NextTrySeconds: 1.5},
	}, nil)
	list.Add("c", nil, errors.New("no link"))
	var got strings.Builder
	printJobs(&got, list)
	const want = `SERVER  KIND            VOLUME  STATE    PROGRESS       LEFT  NEXT TRY  OBSTACLE
a       resync from b   vol0    running  37 % of 2 GiB  1m2s  -         -
a       save directory  -       waiting  -              -     2s        write: no space; close: no space
the jobs of server c are missing: no link
`
	if got.String() != want {
		t.Errorf("got\n%s\nwant\n%s", &got, want)
	}
}
