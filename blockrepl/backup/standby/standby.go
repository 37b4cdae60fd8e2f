// Package standby makes a cluster follow the archive (backup repository) of another cluster, and activates its standbys
// when the other cluster is lost. The archived volume that a standby follows is its source.
//
// # Promise
//
// A standby can be activated at any instant after its first copy, without the first site and without the store. It
// then holds a state that its source had.
//
// # Rules
//
//   - Y1. A standby is an ordinary replicated volume that only the follower, on its master, writes. It follows sizes,
//     options and named snapshots. New volumes appear by themselves. A removal is shown and never followed.
//   - Y2. Its position is in its own log (writers.Standby). Between two consistent states it is in a dirty interval, and
//     a held snapshot keeps the earlier state. An activation during a dirty interval rolls back to that snapshot.
//   - Y3. Its lag is measured against the source's last reported progress, so an idle source and a dead archive look
//     different.
//   - Y4. An activation applies the rest of the archive if the archive answers. The volume is then archived as the
//     successor of its source.
//   - Y5. A volume whose successor is in the archive admits no new writer. That is a warning, not a fence.
//   - Y6. A superseded volume can become a standby of its successor. Its own content stays as a held snapshot.
//   - H5. The standbys' names are a function of their sources' names. While a volume that should have a standby has none,
//     or none under its name, the status and an activation say so.
//
// # Files
//
//	policy.go        the follow command, which stores a policy in the directory
//	poll.go          the cluster's volumes, and the archive's
//	arrange.go       the acting server gives each archived volume a standby under its name; match.go and names.go decide
//	provide.go       the acting server creates a standby
//	settings.go      the acting server takes over the projects, the revocations and the audit trail
//	convert.go       an existing volume becomes a standby, or gets another source
//	follower.go      the job on a standby's master, and its status
//	watch.go         the heartbeats of the source's servers, which say when a round must read the archive
//	session.go       one round of that job: the way through the archive; route.go decides
//	mirror.go        the source's snapshots and options
//	proof.go         the comparison with the archive; mend.go repairs a difference
//	repairs.go       the source's repairs, which no record carries
//	activate_all.go  the activate command
//	activate.go      its part on a standby's master
//	supersede.go     the search for successors
package standby

