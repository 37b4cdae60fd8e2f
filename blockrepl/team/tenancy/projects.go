// Package tenancy carries out the commands about projects, and holds running volumes to their project's quota. The
// rules are N9 and N10 of package core/directory.
//
// A command that makes a project grow first has a majority store the growth. It then fetches all entries from a
// majority, and gives the growth back if the project is above its quota. Of any commands, the one that stored its growth
// last so sees the growth of all others, and they cannot pass together. A check on each server would not be enough,
// because three majorities need not share a server. A lock lets the commands of a project take turns, but only so that
// they do not refuse each other.
//
//	projects.go  Service; the ceilings of iops and bandwidth
//	commands.go  creating, changing, removing and listing projects
//	grant.go     resizes and snapshots, which the volume's master has granted
//	charge.go    what a master publishes about its volumes; giving grants back
//	bound.go     the bound for retained data, which package retained enforces
//	counts.go    a project's share of the volumes that a server can have
//	sections.go  the volumes of [[volume]] sections
//
// Package lifecycle checks creations, renames and undeletions, with quota.Ledger.
package tenancy

import (
	"context"
	"fmt"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/dirsync"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/team/quota"
	"github.com/blockrepl/blockrepl/blockrepl/team/retained"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Service is one server's part in the projects. It is safe for concurrent use.
type Service struct {
	// LockLeaving refuses if a volume that leaves a project has a share, and holds off new shares. It must be set before
	// the first command.
	LockLeaving func(ctx context.Context, force bool, project string, leaves func(*directory.Volume) bool) (unlock func(), err error)
	// Retained holds the projects to their bounds. The server starts it.
	Retained *retained.Keeper

	host   *volume.Host
	dir    *dirsync.Directory
	ledger quota.Ledger
	// sectionsChanged is called when Withholds has changed its answer.
	sectionsChanged func()

	chargeJob, sectionJob *jobs.Job
	followed              *directory.Metadata // the metadata at the last call of follow; owned by its job

	// publishing is held for a volume from the reading of its state until its charge is in this server's directory.
	publishing clock.Locks[record.VolumeID]

	mu       sync.Mutex // guards the fields below, and Grant.ended; never held while blocking
	grants   map[record.VolumeID][]*Grant
	reserved map[string]bool // the [[volume]] sections that have room in their project's quota, by name
}

// New returns the Service of a server whose volumes are not open yet. Its jobs do nothing until the cluster has a
// project.
func New(host *volume.Host, dir *dirsync.Directory, sectionsChanged func()) *Service {
	s := &Service{Retained: retained.New(host, dir), host: host, dir: dir, ledger: quota.Ledger{Directory: dir, Now: host.Wall},
		sectionsChanged: sectionsChanged, followed: new(directory.Metadata), grants: map[record.VolumeID][]*Grant{}}
	s.chargeJob = host.Jobs.Add(jobs.Kind{Name: "count the use of projects", Routine: true}, s.publishAll)
	s.sectionJob = host.Jobs.Add(jobs.Kind{Name: "reserve quota for [[volume]] tables", Routine: true, Gap: host.PeerTimeout,
		Warn: "a volume of the configuration cannot be created yet; retrying"}, s.reserveSections)
	followJob := host.Jobs.Add(jobs.Kind{Name: "follow projects", Routine: true}, s.follow)
	wake := func() {
		if dir.Metadata().ProjectList().Version != (directory.Ballot{}) {
			followJob.Wake()
		}
	}
	settleRoute.Serve(host.Relay, s.serveSettle)
	dir.Watch(wake)
	wake()
	return s
}

// follow gives the running volumes the ceilings of their projects, after a change of the projects or of a volume's name.
func (s *Service) follow(context.Context) error {
	earlier := s.followed
	s.followed = s.dir.Metadata()
	if s.followed.ProjectList().Version != earlier.ProjectList().Version {
		for _, v := range s.host.All() {
			v.Throttle().RereadCeilings()
		}
		s.chargeJob.Wake()
		return nil
	}
	for e := range s.followed.ChangedSince(earlier) {
		if e.Volume == nil {
			continue
		}
		if v := s.host.ByID(e.Volume.ID); v != nil {
			v.Throttle().RereadCeilings()
		}
	}
	return nil
}

// Of returns the project of a running volume, or the zero Project. It does not block.
func (s *Service) Of(v *volume.Volume) directory.Project {
	t := s.dir.Metadata()
	if len(t.Projects()) == 0 {
		return directory.Project{}
	}
	name := v.Name()
	if d, listed := t.Volume(v.ID()); listed { // the directory learns of a rename first
		name = d.Name
	}
	p, _ := t.ProjectOfName(name)
	return p
}

// Ceilings returns the most requests and bytes per second that the project of v allows it; 0 means no ceiling. It does
// not block.
func (s *Service) Ceilings(v *volume.Volume) (iops, bandwidthBytes int64) {
	q := s.Of(v).Quota
	return q.IOPS, q.BandwidthBytes
}

// CeilingError is the refusal to give a volume a limit above its project's ceiling.
type CeilingError struct{ text string }

func (e *CeilingError) Error() string { return e.text }

// FaultKind implements fault.Carrier.
func (*CeilingError) FaultKind() fault.Kind {
	return fault.Kind{Cause: client.CauseOverQuota, Permanent: true}
}

// CheckCeilings returns a *CeilingError if a limit that is asked for is above the ceiling of project p. A limit may be
// nil.
func CheckCeilings(p directory.Project, iops, bandwidthBytes *int64) error {
	const text = "project %s allows a volume at most %s, and not %s; choose less, or have an admin type: %v"
	switch q := p.Quota; {
	case iops != nil && q.IOPS > 0 && *iops > q.IOPS:
		return &CeilingError{fmt.Sprintf(text, p.Name, units.Limits(q.IOPS, 0), units.Limits(*iops, 0), finding.Run("project set", p.Name, "--max-iops", "N"))}
	case bandwidthBytes != nil && q.BandwidthBytes > 0 && *bandwidthBytes > q.BandwidthBytes:
		return &CeilingError{fmt.Sprintf(text, p.Name, units.Limits(0, q.BandwidthBytes), units.Limits(0, *bandwidthBytes), finding.Run("project set", p.Name, "--max-bandwidth", "SIZE"))}
	}
	return nil
}

// WithinCeilings returns archived options in which the limits above the ceilings of project p are lowered to those, so
// that a restore can set the options.
func WithinCeilings(p directory.Project, options option.Values) option.Values {
	if p.Quota.IOPS == 0 && p.Quota.BandwidthBytes == 0 {
		return options
	}
	wanted := options.Only(func(o *option.Option) bool { return o.Name == option.IOPS || o.Name == option.Bandwidth }).Set()
	if CheckCeilings(p, wanted.IOPS, nil) != nil {
		options = options.With(option.Of(&client.SetRequest{IOPS: &p.Quota.IOPS}))
	}
	if CheckCeilings(p, nil, wanted.BandwidthBytes) != nil {
		options = options.With(option.Of(&client.SetRequest{BandwidthBytes: &p.Quota.BandwidthBytes}))
	}
	return options
}
