package status

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/storage"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/pace"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/report/explain"
	"github.com/blockrepl/blockrepl/blockrepl/report/overview"
	"github.com/blockrepl/blockrepl/blockrepl/store/journaltool"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: each volume's Status, its journal and the server's local state. Does: converts them to the types
// of package client. Goes to: GET /v1/status and the metrics.

// Status returns the status of all local volumes.
func (d *Reporter) Status(ctx context.Context) client.Status {
	volumes := d.server.Volumes()
	st := d.about()
	st.Volumes = make([]client.VolumeStatus, len(volumes))
	var all sync.WaitGroup
	for i, v := range volumes {
		all.Go(func() { st.Volumes[i] = d.Describe(ctx, v) })
	}
	all.Wait()
	d.unserved(&st, &selection{})
	return st
}

// reportQuery asks a server for its report. The zero value asks for all of it.
type reportQuery struct {
	Volumes selection `json:"volumes"`
	// Brief leaves out the figures of the server that are sums over all its volumes: its disks, and the masters.
	Brief bool `json:"brief,omitempty"`
}

// Report returns this server's part of the cluster's status.
func (d *Reporter) Report(ctx context.Context) overview.Report {
	_, report := d.report(ctx, &reportQuery{})
	return report
}

// report returns this server's status, and the report derived from it for a poll of the cluster.
func (d *Reporter) report(ctx context.Context, q *reportQuery) (client.Status, overview.Report) {
	ctx, cancel := context.WithTimeout(ctx, reportWait)
	defer cancel()
	volumes := d.selected(&q.Volumes)
	st := d.about()
	away := make([]finding.List, len(volumes))
	st.Volumes = make([]client.VolumeStatus, len(volumes))
	var all sync.WaitGroup
	for i, v := range volumes {
		all.Go(func() { st.Volumes[i], away[i] = d.inspect(ctx, v) })
	}
	var disks []client.DiskStatus
	var unfit string
	var system finding.List
	if !q.Brief {
		system = slices.Concat(d.unusableSystemDisk(ctx), shortOfCPU(d.opt.Root, st.Server))
		disks, unfit = d.server.Storage().DiskUsage(ctx)
	}
	all.Wait()
	away = append(away, d.unserved(&st, &q.Volumes)...)
	r := overview.Of(&st)
	for i := range r.Volumes {
		r.Volumes[i].Away.Findings = away[i]
	}
	r.Server.Disks = disks
	r.Server.Unfit = unfit
	r.CordonAtStart = d.server.Membership().CordonAtStart()
	profile := d.server.Healer().Profile(d.server.ID())
	r.Server.Door = profile.Door
	r.Server.MaxConnections = d.opt.MaxConnections
	r.Server.Place = profile.Place
	r.Server.Tags = profile.Tags
	r.Server.Draining = profile.Draining
	if profile.Draining && !q.Brief {
		r.Server.Removed = len((&client.VolumeList{Removed: d.removedHere(&selection{})}).RemovedOn(st.Server))
	}
	use := d.server.Usage()
	r.Server.Volumes = len(d.server.Host().All())
	if q.Brief {
		r.Server.Leads = 0
	} else if !q.Volumes.isAll() {
		r.Server.Leads = d.server.Host().Leading()
	}
	r.Server.UpSeconds = int64(use.Up.Seconds())
	r.Server.FreeBytes = use.DataFree
	r.SetLinks(d.server.Links())
	finding.SetServer(&r.Server, slices.Concat(system, d.fullLinks(), d.unusableDisks(), d.fullDisks(d.server.Host().All()), d.foundLogs()))
	if why, next := d.server.Storage().Leftovers.Troubles(); why != "" {
		finding.AddToServer(&r.Server, finding.New(finding.FoundImage, why, finding.Advise("on %s: %v", st.Server, next)))
	}
	for _, p := range d.host.Plugs {
		if p.Report != nil {
			p.Report(&r)
		}
	}
	if !q.Brief {
		for _, o := range d.server.Storage().SnapshotSpace() {
			finding.AddToServer(&r.Server, snapshotRisk(&o)...)
		}
	}
	for i, v := range volumes {
		w := &r.Volumes[i]
		w.Follow = d.following(v, profile.Draining)
		w.Served.Reads, w.Served.Writes = v.Requests()
		w.Served.ReadBytes, w.Served.WrittenBytes, _ = v.Traffic()
	}
	return st, r
}

