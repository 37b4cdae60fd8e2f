// Package arbiter is the servers' side of the gateways that serve shares. Package share/election decides, and has the rules.
//
//	gateway ──Report──► its server ──one call for each master──► the volumes' masters
//	        ◄─orders───            ◄────────────────────────────
//	        ──Wait────►            ◄──prompt: a gateway has a new order
//
// A server keeps nothing on disk for this, except the shares' State in the directory. In a cluster without shares it has
// no timer, and sends nothing.
//
//	service.go   Service: the definitions, and the job that runs while there are shares
//	reports.go   the gateways that report to this server
//	lead.go      the shares whose volumes this server leads
//	state.go     the bytes that a gateway leaves to the next one
//	moves.go     the status of shares, and planned moves
//	ask.go       questions to all gateways: could you serve this share, have you withdrawn that one?
//	changes.go   could the gateways start a changed share, and has its holder applied the change?
package arbiter

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/dirsync"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/share/election"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharemeta"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

const (
	// callTimeout bounds a call to a master. It leaves the gateway half of its lease.
	callTimeout = election.Lease / 2
	// lookTimeout bounds the wait for a volume's loop, so that one volume cannot delay the orders for the others.
	lookTimeout = election.Lease / 4
	// pollEvery is how often a command looks whether the gateways have done what it waits for.
	pollEvery = 50 * time.Millisecond
	// jobGap is the least time between two steps of the job, which every change of the directory wakes.
	jobGap = 20 * time.Millisecond
)

// Service is one server's side of the gateways. It is safe for concurrent use.
type Service struct {
	host *volume.Host
	dir  *dirsync.Directory
	job  *jobs.Job

	definitions atomic.Pointer[definitions]
	announced   string      // the digest for which the job has prompted the gateways; owned by the job
	hadShares   atomic.Bool // at the job's last step
	stopping    atomic.Bool
	stateLocks  clock.Locks[record.VolumeID]

	mu        sync.Mutex // guards the fields below and what they point to; never held while blocking
	reporters map[uint64]*reporter
	led       map[record.VolumeID]*led
	proposed  uint64 // counts the proposals
}

// definitions is the list of shares in one version of the directory.
type definitions struct {
	of     *directory.Metadata
	list   []election.Definition
	ids    map[string]record.VolumeID // by election.Definition.VolumeID
	digest string
}

// New returns the Service of a server, and adds its job.
func New(host *volume.Host, dir *dirsync.Directory) *Service {
	s := &Service{host: host, dir: dir, reporters: map[uint64]*reporter{}, led: map[record.VolumeID]*led{}}
	reportRoute.Serve(host.Relay, s.serveReports)
	promptRoute.Serve(host.Relay, s.servePrompt)
	stateRoute.Serve(host.Relay, s.serveState)
	statusRoute.Serve(host.Relay, s.serveStatus)
	moveRoute.Serve(host.Relay, s.serveMove)
	proposalRoute.Serve(host.Relay, s.serveProposal)
	usersRoute.Serve(host.Relay, s.serveUsers)
	uptakeRoute.Serve(host.Relay, s.serveUptake)
	s.job = host.Jobs.Add(jobs.Kind{Name: "assign shares", Routine: true, Gap: jobGap}, s.step)
	wake := func() {
		if s.hadShares.Load() || len(sharemeta.Entries(dir.Metadata())) > 0 {
			s.job.Wake()
		}
	}
	dir.Watch(wake)
	wake()
	return s
}

// shares returns the current definitions.
func (s *Service) shares() *definitions {
	t := s.dir.Metadata()
	if d := s.definitions.Load(); d != nil && d.of == t {
		return d
	}
	d := &definitions{of: t, ids: map[string]record.VolumeID{}}
	for _, servable := range sharemeta.AllServable(t) {
		d.list = append(d.list, election.Definition{Share: servable.Share, Secret: servable.Secret, SizeBytes: servable.SizeBytes, SharedVolume: servable.SharedVolume, Version: servable.Version})
		d.ids[servable.VolumeID] = servable.ID
	}
	hash := sha256.New()
	_ = json.NewEncoder(hash).Encode(d.list) // the directory has encoded the same values
	d.digest = hex.EncodeToString(hash.Sum(nil)[:16])
	s.definitions.Store(d)
	return d
}

// step tells the gateways of changed shares, and lets time pass for the shares on which no gateway reports.
func (s *Service) step(ctx context.Context) error {
	s.hadShares.Store(true) // first, so that a removal during this step wakes the job again
	d := s.shares()
	if d.digest != s.announced {
		s.announced = d.digest
		s.promptAll()
	}
	s.decideUnreported(ctx, d)
	if len(d.list) > 0 {
		s.job.Pause(election.ReportEvery)
	} else {
		s.hadShares.Store(false)
	}
	return nil
}

// masterOf returns the server that has led the volume last, as far as this server knows.
func (s *Service) masterOf(id record.VolumeID) record.ServerID {
	listed, _ := s.dir.Metadata().Volume(id)
	epoch := listed.Epoch
	if v := s.host.ByID(id); v != nil {
		if own := v.State().Epoch; epoch.Less(own) {
			epoch = own
		}
	}
	return epoch.Server
}
