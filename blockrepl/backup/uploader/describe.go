package uploader

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/core/terms"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharemeta"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharespec"
)

// Comes from: a job of its own, so that a backlog of records does not delay it. Does: keeps the volume's description
// (name, size, options and snapshots) in the archive current, and tells the server's heartbeat that it may list the
// volume. Goes to: package archive.
//
// Only the sender reads and stores the description. The heartbeats of all in-sync servers list the volume.

const (
	// describeEvery is the longest interval at which the description is compared with the volume, and describeRetry
	// bounds the backoff after a failure.
	describeEvery = 10 * time.Second
	describeRetry = 30 * time.Second
	// laterDescriptionWait is how long a server waits before it overwrites a stored description that was made from a later state of
	// the volume than its own. If the server is still behind after serving for that long, the cluster has abandoned the
	// later state.
	laterDescriptionWait = 2 * time.Minute
	// describeAgain is how often the description is read even if neither the volume nor the listing shows a change.
	describeAgain = 24 * time.Hour
)

// describing is the state of the job that keeps the description current. Only that job uses it.
type describing struct {
	read  time.Time // when the stored description was last read
	later time.Time // since when the stored description has differed from this server's and come from a later state; otherwise zero
}

// own returns the description that this server would store, and false if the volume must not be described now.
func (a *Archiver) own(ctx context.Context) (d archive.Description, ok bool) {
	number := a.host.Applier.Applied() // read first, so that the other fields of the description are at least as new as this record number
	version := a.stateVersion()
	state := a.v.State()
	r := a.v.Roster()
	metadata := a.host.Service.metadata()
	entry, listed := metadata.Volume(a.v.UUID())
	used, err := a.isUsed(ctx)
	if err != nil || !state.Created || state.Committed == 0 || state.Loading || !state.Consistent || r == nil ||
		listed && (entry.State == directory.Removed || entry.State == directory.Gone) {
		return d, false
	}
	history := cmp.Or(a.host.PointInTime.History(), &client.HistoryStatus{}).WantedSeconds
	d = archive.Description{Cluster: a.host.Cluster, Name: a.v.Name(), Size: state.Size, Options: optionsOf(r, history, a.shared.Load()),
		Claim: r.Settings.Get(roster.KeyClaim), Unwritten: !used, Continues: a.origin(), Server: a.host.Self.String(), Written: a.host.Wall().UTC(), Number: number,
		StateVersion: version}
	project, _ := metadata.ProjectOfName(cmp.Or(entry.Name, d.Name))
	d.ProjectID = project.ID
	d.Project = project.Name
	d.Share = sharemeta.DormantIn(metadata, a.v.UUID())
	if share, ok := sharemeta.ServableIn(metadata, a.v.UUID()); ok {
		d.Share = &share.Share
	} else if defined := sharemeta.EntryIn(metadata, a.v.UUID()).Definition; defined != nil && defined.Stopped {
		d.Share = new(defined.Of(&entry))
	}
	d.Share = sharespec.Sealed(d.Share)
	for _, s := range a.namedSnapshots() {
		d.Snapshots = append(d.Snapshots, s.Snapshot)
	}
	for _, m := range metadata.TemplateList().Templates {
		if m.Volume == a.v.UUID() {
			d.Templates = append(d.Templates, archive.Template{Snapshot: m.Snapshot, Time: m.Time, Projects: m.Projects})
		}
	}
	d.SameAs = a.sameAs()
	d.Terms = a.terms(&d, a.stored.Load())
	return d, true
}

// stateVersion returns the version of the volume's settings on this server.
func (a *Archiver) stateVersion() archive.StateVersion {
	r := cmp.Or(a.v.Roster(), new(roster.Roster))
	metadata := a.host.Service.metadata()
	entry, _ := metadata.Volume(a.v.UUID())
	stored := cmp.Or(a.stored.Load(), new(archive.Description))
	return archive.StateVersion{Naming: entry.Change, Epoch: r.Epoch, Roster: r.Number, Projects: metadata.ProjectList().Version.Number,
		Share: sharemeta.VersionIn(metadata, a.v.UUID(), stored.StateVersion.Share), Templates: metadata.TemplateList().Version}
}