// foundLogs returns a finding for each of this server's disks that has unexplained logs.
func (d *Reporter) foundLogs() (list finding.List) {
	for _, st := range d.server.Host().Stores.All() {
		logs := st.Unexplained()
		if len(logs) == 0 {
			continue
		}
		var ids []string
		for _, id := range logs {
			ids = append(ids, id.String())
		}
		why := fmt.Sprintf("disk %s has writes and snapshots that no copy uses (volume id %s)", st.Disk, units.Some(ids, 3))
		f := finding.New(finding.FoundLog, why, finding.Advise("if a volume lacks data: on %s, configure all disks, thin pools and store_for keys, "+
			"move a data directory that was restored from a backup aside, restart the server, and use `blockrepl volume recover` if it then finds an image; %v", d.server.ID(),
			finding.If("no volume lacks data", finding.Run("disk discard", st.LogName(logs[0]), "--accept-loss"))))
		f.Disk = st.Disk
		list = append(list, f)
	}
	return list
}

// unusableDisks returns a finding for each of this server's disks that has failed or is not configured.
func (d *Reporter) unusableDisks() (list finding.List) {
	why, next := d.server.Disks().Troubles()
	for i := range why {
		list = append(list, finding.New(finding.UnusableDisk, why[i], finding.Advise("on %s: %v", d.server.ID(), next[i])))
	}
	return list
}

// unusableSystemDisk returns a finding if this server cannot store its votes.
func (d *Reporter) unusableSystemDisk(ctx context.Context) finding.List {
	err := d.server.Disks().ProbeSystem(ctx)
	if err == nil {
		return nil
	}
	next := finding.Advise("on %s: look for the cause in the kernel's log, repair the disk, and restart the server; stop no other server until then", d.server.ID())
	return finding.List{finding.New(finding.UnusableDisk, fmt.Sprintf("the server cannot store its votes, which a takeover needs: %v", err), next)}
}

// fullDisks describes this server's full disks and what to do about them, worded for a reader on another server. A full
// disk is reported for the server, because it affects all its copies.
func (d *Reporter) fullDisks(volumes []*volume.Volume) (list finding.List) {
	full := d.server.Host().FullDisks()
	if len(full) == 0 || len(volumes) == 0 {
		return nil
	}
	for _, f := range full {
		why := fmt.Sprintf("the disk of %s is full: %s are free, and writes need %s", f.Path, units.BytesInText(f.Free), units.BytesInText(f.Need))
		found := finding.New(finding.FullDisk, why, finding.None)
		if disk, ok := d.server.Disks().At(f.Path); ok {
			found.Disk = disk.Name
		}
		list = append(list, found)
	}
	list[0].Next = spaceAdvice(explain.Speaker{Self: d.server.ID(), Away: true}, full[0].Path)
	return list
}

// snapshotRisk warns that a server's disk will soon have no space for its named snapshots.
func snapshotRisk(o *storage.SnapshotOutlook) finding.List {
	if !o.AtRisk() {
		return nil
	}
	why := fmt.Sprintf("snapshots take %s, and %s has %s left for them; after that writes wait", units.BytesInText(o.Named), o.Where, units.BytesInText(o.Left()))
	next := finding.Advise("add space, or remove the oldest snapshots; see `%v`", finding.Run("snapshot list", o.Largest))
	f := finding.New(finding.SnapshotsAtRisk, why, next)
	f.Disk = o.Name
	return finding.List{f}
}

