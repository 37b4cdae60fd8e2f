// Package provision carries out the commands about shares, and reports on the shares. It owns their definitions in the
// cluster's directory (rule N11 of package core/directory). Which gateway serves a share is decided behind Gateways.
//
//	shares.go    Service; the lists, and the guard for a shared volume
//	create.go    creating a share, and waiting until it is served
//	admit.go     which volumes may get a share
//	commands.go  moving and removing a share
//	stop.go      stopping and starting a share
//	set.go       changing a share
//	stranded.go  the clients that a withdrawn share has left waiting
//	superseded.go  the share of a volume that another cluster has taken over
//	events.go    the events of the shares whose volumes this server leads
package provision

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/dirsync"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/share/election"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharemeta"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharespec"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharetext"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Gateways is what the servers know of the gateways, from their reports.
type Gateways interface {
	// Status asks the masters about the shares, and returns their statuses in the same order. It returns when ctx ends. A
	// share whose master does not answer is unserved, with that reason.
	Status(ctx context.Context, list []client.Share) []client.ShareStatus
	// Led returns the status of a share if this server is its volume's serving master. It does not block.
	Led(id record.VolumeID) (client.ShareStatus, bool)
	// Check asks the running gateways whether they could serve a share that the directory does not have yet.
	Check(ctx context.Context, share client.Share, secret client.ShareSecret) ([]client.ShareGateway, error)
	// Review returns the gateways that say that they could not start a share after a change, with their reasons.
	Review(ctx context.Context, changed client.Share, secret client.ShareSecret) []client.ShareGateway
	// AwaitUptake returns what has become of a version of a share, once that version is no longer pending or ctx has ended.
	AwaitUptake(ctx context.Context, id record.VolumeID, version uint64) election.Uptake
	// Move returns once the named gateway, or any other one if to is "", serves the share.
	Move(ctx context.Context, id record.VolumeID, to string, dryRun bool) (client.ShareStatus, error)
	// AwaitWithdrawal returns once no gateway holds the volume of a share that was removed.
	AwaitWithdrawal(ctx context.Context, id record.VolumeID) error
}

// Service is one server's part in the shares. It is safe for concurrent use.
type Service struct {
	// Gateways must not change once the cluster has a share.
	Gateways Gateways

	host *volume.Host
	dir  *dirsync.Directory

	retireJob *jobs.Job
	eventJob  *jobs.Job
	watching  atomic.Bool         // eventJob will run again by itself
	seen      map[string]sighting // by the id of the volume; owned by eventJob
}

// New returns the Service of a server.
func New(host *volume.Host, dir *dirsync.Directory, gateways Gateways) *Service {
	s := &Service{Gateways: gateways, host: host, dir: dir}
	s.retireJob = host.Jobs.Add(jobs.Kind{Name: "retire superseded shares", Routine: true}, s.retireSuperseded)
	s.eventJob = host.Jobs.Add(jobs.Kind{Name: "watch shares", Routine: true}, s.emitEvents)
	wake := func() {
		if !s.watching.Load() && len(sharemeta.Entries(dir.Metadata())) > 0 {
			s.eventJob.Wake()
		}
	}
	dir.Watch(wake)
	wake()
	return s
}

// Known returns the shares and the dormant shares of the volumes that pass a test. It asks the masters of those shares.
func (s *Service) Known(ctx context.Context, wanted func(name string, id record.VolumeID) bool) (list []client.ShareStatus, dormant []client.Share) {
	t := s.dir.Metadata()
	list = s.statuses(ctx, t, slices.DeleteFunc(sharemeta.Entries(t), func(e sharemeta.Share) bool {
		v, _ := t.Volume(e.Volume)
		return !wanted(v.Name, v.ID)
	}))
	slices.SortStableFunc(list, func(a, b client.ShareStatus) int { return client.ByNumber(a.Volume, b.Volume) })
	for _, share := range sharemeta.AllDormant(t) {
		id := directory.ParseUUID(share.VolumeID) // the directory has just formatted it
		if wanted(share.Volume, id) {
			dormant = append(dormant, share)
		}
	}
	return list, dormant
}

// List is like Known, but first fetches what this server has missed.
func (s *Service) List(ctx context.Context, wanted func(name string, id record.VolumeID) bool) client.ShareList {
	soon, cancel := context.WithTimeout(ctx, s.host.PeerTimeout)
	defer cancel()
	var list client.ShareList
	if s.dir.CatchUp(soon, false) != nil {
		if few := s.dir.Doubt(ctx); few != nil {
			list.Incomplete = few.Reason() + "; " + few.Next()
		}
	}
	ctx, cancel = context.WithTimeout(ctx, statusWait)
	defer cancel()
	shares, dormant := s.Known(ctx, wanted)
	list.Shares = append([]client.ShareStatus{}, shares...)
	list.Dormant = dormant
	return list
}

// Show returns the share of a volume.
func (s *Service) Show(ctx context.Context, id record.VolumeID) (client.ShareStatus, error) {
	list := s.List(ctx, func(_ string, other record.VolumeID) bool { return other == id })
	switch {
	case len(list.Shares) > 0:
		list.Shares[0].Incomplete = list.Incomplete
		return list.Shares[0], nil
	case list.Incomplete != "":
		return client.ShareStatus{}, fault.Because(client.CauseUnavailable, fmt.Errorf("%w: server %s cannot know whether the volume has a share: %s", replica.ErrRefused, s.host.ID, list.Incomplete))
	case len(list.Dormant) > 0:
		return client.ShareStatus{}, fault.Kind{Cause: client.CauseNotFound, Next: sharetext.Dormant(&list.Dormant[0]).Text}.Wrap(errNoShare(s.dir.Metadata(), id))
	}
	return client.ShareStatus{}, errNoShare(s.dir.Metadata(), id)
}

