package standby

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/backupmeta"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/team/quota"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a job on the acting server (the one that does the cluster-wide jobs), the follow command, and an
// activation. Does: gives each volume of a followed archive a standby under its name, and stores what is still wrong as
// the findings of the follow policy (rule H5). Goes to: provide.go for new standbys; the status and an activation read
// the findings, even when the archive is gone.
//
// Two servers may act at once. That is safe, because they choose the same names, and the directory grants each name to
// only one of them.

// troubleAfter is how often in a row the search for new archived volumes must fail before the status shows the error.
const troubleAfter = 3

// discovery is the state of the job that searches the followed archives for new and renamed volumes.
type discovery struct {
	job *jobs.Job
	// lock is held while a pass creates or renames standbys, because the background job would otherwise race with an
	// operator's command.
	lock chan struct{}
	// activations counts the activate commands that wait for lock or hold it. While there are any, other passes
	// postpone the creation of standbys.
	activations atomic.Int32
	catalogs    catalogs
}

// pass is one attempt to create and rename standbys until the cluster matches a follow policy.
type pass struct {
	*Service
	policy  *backupmeta.Follow
	catalog *catalog              // nil if the archive cannot be read
	command *client.FollowRequest // nil unless the operator's follow command runs this pass
	dryRun  bool
	creates bool                       // the pass creates standbys and changes their sources; if false, it only renames them
	yields  bool                       // the pass creates no standby while an activation waits
	renamed map[record.VolumeID]string // by standby, the new name of its source; see wishesAsFound

	// The fields below hold the cluster's volumes and the plan for them. The method refresh fills them.
	here     *site
	pairings []pairing
	naming   naming
	layout   *layout

	why map[record.VolumeID]string // why a rename or a creation has failed, by standby or by source
}

// run renames and creates standbys, and stores what is still wrong. If the pass may create standbys, report has an
// entry for each archived volume that it has dealt with. The caller holds discovery.lock.
func (p *pass) run(ctx context.Context) (report []client.FollowedVolume, found backupmeta.Findings) {
	ctx = quota.FromArchive(ctx, p.server.ID())
	p.why = map[record.VolumeID]string{}
	p.refresh(ctx)
	p.settleNames(ctx)
	if p.catalog != nil && p.creates {
		var changed bool
		report, changed = p.provide(ctx)
		if changed && !p.dryRun {
			p.refresh(ctx)
			p.settleNames(ctx)
			p.updateNames(report)
		}
	}
	return report, p.storeFindings(ctx)
}

// refresh polls the servers for their volumes, and recomputes which standby follows which source under which name.
func (p *pass) refresh(ctx context.Context) {
	locals := p.pollVolumes(ctx) // poll first, so that the metadata also lists every volume that the poll has missed
	p.here = newSite(p.server.Directory().Metadata(), locals)
	p.layout = newLayout(p.here)
	if stored, ok := backupmeta.FollowIn(p.here.metadata, p.policy.ID); ok {
		p.policy.Findings = stored.Findings
	}
	var sources []source
	if p.catalog != nil {
		sources = sourcesOf(p.catalog, p.here.metadata)
	}
	if len(sources) == 0 { // an empty mount point or a wiped bucket must not erase the findings
		p.naming = wishesAsFound(p.policy, p.here, p.renamed)
		p.pairings = nil
		return
	}
	p.pairings = pair(p.policy, sources, p.here, p.command != nil)
	p.naming = wishesOfArchive(p.policy, sources, p.pairings, p.here)
	for _, x := range p.pairings {
		if x.wait != nil {
			p.why[x.source.Volume] = x.wait.Error()
		}
	}
	for _, w := range p.catalog.unreadable {
		if _, own := p.here.metadata.Volume(w.Source); !own && !p.policy.Stopped && p.here.bySource[w.Source] == nil && p.here.byFamily[w.Source] == nil {
			p.naming.wishes = append(p.naming.wishes, w)
		}
	}
}

// settleNames renames standbys after their sources. It first stores the wanted names in the directory, so that any
// server can finish the renames without the archive.
func (p *pass) settleNames(ctx context.Context) {
	planned := p.naming.planRenames(p.policy, p.here)
	if p.dryRun || len(planned.renames) == 0 {
		p.layout = planned
		return
	}
	p.storeFindings(ctx)
	for _, r := range planned.renames {
		_, err := server.RenameRoute.On(r.from, r.volume).Command(ctx, p.server.Relay, p.server.ID(), client.RenameRequest{To: r.to})
		if err != nil {
			p.why[r.volume] = cmp.Or(p.why[r.volume], fmt.Sprintf("the rename of %s to %s has failed: %v", r.from, r.to, err))
		}
	}
	p.refresh(ctx)
}