// about returns this server's status without its volumes.
func (d *Reporter) about() client.Status {
	st := client.Status{Cluster: d.server.Cluster(), Server: d.server.ID().String(), Version: d.server.Version(), Volumes: []client.VolumeStatus{}}
	for _, p := range d.host.Plugs {
		if p.Status != nil {
			p.Status(&st)
		}
	}
	if d.opt.Certificates != nil {
		st.Certificates = d.opt.Certificates()
	}
	return st
}

// Volume returns the status of the named volume, or false if the server has none.
func (d *Reporter) Volume(ctx context.Context, name string) (client.VolumeStatus, bool) {
	v := d.server.Volume(name)
	if v == nil {
		return client.VolumeStatus{}, false
	}
	return d.Describe(ctx, v), true
}

// Describe returns a volume's status.
func (d *Reporter) Describe(ctx context.Context, v *volume.Volume) client.VolumeStatus {
	st, _ := d.inspect(ctx, v)
	return st
}

// barredMax bounds the barred clients in a volume's status.
const barredMax = 64

// inspect returns a volume's status, and its findings worded for other servers. A volume whose loop does
// not respond is blocked on its disk, and is reported as failed.
func (d *Reporter) inspect(ctx context.Context, v *volume.Volume) (client.VolumeStatus, finding.List) {
	here := v.Local()
	st := client.VolumeStatus{Name: v.Name(), Role: "failed", State: client.StateFailed, Authority: "operator", Clients: here.Clients,
		InSync: []string{}, Members: []string{}, Roster: []client.MemberStatus{}, Peers: []client.PeerStatus{}, SizeBytes: here.SizeBytes,
		Work: here.Work, Disk: v.CopyDisk()}
	for _, p := range d.host.Plugs {
		if p.VolumeFacts != nil {
			p.VolumeFacts(v, &st)
		}
	}
	status, err := v.StatusSoon(ctx)
	if err != nil {
		why := "{at}" + strings.ReplaceAll(err.Error(), "%", "%%")
		next := "look at this server's log and disk"
		if errors.Is(err, context.DeadlineExceeded) {
			why = "the volume does not answer: it waits for a disk, or this server is overloaded"
		}
		away := d.setFindings(&st, func(say explain.Speaker) finding.List {
			return finding.List{finding.New(finding.Failed, say.Text(why), finding.Manual(say.Text(next)))}
		})
		return st, away
	}
	copyStatus(&st, &status)
	if m, ok := status.Config.Member(d.server.ID()); ok && m.Role == roster.Witness {
		st.SizeBytes = 0 // a witness receives no records, so it misses resizes
	}
	for i := range status.Peers {
		p := &status.Peers[i]
		st.Peers[i].Link, st.Peers[i].LinkFlaps = d.server.Host().Links.Status(p.Server)
		st.Peers[i].LagSeconds = v.Lag(p, &status).Seconds()
	}
	st.History, st.LogicalVolume = v.PointInTime().History(), v.LogicalVolume()
	if log := v.Journal(); log != nil {
		st.JournalBytes = log.Bytes()
		st.FirstKept = uint64(log.First())
		if qs, err := journaltool.Quarantines(log, d.epochs.FirstEpoch); err == nil {
			st.Quarantines = qs
		}
	}
	if status.Resync != nil {
		st.Resync = v.Resyncing()
	}
	st.Archive = v.Archived()
	st.Snapshots = here.Snapshots
	options := option.Report(&status.Config.Roster)
	st.Limits = v.Throttle().Status()
	st.Settings = options.Settings
	st.Origin = status.Config.Settings.Text(roster.KeyOrigin)
	st.Label = options.Label
	st.NotFollowing = d.server.Follower().Reason(status.Config.UUID)
	st.Move = d.server.Healer().Status(&status)
	st.Placement = options.Placement
	if d.server.Scope(ctx).Limited() {
		forgetOtherVolumes(&st, &here)
	}
	var more finding.List
	for _, p := range d.host.Plugs {
		if p.VolumeStatus != nil {
			more = append(more, p.VolumeStatus(v, &st)...)
		}
	}
	away := d.setFindings(&st, func(say explain.Speaker) finding.List { return append(diagnose(&st, &here, &status, say), more...) })
	for what, n := range here.Counters {
		st.Counters[what] += n
	}
	return st, away
}

