package volumeops

import (
	"fmt"
	"slices"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/base/fair"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/journal/record"
)

const (
	// runningJobsMax bounds the jobs that one server runs at once. Further ones are refused.
	runningJobsMax = 64
	// endedJobsMax bounds the results that one server keeps. It forgets the oldest of the team that has the most.
	endedJobsMax = 1024
)

// jobState is what a server knows about one of its jobs. It is zero for an unknown job.
type jobState struct {
	Job     client.VolumeJob   `json:"job"`
	Failure *operation.Failure `json:"failure,omitempty"`
	// Whoever may see this volume may see the job.
	Volume   string          `json:"volume"`
	VolumeID record.VolumeID `json:"volume_id,omitzero"`

	team string // of the sender
}

func (j *jobState) answer() (client.VolumeJob, error) {
	if j.Failure != nil {
		return client.VolumeJob{}, j.Failure
	}
	return j.Job, nil
}

// jobTable holds a server's jobs in memory. It is safe for concurrent use.
type jobTable struct {
	mu    sync.Mutex
	byID  map[string]jobState
	ended []string // oldest first

	running, results fair.Tally
}

func (t *jobTable) add(j jobState) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.byID)-len(t.ended) >= runningJobsMax {
		return operation.Unavailable(fmt.Errorf("this server runs %d clones and rollbacks already; try again later", runningJobsMax))
	}
	if err := t.running.Check(fair.Limit{Max: runningJobsMax, What: "clones and rollbacks that this server runs"}, j.team); err != nil {
		return operation.Unavailable(fmt.Errorf("%w; try again later", err))
	}
	t.running.Add(j.team, 1)
	if t.byID == nil {
		t.byID = map[string]jobState{}
	}
	t.byID[j.Job.ID] = j
	return nil
}

func (t *jobTable) get(id string) jobState {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.byID[id]
}

func (t *jobTable) setWork(id string, work client.WorkStatus) {
	t.mu.Lock()
	defer t.mu.Unlock()
	j := t.byID[id]
	j.Job.Work = &work
	t.byID[id] = j
}

// end stores the result of a running job.
func (t *jobTable) end(id string, result client.VolumeJob, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	j := t.byID[id]
	j.Job = result
	j.Job.ID = id
	j.Job.Done = err == nil
	if err != nil {
		j.Failure = operation.FailureOf(err)
	}
	t.byID[id] = j
	t.ended = append(t.ended, id)
	t.running.Add(j.team, -1)
	t.results.Add(j.team, 1)
	if len(t.ended) > endedJobsMax {
		team := t.results.Largest()
		i := slices.IndexFunc(t.ended, func(id string) bool { return t.byID[id].team == team })
		t.results.Add(team, -1)
		delete(t.byID, t.ended[i])
		t.ended = slices.Delete(t.ended, i, i+1)
	}
}