// optionsOf returns a volume's options for its description. It names the servers of copies and witnesses only if
// healing is off, because otherwise the cluster replaces them by itself.
func optionsOf(r *roster.Roster, historySeconds int64, shared bool) option.Values {
	all := option.Described(r, shared, historySeconds)
	ids := map[roster.Role][]string{}
	for _, m := range r.Members {
		ids[m.Role] = append(ids[m.Role], m.ID.String())
	}
	names := map[string]roster.Role{option.Async: roster.Async}
	if r.Placement.HealAfter == 0 {
		names[option.Servers] = roster.Copy
		names[option.Witnesses] = roster.Witness
	}
	for name, role := range names {
		if len(ids[role]) > 0 {
			all[name] = strings.Join(slices.Sorted(slices.Values(ids[role])), ",")
		}
	}
	all[option.Copies] = strconv.Itoa(max(1, min(r.Count(roster.Copy), r.Lasting()-r.Count(roster.Witness))))
	return all
}

// replacement returns the description that must replace stored, or nil if stored already agrees with own, this server's
// view. For a volume with backup=no it creates no description, and updates only the name and the options of an existing
// one.
func replacement(stored *archive.Description, own archive.Description) *archive.Description {
	if own.LeftOut() {
		if stored == nil {
			return nil
		}
		own.Size = stored.Size
		own.Snapshots = stored.Snapshots
		own.Unwritten = stored.Unwritten && own.Unwritten
	}
	if stored == nil {
		return &own
	}
	own.Created = stored.Created
	own.SameAs = stored.SameAs.With(own.SameAs)
	own.Unwritten = own.Unwritten && stored.Unwritten // a server with a preallocated image cannot tell that the volume was never written to
	same := func(a, b archive.Snapshot) bool {        // ignores the exact time of expiry, because each server estimates it differently
		return idOf(a) == idOf(b) && a.Name == b.Name && a.Held == b.Held && a.AdminHeld == b.AdminHeld && a.Expires.IsZero() == b.Expires.IsZero()
	}
	if own.Cluster == stored.Cluster && own.Name == stored.Name && own.Size == stored.Size && own.Unwritten == stored.Unwritten && stored.Removed.IsZero() &&
		own.Claim == stored.Claim && maps.Equal(own.Options, stored.Options) && slices.EqualFunc(own.Snapshots, stored.Snapshots, same) && own.Continues.Equal(stored.Continues) &&
		slices.Equal(own.Terms, terms.Merge(stored.Terms)) && own.ProjectID == stored.ProjectID && own.Project == stored.Project &&
		own.Share.Equal(stored.Share) && own.SameAs == stored.SameAs && directory.CompareEncoded(own.Templates, stored.Templates) == 0 {
		return nil
	}
	return &own
}

// awaitsDescription reports whether a restored volume or an activated standby must store its description before it
// uploads its first records. Only the description names the volume's predecessor, so a reader of the archive that found
// a manifest without the description would take the volume for a new one.
func (a *Archiver) awaitsDescription() bool {
	end, _ := a.up.End()
	stored := a.stored.Load()
	origin := a.origin()
	return end.Seq == 0 && origin != nil && (stored == nil || !stored.Continues.Equal(origin))
}

// isLater reports whether stored was made from a later state of the volume than own.
func isLater(stored, own *archive.Description) bool {
	return stored.StateVersion.IsAfter(own.StateVersion) || stored.StateVersion.Epoch == own.StateVersion.Epoch && stored.Number > own.Number
}

// describeStep keeps the volume's description in the archive current. The server's heartbeat lists the volume as alive
// only while this step succeeds.
func (a *Archiver) describeStep(ctx context.Context) error {
	confirmed, err := a.tendDescription(ctx)
	a.confirm(confirmed)
	a.retainUnlocked()
	return err
}

// tendDescription reads the stored description and updates it, if it or the volume has changed. It returns a
// confirmation for the server's heartbeat, or nil if this server does not archive the volume.
func (a *Archiver) tendDescription(ctx context.Context) (_ *confirmation, err error) {
	if left := a.leftOut(); left != "" && left != noBackup {
		return nil, nil
	}
	own, ok := a.own(ctx)
	if !ok {
		return nil, nil
	}
	status, err := a.v.StatusSoon(ctx)
	if err != nil || !maySend(&status) {
		return nil, err
	}
	if !a.shared.Swap(status.Config.Shared) && status.Config.Shared {
		return a.tendDescription(ctx)
	}
	defer func() { a.publishDescribed(ctx, err) }()
	now := time.Now()
	d := &a.describing
	if a.isSender() && (a.rereadDescription.Swap(false) || now.Sub(d.read) >= describeAgain || replacement(a.stored.Load(), own) != nil) {
		d.read = time.Time{} // so that the next step tries again if this attempt fails
		if err := a.storeDescription(ctx, own, now, status.State == health.Suspended); err != nil {
			return nil, err
		}
		d.read = now
	}
	if own.LeftOut() {
		return nil, nil
	}
	return &confirmation{volume: a.v.UUID(), epoch: own.StateVersion.Epoch, suspended: status.State == health.Suspended, time: now}, nil
}