// status returns the status of a volume's share as this server's directory defines it, and false if there is none.
func (s *Service) status(ctx context.Context, id record.VolumeID) (client.ShareStatus, bool) {
	ctx, cancel := context.WithTimeout(ctx, statusWait)
	defer cancel()
	t := s.dir.Metadata()
	e := sharemeta.EntryIn(t, id)
	if e.Definition == nil {
		return client.ShareStatus{}, false
	}
	return s.statuses(ctx, t, []sharemeta.Share{e})[0], true
}

// statuses returns the statuses of the shares with these entries, in any order.
func (s *Service) statuses(ctx context.Context, t *directory.Metadata, entries []sharemeta.Share) (list []client.ShareStatus) {
	var servable []client.Share
	for _, e := range entries {
		if share, ok := sharemeta.ServableIn(t, e.Volume); ok {
			servable = append(servable, share.Share)
		} else {
			list = append(list, unservable(t, &e))
		}
	}
	if len(servable) > 0 {
		list = append(list, s.Gateways.Status(ctx, servable)...)
	}
	return list
}

// unservable returns the status of a share of which no gateway knows.
func unservable(t *directory.Metadata, e *sharemeta.Share) client.ShareStatus {
	v, _ := t.Volume(e.Volume)
	if e.Definition.Stopped {
		return client.ShareStatus{Share: e.Definition.Of(&v), State: client.ShareStopped}
	}
	return client.ShareStatus{Share: e.Definition.Of(&v), State: client.ShareUnserved, Reason: sharemeta.WhyUnservable(t, e)}
}

// Led returns the shares whose volumes this server leads. It does not block.
func (s *Service) Led() (list []client.ShareStatus) {
	t := s.dir.Metadata()
	for _, e := range sharemeta.Entries(t) {
		if v := s.host.ByID(e.Volume); v == nil || !v.State().Serving {
			continue
		}
		if sharemeta.WhyUnservable(t, &e) != "" {
			list = append(list, unservable(t, &e))
		} else if status, ok := s.Gateways.Led(e.Volume); ok {
			list = append(list, status)
		}
	}
	return list
}

func errNoShare(t *directory.Metadata, id record.VolumeID) error {
	v, _ := t.Volume(id)
	return finding.Errorf("%w: volume %s has no share; see `%v`", relay.ErrNotFound, cmp.Or(v.Name, id.String()), finding.Run("share list"))
}

// Has reports whether a volume has a share, as far as this server knows. It does not block.
func (s *Service) Has(id record.VolumeID) bool {
	return sharemeta.EntryIn(s.dir.Metadata(), id).Definition != nil
}

// ServesShared reports whether gateways serve a volume with the option shared, on which they fence no other writer. It does
// not block.
func (s *Service) ServesShared(id record.VolumeID) bool {
	share, servable := sharemeta.ServableIn(s.dir.Metadata(), id)
	return servable && share.SharedVolume
}

// CheckUnshared returns a refusal for a command that would change a volume's content behind the clients of its share.
func (s *Service) CheckUnshared(v *volume.Volume) error {
	if !s.Has(v.UUID()) || s.IsStopped(v.UUID()) {
		return nil
	}
	return fault.Because(client.CauseInUse, finding.Errorf("%w: volume %s has a share, whose clients would corrupt the changed content; unmount it on all clients, and first type `%v` or `%v`",
		replica.ErrRefused, v.Name(), finding.Run("share stop", v.Name()), finding.Run("share remove", v.Name())))
}

// CheckResize refuses a size of which a volume's share could not offer all.
func (s *Service) CheckResize(v *volume.Volume, sizeBytes int64) error {
	d := sharemeta.EntryIn(s.dir.Metadata(), v.UUID()).Definition
	if d == nil || d.BlockSize == 0 || sizeBytes <= v.State().Size || sizeBytes%int64(d.BlockSize) == 0 {
		return nil
	}
	const mib = 1 << 20
	return fault.Because(client.CauseInvalid, fmt.Errorf("%w: share %s has blocks of %s, so the size must be a multiple of that, such as %s",
		replica.ErrRefused, v.Name(), units.Bytes(int64(d.BlockSize)), units.Exact((sizeBytes/mib+1)*mib)))
}

// Remember makes an archived volume's share the dormant share of the volume that has been restored from it, or that
// follows it as a standby. share may be nil.
func (s *Service) Remember(id record.VolumeID, share *client.Share) {
	share = sharespec.Sealed(sharespec.FromArchive(share))
	if share != nil { // the volume's own entry has these, and the source's may be hidden from the volume's project
		share.Volume = ""
		share.VolumeID = ""
	}
	was := sharemeta.EntryIn(s.dir.Metadata(), id).Dormant
	if was.Share.Equal(share) {
		return
	}
	entries := []directory.Entry{sharemeta.Share{Volume: id, Dormant: sharemeta.DormantShare{Version: was.Version + 1, Share: share}}.Entry()}
	if old := was.Share; old != nil && (share == nil || share.Serial != old.Serial || share.Target != old.Target) {
		entries = append(entries, sharemeta.AddStranded(s.dir.Metadata(), id, old)...)
	}
	_ = s.dir.Put(entries...) // it fails only for a zero id
}
