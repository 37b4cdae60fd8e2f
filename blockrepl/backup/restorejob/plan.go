package restorejob

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restorer"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: start.go. Does: checks the request, the archive and the cluster, and plans every volume before anything
// is changed (J1). Goes to: choose.go and prepare.go; start.go stores the result.

// checkRequest validates a request. It also turns a relative time such as -15m into an absolute one, so that all
// volumes are restored to the same moment.
func checkRequest(q *client.RestoreJobRequest, now time.Time) error {
	options := option.Values(q.Options)
	one := q.Volume != "" || q.SourceUUID != "" || q.Source != ""
	switch {
	case q.Source != "" && q.SourceUUID != "":
		return errors.New("give source or source_uuid, but not both")
	case one && (!client.ValidName(q.Volume) || q.Source == "" && new(record.VolumeID).UnmarshalText([]byte(q.SourceUUID)) != nil):
		return fmt.Errorf("a restore of one volume needs a valid name and the uuid of its source, not %.80q and %.80q", q.Volume, q.SourceUUID)
	case one && (len(q.Patterns) > 0 || q.Cluster != "" || q.NoMajority):
		return errors.New("backup restore: patterns, --cluster and --no-majority need --all")
	case !one && options[option.Image]+options[option.Label] != "":
		return errors.New("backup restore: --label and --image are about one volume, and do not go with --all")
	case q.Key != "" && !path.IsAbs(q.Key):
		// Omits the value, because it may be the key itself, and errors are logged.
		return errors.New("--key: want the absolute path of a file on the server's host")
	}
	for _, pattern := range q.Patterns {
		if _, err := path.Match(pattern, ""); err != nil {
			return fmt.Errorf("backup restore: pattern %q: %w", pattern, err)
		}
	}
	_, isPosition := archive.ParsePosition(q.At)
	switch m, err := client.ParseMoment(q.At, now); {
	case (m.Seq != 0 || isPosition) && !one:
		return errors.New("backup restore: each volume has record numbers of its own; with --all, --at takes a time or a snapshot's name")
	case err != nil: // the request is for the newest state, a snapshot or a position
	case strings.HasPrefix(q.At, "-"):
		q.At = client.Moment{Time: m.Time.Truncate(time.Second)}.String()
	}
	return cmp.Or(options.Check(), options.CheckMembers())
}

// findSource replaces the request's Source by a uuid, because a name may pass to another volume while the job runs.
func (s *Service) findSource(ctx context.Context, q *client.RestoreJobRequest) (remarks []string, _ error) {
	if q.Source == "" {
		return nil, nil
	}
	found, err := s.reach("", "").PlanRestore(ctx, q.Volume, client.FromArchiveRequest{ArchivePlace: q.ArchivePlace, Volume: q.Source, To: q.At, AcceptLoss: q.AcceptLoss})
	if err != nil {
		return nil, err
	}
	q.Source = ""
	q.SourceUUID = cmp.Or(found.Baseless, found.SourceUUID)
	return found.Remarks, nil
}

// plan is a restore job that is planned, but not yet stored in the cluster's directory.
type plan struct {
	cluster
	server  *server.Server
	store   objstore.Store
	key     archive.Key
	catalog *inventory.Catalog
	volumes []*attempt
}

func (p *plan) rows() (rows []volumeRow) {
	for _, at := range p.volumes {
		rows = append(rows, at.volumeRow)
	}
	return rows
}

func (p *plan) pending() []*attempt {
	return slices.DeleteFunc(slices.Clone(p.volumes), func(at *attempt) bool { return !at.isPending() })
}

