// Package restorejob orchestrates restores from an archive, mostly as jobs of the servers.
//
// # Promise
//
// Once a job has started, it needs neither the command that started it nor the server that runs it. It restores the
// backups that were chosen at its start, whatever the archive and the cluster look like when it continues.
//
// # Rules
//
//   - J1. The choice is made once. The server that is asked plans every volume, and only then has a majority store the
//     job's spec and one row for each volume in the directory. A refusal stores nothing.
//   - J2. The directory holds no secret. The spec has the archive's URL, which cannot contain one, and the paths of the
//     files with the key and the credentials.
//   - J3. The spec names the server that runs the job. If a majority has lost that server, another one that can read
//     the archive takes over. No safety rests on this: package populate keeps two restores of one volume apart.
//   - J4. A volume's outcome is stored on a majority. Progress within a volume lies in that volume, so an attempt
//     begins by looking at what is there. It fills NAME.partial, because a client could format a half-filled NAME.
//   - J5. Only a volume that was unreachable at the start is given up, and only on request.
//   - J6. A failure is final only if the cluster was calm: while servers come and go, the job tries again.
//   - J7. The job of an operator sends every request with that operator's identity, so it reads and changes only the
//     operator's projects. Another operator or limited viewer knows of the job only if it has all those projects.
//
// A job and a restore of one volume whose sender waits (Attend) differ in what they may overwrite, and in who repeats a
// failed attempt. Both carry an attempt out with the steps of fill.go.
//
// # Files
//
//	start.go    the start of a job, its report, and its cancellation
//	plan.go     reads the archive and the cluster; choose.go selects the volumes, and is pure
//	settings.go restores the projects, the revocations and the audit trail before a job starts, and later the templates
//	operator.go the rights of a job, and who may know of it
//	rows.go     the spec and the volumes in the directory; pure
//	tend.go     starts, stops and takes over the jobs that the directory lists
//	run.go      runs one job: its volumes side by side, their retries, and the progress
//	try.go      one attempt of a job
//	prepare.go  decides how to restore one volume, given what the cluster has now
//	attended.go decides that for a sender who waits
//	fill.go     the steps of either; operations.go has its calls
//	options.go  the options that a restored volume gets
//	losses.go   what to type first if servers are lost; pure
package restorejob

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/server"
)

const (
	// fillsPerServer and fillsMax bound the volumes that one job fills at once. Each takes about 50 MiB of its server's
	// memory.
	fillsPerServer, fillsMax = 2, 32
	// lookupsMax bounds the requests that only read, and run at once.
	lookupsMax = 8
	// requestWait bounds a request that moves no data.
	requestWait = 30 * time.Second
)

// Service is one server's part in restore jobs. It is safe for concurrent use.
type Service struct {
	host   *operation.Host
	server *server.Server
	reach  Reach
	// runs is the background queue that runs the jobs from dueRuns, and takeovers the queue for those from
	// dueTakeovers.
	runs, takeovers *jobs.Job
	watch           sync.Once

	mu     sync.Mutex         // guards the maps; never held while blocking
	active map[string]*active // the jobs that this server plans or runs, by id
	fresh  map[string]bool    // the jobs that this server has stored, and not yet begun to run
}

// active is the planning or running of one restore job on this server.
type active struct {
	planning bool
	operator *access.Identity // see specBody.Operator
	cancel   context.CancelFunc
	done     chan struct{} // closed when the work has stopped
}

// New returns the Service of a server, which need not be started yet.
func New(h *operation.Host) *Service {
	srv := h.Server
	s := &Service{host: h, server: srv, reach: OnHost(h), active: map[string]*active{}, fresh: map[string]bool{}}
	stopRoute.Serve(srv.Relay, s.stop)
	hasLinkRoute.Serve(srv.Relay, s.hasLinkTo)
	return s
}

// begin registers that this server is planning or running the job with that id. The returned context ends when the job
// is stopped. The caller must call end when its work is over.
func (s *Service) begin(parent context.Context, id string, planning bool) (_ context.Context, end func()) {
	ctx, cancel := context.WithCancel(parent)
	work := &active{planning: planning, operator: operatorOf(parent), cancel: cancel, done: make(chan struct{})}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.active[id] = work
	return ctx, func() {
		cancel()
		close(work.done)
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.active[id] == work {
			delete(s.active, id)
		}
	}
}

func shortID(uuid string) string { return uuid[:min(8, len(uuid))] }

// refusal returns an error that promises that nothing was changed.
func refusal(text, next string) error {
	return &client.CommandError{Code: client.CodeRefused, Cause: client.CauseState, Text: text, Next: next}
}

// unavailable is like refusal, for servers that are down.
func unavailable(text, next string) error {
	return &client.CommandError{Code: client.CodeRefused, Cause: client.CauseUnavailable, Text: text, Next: next}
}

// codeOf returns the code of a server's error, or "".
func codeOf(err error) string {
	if e, ok := errors.AsType[*client.CommandError](err); ok {
		return e.Code
	}
	return ""
}