// setFindings stores the findings that find words for a reader on this server. It returns them worded for other servers.
func (d *Reporter) setFindings(st *client.VolumeStatus, find func(explain.Speaker) finding.List) finding.List {
	say := explain.Speaker{Volume: st.Name, Self: d.server.ID(), Passes: d.server.Passes, Refused: d.refused}
	finding.SetCopy(st, find(say))
	say.Away = true
	return find(say)
}

// refused reports whether the link to server id is down because one side refuses the other, so that starting that
// server would not help. It implements explain.Speaker.Refused.
func (d *Reporter) refused(id record.ServerID) bool {
	return d.server.Host().Links.Advice(id).Text != "" || d.server.Trust().ShutsOut(id)
}

// copyStatus copies the state machine's status into st.
func copyStatus(st *client.VolumeStatus, status *replica.Status) {
	c := &status.Config
	st.UUID = c.UUID.String()
	st.SizeBytes = status.Size
	st.Role = explain.RoleName(status.Role)
	st.Epoch = status.Epoch.String()
	st.Last = uint64(status.Last)
	st.Durable = uint64(status.Durable)
	st.Committed = uint64(status.Committed)
	st.Applied = uint64(status.Applied)
	st.Checkpoint = uint64(status.Checkpoint)
	st.FirstKept = uint64(status.First)
	st.InSync, st.Members = roster.Strings(roster.IDs(c.InSync)), roster.Strings(c.MemberIDs())
	st.Roster = volume.Members(&c.Roster)
	st.Votes = client.VoteStatus{Answer: status.Votes, Of: len(c.Voters()), Needed: status.Needed}
	st.Master = c.Master().String()
	st.OnDegraded = c.OnDegraded.String()
	st.DefaultPolicy = c.ChosenPolicy() == 0
	st.KeepBytes = c.Keep
	if c.OnDegraded == roster.Majority {
		st.Authority = "majority"
	}
	st.Shared = c.Shared
	st.Holder = status.Holder
	st.Barred = status.Barred[:min(len(status.Barred), barredMax)]
	st.Facts = explain.Facts(status.Reasons...)
	st.Counters = map[string]uint64{}
	maps.Copy(st.Counters, status.Counters)
	for _, p := range status.Peers {
		st.Peers = append(st.Peers, client.PeerStatus{
			Server: p.Server.String(), State: p.State.String(), Reason: explain.Detail(p.Reason), Facts: explain.Facts(p.Reason),
			SinceMilli: p.For.Milliseconds(), InSync: p.InSync, Role: volume.RoleNames[p.Role],
			Durable: uint64(p.Durable), Applied: uint64(p.Applied),
			LagRecords: p.LagRecords, LagBytes: p.LagBytes,
			Waits: waitStatus(p.Waits),
		})
	}
	st.Waits = waitStatus(status.Waits)
}

func waitStatus(w pace.Waits) *client.WaitStatus {
	if w.Writes == 0 {
		return nil
	}
	return &client.WaitStatus{Writes: w.Writes, MeanMilli: milli(w.Mean), MedianMilli: milli(w.Median), P99Milli: milli(w.P99)}
}

func milli(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

// forgetOtherVolumes removes the facts from which the reasons and the advice of a volume could name another volume. Each
// server calls it for its own copies, because the sender's identity travels with a poll.
func forgetOtherVolumes(st *client.VolumeStatus, here *volume.Local) {
	operation.ForgetHolders(st.Archive)
	if len(here.Missing) > 0 {
		here.Missing = []volume.Missing{{Why: "files that the server needs were deleted or moved", Next: finding.Manual(operation.AskAnAdmin)}}
	}
	if st.Move != nil && st.Move.Next != "" {
		st.Move.Next = operation.AskAnAdmin
		st.Move.Advice = finding.Manual(operation.AskAnAdmin)
	}
}