// updateNames replaces the volume names in a report by the names that the standbys have now.
func (p *pass) updateNames(report []client.FollowedVolume) {
	for i := range report {
		var id record.VolumeID
		if r := &report[i]; id.UnmarshalText([]byte(r.SourceUUID)) == nil && p.here.bySource[id] != nil {
			r.Volume = p.here.bySource[id].Name
		}
	}
}

// storeFindings works out which standbys are missing, misnamed or spare, and stores that list with the policy if it has
// changed. It returns the full list, although the directory may have room for only a part.
func (p *pass) storeFindings(ctx context.Context) backupmeta.Findings {
	found := p.naming.findings(p.policy, p.layout, p.why)
	d := p.server.Directory()
	stored, ok := backupmeta.FollowIn(d.Metadata(), p.policy.ID)
	if !ok || p.dryRun || ctx.Err() != nil { // a canceled poll has missed volumes, so its findings are not stored
		return found
	}
	if next, changed := stored.WithFindings(found); changed {
		if err := d.Commit(ctx, true, next.Entry()); err != nil { // the next pass tries again
			p.server.Logger().Info("cannot store the list of followed volumes that lack a standby; retrying", "err", err)
		}
	}
	return found
}

// policyError is a failure to follow an archive that the policy's stored findings do not show, such as an unreadable
// catalog.
type policyError struct {
	error
	policy backupmeta.Follow
}

// discover creates and renames standbys for all followed archives. It is a periodic job that works only on the acting
// server. It never turns an existing volume into a standby: only the follow command does.
func (s *Service) discover(ctx context.Context) error {
	if !s.server.Directory().View().Acting().Self {
		return nil
	}
	var unread, unmet error
	for _, policy := range backupmeta.Follows(s.server.Directory().Metadata()) {
		if policy.Stopped {
			continue
		}
		c, err := s.readCatalog(ctx, &policy, reading{routine: true})
		if err == nil {
			err = c.Damage
		}
		if err != nil && unread == nil {
			unread = policyError{err, policy}
		}
		p := &pass{Service: s, policy: &policy, catalog: c, creates: true, yields: true}
		report, found, err := p.runWithLock(ctx)
		if err != nil {
			return err
		}
		if i := slices.IndexFunc(report, func(v client.FollowedVolume) bool { return v.Failure != "" }); i >= 0 && len(found.Unmet) == 0 {
			unread = cmp.Or(unread, error(policyError{fmt.Errorf("volume %s: %s", report[i].Source, report[i].Failure), policy}))
		}
		if len(found.Unmet) > 0 {
			unmet = cmp.Or(unmet, fmt.Errorf("volume %s has no standby under its name: %s", nameOf(found.Unmet[0]), found.Unmet[0].Why))
		}
	}
	return cmp.Or(unread, unmet)
}

// runWithLock takes discovery.lock, and then runs the pass with the newest policy and catalog.
func (p *pass) runWithLock(ctx context.Context) (report []client.FollowedVolume, found backupmeta.Findings, _ error) {
	if err := clock.Take(ctx, p.discovery.lock); err != nil {
		return nil, found, err
	}
	defer func() { <-p.discovery.lock }()
	if now, ok := backupmeta.FollowIn(p.server.Directory().Metadata(), p.policy.ID); ok {
		p.policy = &now
	}
	if p.catalog != nil {
		p.catalog = p.discovery.catalogs.newest(p.policy.ID) // an older catalog would undo the renames of another pass
	}
	report, found = p.run(ctx)
	return report, found, ctx.Err()
}

// nameOf returns the name of the archived volume that w is about, or the beginning of its UUID if the name is
// unreadable.
func nameOf(w backupmeta.Wish) string { return cmp.Or(w.Name, fmt.Sprintf("%.8s", w.Source)) }

// Trouble returns why this server cannot tell whether each volume of a followed archive has a standby, and advice for
// the operator. Both are empty if all is well.
func (s *Service) Trouble() (why string, next client.Advice) {
	st := s.discovery.job.State()
	if e, ok := errors.AsType[policyError](st.Err); ok && st.Failures >= troubleAfter {
		return "volumes of a followed archive may lack a standby: " + e.Error(), finding.Advise("remove the cause; to see whether it is gone: %v", followCommand(&e.policy, "--dry-run"))
	}
	return "", finding.None
}

