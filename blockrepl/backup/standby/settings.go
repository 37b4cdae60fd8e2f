package standby

import (
	"context"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/backupmeta"
	"github.com/blockrepl/blockrepl/blockrepl/backup/settingsync"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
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
	for _, l := range s.pollVolumes(ctx) {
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

// adoptLastSettings is adoptSettings for an activation, which must not wait long.
func (s *Service) adoptLastSettings(ctx context.Context, policies []backupmeta.Follow, catalogs []*catalog, dryRun bool) *client.AdoptedSettings {
	ctx, cancel := context.WithTimeout(ctx, catalogWait)
	defer cancel()
	var all settingsync.Result
	for i := range policies {
		all.Add(s.adoptSettings(ctx, &policies[i], catalogs[i], dryRun))
	}
	return all.Report()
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