// plan plans every volume that the request in o selects, and fills in the fields of o that the planning determines.
func (s *Service) plan(ctx context.Context, o *spec) (*plan, error) {
	status, err := s.reach("", "").ClusterStatus(ctx, "")
	if err != nil {
		return nil, err
	}
	p := &plan{cluster: cluster{reach: s.reach, request: &o.Request, status: &status}, server: s.server}
	if p.store, p.key, err = s.server.OpenArchive(o.Request.ArchivePlace); err != nil {
		return nil, err
	}
	if p.catalog, err = s.readCatalog(ctx, p.store, p.key); err != nil {
		return nil, err
	}
	o.Archive = p.store.String()
	p.askContents(ctx)
	moment, _ := client.ParseMoment(o.Request.At, s.server.Wall().Local()) // zero for the newest state and for a snapshot
	ch := choice{request: &o.Request, at: moment.Time, catalog: p.catalog, own: &status, contents: p.contents}
	rows, cluster, err := ch.choose()
	if err != nil {
		return nil, err
	}
	o.Cluster = cluster
	if o.Request.Volume == "" {
		if err := p.catalog.DamageWithoutEntry; err != nil {
			o.Damaged = clip(err.Error())
		}
		// Without this hint the job would restore only the volumes that were not deleted or overwritten, and say nothing.
		o.Tampering = s.server.TamperingHint(ctx, p.store, p.key, p.catalog.Suspects()...)
	}
	if err := p.checkCluster(cluster); err != nil {
		return nil, err
	}
	for _, row := range rows {
		p.volumes = append(p.volumes, &attempt{volumeRow: row, cluster: p.cluster})
	}
	chosen := p.pending()
	jobs.Each(chosen, lookupsMax, func(_ int, at *attempt) { p.prepare(ctx, at, ch.unrecorded[at.Volume]) })
	taken := takenBy(s.server.Directory().Metadata(), func(other *spec) bool { return maySee(o.Operator, other.Operator) })
	for _, at := range chosen {
		if at.Outcome == client.RestoreFailed && taken[at.Volume] != "" { // the obstacle may be that job's partial volume
			at.failAsTaken(taken[at.Volume])
		}
	}
	p.noteSpace()
	o.Blind, err = p.checkReaders(ctx)
	return p, cmp.Or(ctx.Err(), err)
}

// readCatalog returns the volumes of an archive, which has at least one.
func (s *Service) readCatalog(ctx context.Context, store objstore.Store, key archive.Key) (*inventory.Catalog, error) {
	catalog, err := s.server.ReadCatalog(ctx, store, key)
	if err == nil {
		err = catalog.CheckKey()
	}
	switch {
	case errors.Is(err, archive.ErrKey):
		return nil, err
	case err != nil:
		return nil, &client.CommandError{Code: client.CodeRefused, Cause: client.CauseArchive, Text: err.Error()} // a timeout is a refusal too, because nothing was changed
	case len(catalog.Entries) == 0 && catalog.Damage != nil:
		return nil, &client.CommandError{Code: client.CodeDamaged, Cause: client.CauseDamaged, Text: fmt.Sprintf("backup restore: no volume of %s can be read: %v", store, catalog.FirstDamage),
			Next: s.server.TamperingHint(ctx, store, key, catalog.Suspects()...)}
	case len(catalog.Entries) == 0:
		return nil, &client.CommandError{Code: client.CodeNotFound, Text: fmt.Sprintf("backup restore: %s lists no volume", store),
			Next: cmp.Or(s.server.TamperingHint(ctx, store, key), "check the address and its prefix, or wait if the object store's lists lag")}
	}
	return catalog, nil
}

// askContents asks every volume of the cluster what it holds, and stores the answers in p.contents. It skips that for a
// request for one volume, which needs only two answers and asks for them later.
func (p *plan) askContents(ctx context.Context) {
	if p.request.Volume != "" {
		return
	}
	var mu sync.Mutex
	contents := map[string]content{}
	jobs.Each(p.status.ClusterVolumes, lookupsMax, func(_ int, v client.ClusterVolume) {
		has := p.ask(ctx, &v)
		mu.Lock()
		defer mu.Unlock()
		contents[v.UUID] = has
	})
	p.contents = contents
}

// checkCluster returns an error if this cluster cannot take the volumes of the archive's cluster. A dry run continues
// despite lost servers, so that the operator can look at the archive before giving anything up.
func (p *plan) checkCluster(archived string) error {
	p.lost = CheckLosses(p.status, "")
	if p.lost != nil {
		if !p.request.DryRun {
			return p.lost
		}
		p.status.ClusterVolumes = slices.DeleteFunc(p.status.ClusterVolumes, func(v client.ClusterVolume) bool { return v.State == client.StateUnreachable })
	}
	if p.request.Volume != "" || p.request.Cluster != "" || archived == p.status.Cluster {
		return nil
	}
	used := ""
	for _, v := range p.status.ClusterVolumes {
		has := p.contents[v.UUID]
		if p.entry(has.SourceUUID) != nil {
			return nil // this cluster has already begun to restore from this archive
		}
		if !has.Unused {
			used = cmp.Or(used, v.Name)
		}
	}
	if used == "" {
		return nil
	}
	return refusal(fmt.Sprintf("backup restore: the archive belongs to the cluster %s; this is the cluster %s, which has volumes of its own, such as %s", archived, p.status.Cluster, used),
		"to restore it here, add --cluster "+archived)
}

