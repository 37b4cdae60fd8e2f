package standby

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/backupmeta"
	"github.com/blockrepl/blockrepl/blockrepl/backup/settingsync"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a job on the acting server, the follow command, and an activation. Does: says whose projects, revocations
// and audit trail a follow policy brings along. Goes to: package settingsync.

// settingsEvery is the interval at which a standby site reads the settings of the followed archives.
const settingsEvery = time.Minute

// adoptSettings takes over the settings of the other clusters whose volumes a policy selects in c, which may be nil.
func (s *Service) adoptSettings(ctx context.Context, policy *backupmeta.Follow, c *catalog, dryRun bool) settingsync.Result {
	if !policy.WithSettings || c == nil {
		return settingsync.Result{}
	}
	return s.adoptSettingsFor(ctx, policy, c, s.pollVolumes(ctx), dryRun)
}

func (s *Service) adoptSettingsFor(ctx context.Context, policy *backupmeta.Follow, c *catalog, locals []local, dryRun bool) settingsync.Result {
	p, err := s.open(policy)
	if err != nil {
		return settingsync.Result{Err: err}
	}
	a := settingsync.NewAdoption(settingsync.Archive{Store: p.store, Key: p.key}, dryRun)
	for _, e := range c.Entries {
		if _, own := s.server.Directory().Metadata().Volume(e.Volume); !own && e.Removed.IsZero() && matches(policy.Patterns, e.Name) {
			a.AddCluster(e.Cluster)
		}
	}
	for _, l := range locals {
		a.Movable[l.ID] = l.follows(policy) || l.Standby != nil && l.Standby.Phase == writers.Superseded
		if !l.follows(policy) {
			continue
		}
		if e := c.Entry(l.Standby.Source.Volume); e != nil {
			a.AddCluster(e.Cluster)
			a.AddVolume(e)
		}
	}
	return a.Run(ctx, s.server)
}

// lastSettingsRoute runs on the acting server, which has the catalogs. It comes after the activations, so that no volume
// waits for the settings.
var lastSettingsRoute = relay.Route[lastSettingsRequest, *client.AdoptedSettings]{Path: "/peer/standby/settings", Long: true}

type lastSettingsRequest struct {
	Activated     map[record.VolumeID]bool `json:"activated"`
	IgnoreArchive bool                     `json:"ignore_archive,omitempty"`
	DryRun        bool                     `json:"dry_run,omitempty"`
}

func (a *activating) fetchLastSettings(ctx context.Context) *client.AdoptedSettings {
	d := a.server.Directory()
	if !slices.ContainsFunc(backupmeta.Follows(d.Metadata()), func(o backupmeta.Follow) bool { return o.WithSettings }) {
		return nil
	}
	q := lastSettingsRequest{Activated: map[record.VolumeID]bool{}, IgnoreArchive: a.q.IgnoreArchive || a.found.Unread != "", DryRun: a.q.DryRun}
	for id, x := range a.results {
		q.Activated[id] = x.Failure == "" && x.Skipped == "" && !x.Already
	}
	report, err := lastSettingsRoute.Call(ctx, a.server.Relay, cmp.Or(d.View().Acting().ID, a.server.ID()), q)
	if err != nil {
		return settingsync.Result{Err: err}.Report()
	}
	return report
}

// adoptLastSettings serves lastSettingsRoute. It reads the settings for up to answerWait, and then publishes templates.
func (s *Service) adoptLastSettings(ctx context.Context, q lastSettingsRequest) (*client.AdoptedSettings, error) {
	locals := asBeforeActivation(s.pollVolumes(ctx), q.Activated)
	soon, cancel := context.WithTimeout(ctx, answerWait)
	defer cancel()
	var all settingsync.Result
	for _, policy := range backupmeta.Follows(s.server.Directory().Metadata()) {
		c := s.discovery.catalogs.newest(policy.ID)
		activated := slices.DeleteFunc(slices.Clone(locals), func(l local) bool { return !q.Activated[l.ID] || !l.follows(&policy) })
		if !policy.WithSettings || c == nil || policy.Stopped && len(activated) == 0 {
			continue
		}
		if !q.IgnoreArchive {
			all.Add(s.adoptSettingsFor(soon, &policy, c, locals, q.DryRun))
		}
		for _, l := range activated {
			if e := c.Entry(l.Standby.Source.Volume); e != nil && !q.DryRun {
				all.Add(settingsync.AdoptTemplates(ctx, s.host, operation.At{Volume: l.Name, ID: l.ID}, &e.Description))
			}
		}
	}
	return all.Report(), nil
}

// asBeforeActivation shows the activated volumes as standbys, because they must still follow their sources' projects.
func asBeforeActivation(locals []local, activated map[record.VolumeID]bool) []local {
	for i, l := range locals {
		if activated[l.ID] && l.Standby != nil {
			locals[i].Standby = new(*l.Standby)
			locals[i].Standby.Phase = writers.Following
		}
	}
	return locals
}

// followSettings is the step of settingsJob.
func (s *Service) followSettings(ctx context.Context) error {
	var all settingsync.Result
	for _, policy := range s.actedPolicies() {
		all.Add(s.adoptSettings(ctx, &policy, s.discovery.catalogs.newest(policy.ID), false))
	}
	s.adopted.Store(&all)
	return all.Err
}

// actedPolicies returns the policies that this server carries out now.
func (s *Service) actedPolicies() []backupmeta.Follow {
	d := s.server.Directory()
	return slices.DeleteFunc(backupmeta.Follows(d.Metadata()), func(o backupmeta.Follow) bool { return o.Stopped || !o.WithSettings || !d.View().Acting().Self })
}

// SettingsFindings returns what an activation would lack of the followed archives' settings, as last found.
func (s *Service) SettingsFindings() (list []client.Finding) {
	last := s.adopted.Load()
	if last == nil || len(s.actedPolicies()) == 0 {
		return nil
	}
	if why, _ := s.Trouble(); why == "" && last.Err != nil && s.settingsJob.State().Failures >= troubleAfter {
		list = append(list, finding.New(finding.UnfollowedSettings, "the settings of a followed archive cannot be taken over: "+last.Err.Error(),
			finding.Manual("remove the cause")))
	}
	for _, p := range last.Problems {
		if p.Urgent {
			list = append(list, finding.New(finding.UnfollowedSettings, p.Text, p.Next))
		}
	}
	return list
}

// Archives opens the archives that the cluster follows, or else those that it has followed.
func (s *Service) Archives() (list []settingsync.Archive, _ error) {
	policies := backupmeta.Follows(s.server.Directory().Metadata())
	follows := slices.ContainsFunc(policies, func(o backupmeta.Follow) bool { return !o.Stopped })
	for _, policy := range policies {
		if policy.Stopped && follows {
			continue
		}
		p, err := s.open(&policy)
		if err != nil {
			return nil, err
		}
		list = append(list, settingsync.Archive{Store: p.store, Key: p.key})
	}
	return list, nil
}
