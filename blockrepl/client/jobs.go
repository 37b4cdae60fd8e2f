package client

import (
	"context"
)

// JobList is the answer to GET /v1/jobs, and the output of `blockrepl jobs --json`.
type JobList struct {
	Jobs []Job `json:"jobs"` // sorted by server, kind and volume
	// Unlisted holds the reason for each server whose jobs are missing.
	Unlisted map[string]string `json:"unlisted"`
}

// Add appends the jobs of a server, or notes why they are missing.
func (l *JobList) Add(server string, jobs []Job, err error) {
	if l.Jobs == nil {
		l.Jobs = []Job{}
		l.Unlisted = map[string]string{}
	}
	if err != nil {
		l.Unlisted[server] = err.Error()
	}
	for _, j := range jobs {
		j.Server = server
		l.Jobs = append(l.Jobs, j)
	}
}

// Job is a piece of work that a server is doing, or waiting to do.
type Job struct {
	Server string   `json:"server"`           // the server's id
	Kind   string   `json:"kind"`             // such as resync, move, scrub, clone or restore
	Volume string   `json:"volume,omitempty"` // the volume that the job works on, or ""
	Detail string   `json:"detail,omitempty"` // for people, such as "from b"
	State  JobState `json:"state"`            // whether the job runs or waits
	// Routine marks housekeeping. It is listed only on request, or while it fails or hangs.
	Routine bool `json:"routine,omitempty"`

	DoneBytes      int64   `json:"done_bytes,omitempty"`      // how much of the work is done
	TotalBytes     int64   `json:"total_bytes,omitempty"`     // 0 if the job does not report progress
	RunningSeconds float64 `json:"running_seconds,omitempty"` // for how long the job has been running
	LeftSeconds    float64 `json:"left_seconds,omitempty"`    // 0: not known

	Obstacle       string  `json:"obstacle,omitempty"`         // why the job is stalled, or why its last attempt failed
	Failures       int     `json:"failures,omitempty"`         // consecutive failed attempts
	NextTrySeconds float64 `json:"next_try_seconds,omitempty"` // the time until the next attempt
}

// JobState says whether a job is running.
type JobState string

// The states of a job.
const (
	JobRunning JobState = "running"
	JobQueued  JobState = "queued"  // the job starts when others of its kind have ended
	JobWaiting JobState = "waiting" // the job waits for its next try, or until its obstacle is gone
)

// Jobs returns the jobs of all servers, or only those of c.Server. If all is set, it includes the housekeeping jobs
// that neither fail nor hang.
func (c *Client) Jobs(ctx context.Context, all bool) (JobList, error) {
	path := "/v1/jobs"
	if all {
		path += "?all"
	}
	return get[JobList](ctx, c, path)
}