// Missing returns the volumes of the followed archives that have no standby, as last found.
func (s *Service) Missing() (list []client.MissingStandby) {
	for _, policy := range backupmeta.Follows(s.server.Directory().Metadata()) {
		if policy.Stopped {
			continue
		}
		for _, w := range policy.Findings.Unmet {
			if w.Standby.IsZero() {
				list = append(list, client.MissingStandby{Name: nameOf(w), SourceUUID: w.Source.String(), Reason: w.Why})
			}
		}
		if n := policy.Findings.Omitted; n > 0 {
			list = append(list, client.MissingStandby{Reason: whyOmitted(n)})
		}
	}
	return list
}

func whyOmitted(n int) string {
	return fmt.Sprintf("%d further volumes have no standby, or none under their name", n)
}

// catalogWait bounds the reading of the catalogs before the first standbys are activated.
const catalogWait = 15 * time.Second

// arrangeRoute renames, and optionally creates, standbys before an activation. It runs on the acting server, because
// that server has the archives' catalogs cached.
var arrangeRoute = relay.Route[arrangeRequest, arrangement]{Path: "/peer/standby/arrange", Long: true}

type arrangeRequest struct {
	IgnoreArchive bool                       `json:"ignore_archive,omitempty"`
	Create        bool                       `json:"create,omitempty"`
	DryRun        bool                       `json:"dry_run,omitempty"`
	Renamed       map[record.VolumeID]string `json:"renamed,omitempty"` // by standby, the new name of its source; see wishesAsFound
}

// arrangement is the answer of arrangeRoute: the standbys' names, and what is still wrong after the renames and
// creations.
type arrangement struct {
	backupmeta.Findings
	// Names holds each standby's name after the renames, or in a dry run the name that it would get.
	Names map[record.VolumeID]string `json:"names,omitempty"`
	// Planned lists the sources that would get a standby, in a dry run.
	Planned []string `json:"planned,omitempty"`
	// Unread is why a followed archive could not be read, or "". Archives of stopped policies do not count.
	Unread string `json:"unread,omitempty"`
	// Slow is set if reading the archives' catalogs ran out of time, as it does when a catalog is large.
	Slow bool `json:"slow,omitempty"`
	// Unlisted names the sources that the store's listings do not show yet.
	Unlisted []string `json:"unlisted,omitempty"`
}

// arrange serves arrangeRoute. It includes stopped policies that still have standbys, because an activation reads their
// archives too.
func (s *Service) arrange(ctx context.Context, q arrangeRequest) (r arrangement, _ error) {
	s.discovery.activations.Add(1)
	defer s.discovery.activations.Add(-1)
	policies := backupmeta.Follows(s.server.Directory().Metadata())
	locals := s.pollVolumes(ctx)
	policies = slices.DeleteFunc(policies, func(o backupmeta.Follow) bool {
		return o.Stopped && !slices.ContainsFunc(locals, func(l local) bool { return l.follows(&o) })
	})
	catalogs := make([]*catalog, len(policies))
	failures := make([]error, len(policies))
	if !q.IgnoreArchive {
		ctx := ctx
		if !q.Create { // the standbys that are ready must not wait for a large catalog
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, catalogWait)
			defer cancel()
		}
		how := reading{impatient: true, afresh: len(q.Renamed) > 0}
		jobs.Each(policies, commandsMax, func(i int, _ backupmeta.Follow) { catalogs[i], failures[i] = s.readCatalog(ctx, &policies[i], how) })
		r.Slow = ctx.Err() != nil
	}
	r.Names = map[record.VolumeID]string{}
	for i := range policies {
		p := &pass{Service: s, policy: &policies[i], catalog: catalogs[i], dryRun: q.DryRun, creates: q.Create && !policies[i].Stopped, renamed: q.Renamed}
		report, found, err := p.runWithLock(ctx)
		if err != nil {
			return r, err
		}
		for _, v := range report {
			if q.DryRun && v.Action == client.FollowCreates && v.Failure == "" && v.Volume == v.Source {
				r.Planned = append(r.Planned, v.Source)
				found.Unmet = slices.DeleteFunc(found.Unmet, func(w backupmeta.Wish) bool { return w.Source.String() == v.SourceUUID })
			}
		}
		r.Unmet, r.Spare, r.Omitted = append(r.Unmet, found.Unmet...), append(r.Spare, found.Spare...), r.Omitted+found.Omitted
		for _, l := range p.here.locals {
			if l.follows(p.policy) {
				r.Names[l.ID] = l.Name
			}
		}
		maps.Copy(r.Names, p.layout.names)
		if failures[i] != nil && !policies[i].Stopped {
			r.Unread = cmp.Or(r.Unread, failures[i].Error())
		}
		for _, x := range p.pairings {
			if x.source.Unlisted && !x.source.Unwritten && x.action != client.FollowConverts {
				r.Unlisted = append(r.Unlisted, x.source.Name)
			}
		}
	}
	return r, nil
}
