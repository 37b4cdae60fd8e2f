package server

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the operator, and Stop. Does: lists the jobs of this server and of its peers.

// jobsTimeout is how much longer Stop waits for a background job, after it has closed the disks to release the calls
// that hang on them.
const jobsTimeout = 2 * time.Second

// jobsRoute returns a server's background jobs. If the request is true, the list includes the routine jobs too.
var jobsRoute = relay.Route[bool, []client.Job]{Path: "/peer/jobs"}

// Jobs returns the background jobs of this server and, unless here is set, those of its peers. If all is set, it
// includes the housekeeping jobs that neither fail nor hang.
func (s *Server) Jobs(ctx context.Context, all, here bool) (list client.JobList) {
	ids := []record.ServerID{s.opt.ID}
	if !here {
		ids = slices.SortedFunc(slices.Values(append(ids, s.host.Links.Others()...)), record.ServerID.Compare)
	}
	for _, r := range jobsRoute.Within(s.opt.PeerTimeout).All(ctx, s.Relay, ids, all) {
		list.Add(r.From.String(), r.Answer, r.Err)
	}
	return list
}

// awaitClosing waits for the result of closeAll on closed. If a background job has been running for jobsTimeout when
// late fires, it stops waiting and returns an error that names the job.
func (s *Server) awaitClosing(closed <-chan error, late <-chan time.Time) error {
	select {
	case err := <-closed:
		return err
	case <-late:
	}
	for _, j := range s.host.Jobs.List(true) {
		if j.RunningSeconds >= jobsTimeout.Seconds() {
			return fmt.Errorf("the job %q does not end, probably because a disk hangs; the next start recovers as after a crash", strings.TrimSpace(j.Kind+" "+j.Volume))
		}
	}
	return <-closed
}
