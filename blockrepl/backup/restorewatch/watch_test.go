package restorewatch

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// shortJob answers for a job that restores its only volume between the first and the second poll.
type shortJob struct{ polls int }

func (s *shortJob) RoundTrip(r *http.Request) (*http.Response, error) {
	job := client.RestoreJob{ID: "j", Server: "a", State: client.RestoreJobRunning, Volumes: []client.RestoreJobVolume{{Volume: "db"}}}
	var answer any = &job
	switch r.URL.Path {
	case client.RestoreJobsPath:
	case client.RestoreJobsPath + "/j":
		s.polls++
	default:
		answer = client.JobList{Jobs: []client.Job{{Kind: client.RestoreJobKind, Server: "a", Detail: "job j", DoneBytes: int64(s.polls)}}}
	}
	if s.polls > 1 {
		job.State = client.RestoreJobEnded
		job.Volumes[0].Outcome = client.RestoreRestored
	}
	body, err := json.Marshal(answer)
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(bytes.NewReader(body))}, err
}

func TestProgressIsErasedBeforeEachLineOfTheReport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		w := Watcher{Admin: client.NewWithTransport(client.DefaultAddr, new(shortJob)), Out: &out, Warnings: &out}
		w.Progress = func(work *client.WorkStatus) {
			if work == nil {
				out.WriteString("<erase>")
			} else {
				fmt.Fprintf(&out, "<%d>", work.DoneBytes)
			}
		}
		if _, err := w.Run(t.Context()); err != nil {
			t.Fatal(err)
		}
		for _, want := range []string{"<1><erase>db is ready", "\n<erase><erase>1 restored"} {
			if !strings.Contains(out.String(), want) {
				t.Errorf("want %q in:\n%s", want, &out)
			}
		}
	})
}
