package standby

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/backup/backupmeta"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: the pairings of a pass. Does: creates the standbys, or has existing volumes converted. Goes to: package
// creation, and convert.go.

// creationsMax bounds the standbys that are created at a time, because concurrent creations would all choose the same
// servers.
const creationsMax = 2

var errActivationWaits = errors.New("the standby is created after the running activation has finished")

// provide creates or converts a standby for each archived volume that needs one. changed is true if it may have changed
// the cluster's volumes.
func (p *pass) provide(ctx context.Context) (report []client.FollowedVolume, changed bool) {
	list := slices.DeleteFunc(slices.Clone(p.pairings), func(x pairing) bool { return p.command == nil && x.action == client.FollowConverts })
	report = make([]client.FollowedVolume, len(list))
	for i, x := range list {
		e := x.source
		report[i] = client.FollowedVolume{Source: e.Name, SourceUUID: e.Volume.String(), SourceCluster: e.Cluster, SizeBytes: e.Size, Action: x.action}
		if x.action == client.FollowCreates {
			report[i].Volume = p.layout.reserve(e)
		} else {
			report[i].Volume = p.layout.nameOf(x.volume)
		}
		changed = changed || x.wait == nil && (x.action != client.FollowKeeps || x.retarget)
	}
	jobs.Each(list, creationsMax, func(i int, _ pairing) {
		if err := p.carryOut(ctx, &list[i], &report[i]); err != nil {
			report[i].Failure, report[i].Outcome = err.Error(), client.OutcomeOf(err)
			report[i].Cause = operation.FailureOf(err).Body.Cause
		}
	})
	for i, x := range list {
		if x.action == client.FollowCreates && report[i].Failure != "" {
			p.why[x.source.Volume] = report[i].Failure
		} else if r := &report[i]; r.Action == client.FollowCreates && r.Volume != r.Source && p.dryRun {
			r.Misnamed = whyTaken
			p.why[x.source.Volume] = whyTaken
		}
	}
	return report, changed
}

// carryOut creates, converts or redirects the standby of one archived volume, as x plans, and completes its report
// entry r.
func (p *pass) carryOut(ctx context.Context, x *pairing, r *client.FollowedVolume) (err error) {
	if x.action == client.FollowKeeps && !x.retarget {
		return nil
	}
	if err := cmp.Or(x.wait, ctx.Err()); err != nil {
		return err
	}
	q := cmp.Or(p.command, &client.FollowRequest{DryRun: p.dryRun})
	first := writers.Standby{Phase: writers.Following, Family: x.source.Family(), Generation: x.source.Generation(),
		Source: writers.Source{Archive: p.policy.ID, Volume: x.source.Volume}}
	conversion := convertRequest{To: first, Disconnect: q.Disconnect, DryRun: q.DryRun}
	if x.action != client.FollowCreates {
		r.Snapshot, err = atMaster(ctx, p.Service, convertRoute, x.volume, conversion)
		return err
	}
	if x.volume != nil && p.command != nil { // try to reuse an empty volume of that name, such as the vol0 of a new cluster
		conversion.Unused = &unused{SizeBytes: x.source.Size, Shared: x.source.Options[option.Shared] == "yes"}
		// Create a standby only after a clear refusal, because otherwise there might be two.
		if _, err := atMaster(ctx, p.Service, convertRoute, x.volume, conversion); !client.IsRefusal(err) {
			r.Volume = x.volume.Name
			r.Action = client.FollowConverts
			return err
		}
	}
	if p.yields && p.discovery.activations.Load() > 0 {
		return errActivationWaits
	}
	// In a real run a standby would give up the name first, so plan with a free name.
	if p.dryRun && len(p.here.metadata.Holders(r.Volume)) > 0 {
		planned := *r
		planned.Volume = asideName(x.source.Name, x.source.Volume)
		err = p.create(ctx, p.policy, x.source, &first, q, &planned)
		r.Unmet = planned.Unmet
		return err
	}
	return p.create(ctx, p.policy, x.source, &first, q, r)
}

// create creates a standby for the source from. The volume's first roster (membership) already marks it as a standby,
// so no client can ever attach in between.
func (s *Service) create(ctx context.Context, policy *backupmeta.Follow, from source, first *writers.Standby, q *client.FollowRequest, r *client.FollowedVolume) error {
	dataBytes := sync.OnceValue(func() int64 { return s.dataBytesOf(ctx, policy, from) })
	// plan prefers servers with space for the whole size. Otherwise the source's data must fit.
	plan := func(o *volume.Options) error {
		if _, err := s.server.PlanVolume(ctx, *o, false); err == nil {
			return nil
		}
		o.Template.DataBytes = dataBytes()
		_, err := s.server.PlanVolume(ctx, *o, false)
		return err
	}
	options := func(values option.Values) (o volume.Options, err error) {
		o = volume.Options{Name: r.Volume, Size: from.Size, NoMajority: q.NoMajority}
		if copies := values[option.Copies]; copies != "" && copies != from.Options[option.Copies] {
			values = values.Only(option.Except(option.OnDegraded)) // the source's value was chosen for a different number of copies
		}
		// The history is set later, once the standby has a consistent state. So is the group, whose refusal must not cost the standby.
		err = o.Use(values.Only(option.Except(option.History, option.Group)))
		o.Template.Settings = o.Template.Settings.With(roster.KeyStandby, first.Birth())
		if err == nil {
			err = plan(&o)
		}
		return o, err
	}
	given := option.Values{}
	if policy.Copies > 0 {
		given[option.Copies] = strconv.Itoa(policy.Copies)
	}
	servers := roster.Strings(s.server.Directory().View().Where(func(x directory.Seen) bool { return !x.Door }))
	fit, unmet, err := option.Fit(from.Options, given, servers, func(values option.Values) error {
		_, err := options(values)
		return err
	})
	r.Unmet = unmet
	if err != nil || q.DryRun {
		return err
	}
	o, err := options(fit)
	if err == nil {
		_, err = s.server.CreateVolume(ctx, o, false)
	}
	if err == nil {
		s.server.Logger().Info("standby created", "volume", r.Volume, "source", r.SourceUUID, "cluster", r.SourceCluster, "unmet", unmet)
	}
	return err
}