// entry returns the archived volume with a uuid, or nil.
func (p *plan) entry(uuid string) *inventory.Entry {
	return p.catalog.Entry(directory.ParseUUID(uuid))
}

// prepare plans the restore of one volume. An error fails only that volume. If confirm is set, prepare also plans a
// restore by the volume's name instead of its id, because only that checks the name against the backups.
func (p *plan) prepare(ctx context.Context, at *attempt, confirm bool) {
	err := at.prepare(ctx)
	if err == nil && at.isPending() && confirm {
		byName := at.q
		byName.Volume = at.Volume
		_, err = p.reach("", "").PlanRestore(ctx, at.Volume, byName)
	}
	if err == nil && at.isPending() && p.request.Volume == "" {
		err = p.checkSnapshotName(ctx, at)
	}
	unplanned := at.plan.SourceUUID == "" && codeOf(err) != client.CodeRefused || at.plan.Baseless != ""
	if at.isPending() && unplanned && p.entry(at.Source).Unlisted {
		err = &client.CommandError{Code: client.CodeNotFound, Text: "the object store's lists lag, and do not show the volume's backups yet", Next: "wait until they do"}
	}
	if err != nil {
		at.fail(err)
	}
}

// checkSnapshotName refuses a snapshot that a restore by the volume's name would refuse (rule F4). The attempts ask by
// id, which counts as a person's choice between two snapshots of one name, but here the job has chosen the id.
func (p *plan) checkSnapshotName(ctx context.Context, at *attempt) error {
	id := directory.ParseUUID(at.Source) // choose has formatted it
	unchosen := &client.ResolveBackupRequest{ArchivePlace: p.request.ArchivePlace, At: p.request.At}
	if err := restorer.CheckSnapshotName(ctx, p.server, unchosen, id); err != nil {
		return operation.FailureOf(err)
	}
	return nil
}

// checkReaders finds the servers that cannot read the archive, and returns the reason for each. It refuses the job if
// all copies of a volume might be placed on such servers.
func (p *plan) checkReaders(ctx context.Context) (map[string]string, error) {
	pending := p.pending()
	if len(pending) == 0 {
		return nil, nil
	}
	var mu sync.Mutex
	blind := map[string]string{}
	probe := pending[0]
	holders := runningHolders(p.status)
	jobs.Each(holders, lookupsMax, func(_ int, id string) {
		if _, err := p.reach(id, "").PlanRestore(ctx, probe.Volume, probe.q); err != nil {
			mu.Lock()
			defer mu.Unlock()
			blind[id] = err.Error()
		}
	})
	for _, at := range pending {
		if len(blind) > 0 && len(blind) >= at.copies(len(holders)) {
			return nil, cannotRead(slices.Sorted(maps.Keys(blind)), blind)
		}
	}
	for id, why := range blind {
		blind[id] = clip(why)
	}
	return blind, nil
}

// cannotRead returns the error for a volume none of whose servers can read the archive. blind has the reason for each
// server.
func cannotRead(servers []string, blind map[string]string) error {
	var lines []string
	for _, id := range servers {
		lines = append(lines, fmt.Sprintf("server %s cannot read the archive: %s", id, blind[id]))
	}
	return refusal(strings.Join(lines, "\n"),
		"each volume is read by one of its own servers, so put the key and the credentials on every server, or mount the directory there")
}

// runningHolders returns the servers that answer and may hold copies.
func runningHolders(s *client.ClusterStatus) (ids []string) {
	for i := range s.Servers {
		if o := &s.Servers[i]; !o.Door && o.Answers {
			ids = append(ids, o.Server)
		}
	}
	return ids
}