import (
	"context"
	"fmt"
	"hash/fnv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/backupmeta"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/settingsync"
	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

const (
	// pollEvery is the interval at which a standby checks the archive for new records. Together with the 10 s between
	// the source's uploads, it bounds the lag of a quiet volume.
	pollEvery = 5 * time.Second
	// discoverEvery is the interval of two jobs: the search for new archived volumes, and the search for successors of
	// this cluster's volumes.
	discoverEvery = 10 * time.Second
	// retryMax bounds the pause after failures.
	retryMax = 15 * time.Second
	// answerWait is how long the store or a server may take to answer before it counts as gone.
	answerWait = 5 * time.Second
	// replaysMax bounds the standbys of one server that replay records at a time, and patchesMax those that copy a base
	// (full backup). Each such standby holds up to 64 MiB of memory.
	replaysMax = 4
	patchesMax = 2
	// commandsMax bounds the volumes for which one command works at a time.
	commandsMax = 128
)

// ResizeFunc grows a volume as the operator's command does.
type ResizeFunc func(context.Context, *volume.Volume, client.ResizeRequest) (client.ResizeReport, error)

// Service is one server's part in following archives. It is safe for concurrent use.
type Service struct {
	host             *operation.Host
	server           *server.Server
	resize           ResizeFunc
	replays, patches chan struct{} // semaphores that bound the standbys which replay records, and those which copy a full backup
	followers        sync.Map      // record.VolumeID → *follower
	watches          watches
	discovery        discovery
	successors       successors
	settingsJob      *jobs.Job
	adopted          atomic.Pointer[settingsync.Result] // of the last step of settingsJob
}

// New starts the Service of a server, which need not be started yet.
func New(h *operation.Host, resize ResizeFunc) *Service {
	srv := h.Server
	s := &Service{host: h, server: srv, resize: resize, replays: make(chan struct{}, replaysMax), patches: make(chan struct{}, patchesMax)}
	s.discovery.lock = make(chan struct{}, 1)
	r := srv.Relay
	runner := srv.Host().Jobs
	retry := backoff.Between(pollEvery, retryMax)
	localsRoute.Serve(r, s.locals)
	probeRoute.Serve(r, s.probe)
	policyRoute.Serve(r, s.setPolicy)
	arrangeRoute.Serve(r, s.arrange)
	lastSettingsRoute.Serve(r, s.adoptLastSettings)
	serve(s, convertRoute, s.convert)
	serve(s, activateRoute, s.activateOne)
	runner.Queue(jobs.Kind{Name: "find standbys", Routine: true, Every: pollEvery / 2},
		jobs.Kind{Name: "standby", Routine: true, Every: pollEvery, Retry: retry}, s.dueFollowers)
	s.discovery.job = runner.Add(jobs.Kind{Name: "follow archives", Routine: true, Every: discoverEvery, Retry: retry,
		Warn: "volumes of a followed archive lack a standby"}, s.discover)
	s.settingsJob = runner.Add(jobs.Kind{Name: "follow settings", Routine: true, Every: settingsEvery, Retry: retry}, s.followSettings)
	s.successors.job = runner.Add(jobs.Kind{Name: "find successors", Routine: true, Every: discoverEvery}, s.findSuccessors)
	s.successors.job.Wake()
	return s
}

// serve registers do as the handler of a route about one volume. The handler first looks up the local volume that the
// call names.
func serve[Request, Report any](s *Service, rt relay.Route[Request, Report], do func(context.Context, *volume.Volume, Request) (Report, error)) {
	rt.Serve(s.server.Relay, func(ctx context.Context, q Request) (none Report, err error) {
		v, err := s.server.Host().Called(ctx)
		if err != nil {
			return none, err
		}
		return do(ctx, v, q)
	})
}

// place is an open archive.
type place struct {
	store objstore.Store
	key   archive.Key
	watch *watch
}

func (p place) of(id record.VolumeID) *archive.Archive {
	return &archive.Archive{Store: p.store, Key: p.key, Volume: id}
}

// id returns the id by which the cluster's directory knows the policy that follows this archive.
func (p place) id() string {
	h := fnv.New64a()
	h.Write([]byte(p.store.String()))
	return fmt.Sprintf("%016x", h.Sum64())
}

// open opens the archive of a follow policy, or the server's own archive for the zero policy. Calls to the store give
// up soon, because the jobs repeat them, and an activation must not wait for a store that is gone. The key is read each
// time, so that the operator can correct the key file.
func (s *Service) open(o *backupmeta.Follow) (p place, err error) {
	at := client.ArchivePlace{URL: o.URL, Key: o.KeyFile}
	if own, _, err := s.server.OpenArchive(client.ArchivePlace{}); err == nil && own.String() == o.URL {
		at.URL = "" // o.URL is the server's own archive as `backup status` prints it, so use the configured credentials
	}
	kept := s.watches.of(o.ID)
	if kept != nil && kept.url == at.URL && at.URL != "" { // all followers share the store, and with it the connections
		p.store = kept.store
		p.key, err = s.keyOf(o)
	} else {
		p.store, p.key, err = s.server.OpenArchive(at) // OpenArchive does not contact the store
	}
	if err != nil {
		return place{}, err
	}
	p.store = objstore.WithRetries(p.store, answerWait, nil)
	p.watch = s.watches.keep(o, at.URL, p)
	return p, nil
}

// keyOf returns the key for a policy's archive, which defaults to the key of the server's own archive.
func (s *Service) keyOf(o *backupmeta.Follow) (archive.Key, error) {
	if own := s.server.Uploader().Options(); o.KeyFile == "" && own != nil {
		return own.Key, nil
	}
	return archive.ReadKey(o.KeyFile)
}

// policyOf returns the follow policy that names a standby's archive.
func (s *Service) policyOf(state *writers.Standby) (*backupmeta.Follow, error) {
	o, ok := backupmeta.FollowIn(s.server.Directory().Metadata(), state.Source.Archive)
	if !ok {
		return nil, finding.Errorf("server %s does not know which archive to follow; repeat `%v`", s.server.ID(), finding.Run("backup follow", "URL"))
	}
	return &o, nil
}

// timeOf converts nanoseconds since 1970, of which 0 means none.
func timeOf(ns int64) time.Time {
	if ns == 0 {
		return time.Time{}
	}
	return time.Unix(0, ns).UTC()
}