func (a *Archiver) storeDescription(ctx context.Context, own archive.Description, now time.Time, suspended bool) error {
	d := &a.describing
	var unannounced error
	change := func(stored *archive.Description) *archive.Description {
		if stored == nil && a.stored.Load() != nil { // the store has lost the description, and may have lost other objects too
			a.auditWanted.Store(true)
		}
		if stored == nil && !own.LeftOut() {
			unannounced = a.host.Service.announce(ctx, a.o.Store, a.v.UUID(), own.Written)
			if unannounced != nil {
				return nil
			}
			own.Created = a.created()
			if known := a.stored.Load(); known != nil { // it has the volume's oldest names
				own.Terms = a.terms(&own, known)
				return cmp.Or(replacement(known, a.withOthers(ctx, own, known)), renewed(*known, &own))
			}
		}
		own.Terms = a.terms(&own, stored)
		next := replacement(stored, a.withOthers(ctx, own, stored))
		if next == nil || stored == nil || !isLater(stored, next) {
			d.later = time.Time{}
			return next
		}
		if d.later.IsZero() || suspended {
			d.later = now
		}
		if now.Sub(d.later) < laterDescriptionWait {
			return nil
		}
		return next
	}
	stored, err := a.archive().Describe(ctx, change)
	if errors.Is(err, objstore.ErrCold) && !suspended { // a suspended server may not know the volume's present state
		stored, err = a.archive().DescribeAnew(ctx, change)
	}
	if err == nil {
		waited := a.awaitsDescription()
		before := a.stored.Swap(stored)
		if before == nil || before.SameAs == nil && stored != nil && stored.SameAs != nil {
			a.wantRetention()
		}
		if waited && !a.awaitsDescription() {
			a.job.Wake()
		}
	}
	return cmp.Or(err, unannounced)
}

// renewed returns the description known as the server of own stores it again.
func renewed(known archive.Description, own *archive.Description) *archive.Description {
	known.Server, known.Written = own.Server, own.Written
	return &known
}

// created returns the time of the volume's first record, or zero if the journal no longer has that record.
func (a *Archiver) created() time.Time {
	first, err := a.v.Records(1, 1, 1, 0)
	if err != nil {
		return time.Time{}
	}
	return time.Unix(0, first[0].Time).UTC()
}

// withOthers returns own, this server's description, plus the snapshots in stored that only other servers have or may
// have. That keeps them in the archive, because a new copy of the volume learns of older snapshots late.
func (a *Archiver) withOthers(ctx context.Context, own archive.Description, stored *archive.Description) archive.Description {
	if stored == nil || own.LeftOut() {
		return own
	}
	unknown := slices.DeleteFunc(slices.Clone(stored.Snapshots), func(s archive.Snapshot) bool {
		return slices.ContainsFunc(own.Snapshots, func(o archive.Snapshot) bool { return o.Name == s.Name })
	})
	if len(unknown) > 0 {
		own.Snapshots = append(a.remaining(ctx, unknown), own.Snapshots...)
		slices.SortFunc(own.Snapshots, func(a, b archive.Snapshot) int { return cmp.Compare(a.Number, b.Number) })
	}
	return own
}

func (a *Archiver) publishDescribed(ctx context.Context, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.describeFailure = ""
	if err != nil && ctx.Err() == nil {
		a.describeFailure = err.Error()
	}
}

// described returns, for the status, whether the archive has the current description and all named snapshots. It also
// updates the timer of how long the archive has lacked them.
func (a *Archiver) described(ctx context.Context, now time.Time) *client.DescriptionStatus {
	st := new(client.DescriptionStatus)
	own, ok := a.own(ctx)
	current := ok && replacement(a.stored.Load(), own) == nil
	if current {
		st.Number = uint64(min(own.Number, a.announcedNumber()))
	}
	list := a.namedSnapshots()
	timeline, _ := a.up.Timeline()
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, s := range list {
		if !own.Unwritten && !a.sharedState().Covers(s.Number) && !s.Lost && a.coverLocked(s.Snapshot, timeline) == restore.Uncovered {
			st.Snapshots = append(st.Snapshots, s.Name)
		}
	}
	if !ok || current && (st.Snapshots == nil || a.makingBase || a.copiesSnapshot) {
		a.outdatedSince = time.Time{}
		return st
	}
	if a.outdatedSince.IsZero() {
		a.outdatedSince = now
	}
	st.LagSeconds = now.Sub(a.outdatedSince).Seconds()
	return st
}
