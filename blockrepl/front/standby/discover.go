package standby

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/store/archive"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the follow command, and a job on the acting server. Does: gives each volume of a followed archive a
// standby. Goes to: package creation, and convert.go.
//
// Two servers may act at once. They choose the same name, which the directory grants to one of them.

// localsRoute returns the volumes of which a server has a copy.
var localsRoute = relay.Route[relay.None, []local]{Path: "/peer/standby/volumes"}

// troubleAfter is the number of failed searches in a row after which the status names the failure.
const troubleAfter = 3

// discovery is the state of the search for new volumes.
type discovery struct {
	job *jobs.Job
	// turn is held while standbys are provided. The job would otherwise race with the command that has stored the order.
	turn chan struct{}

	mu       sync.Mutex // guards catalogs
	catalogs map[string]catalog
}

// catalog is an archive's catalog as of a digest.
type catalog struct {
	*archive.Catalog
	digest, version uint64 // of the listings, and of the order
}

func (s *Service) locals(context.Context, relay.None) (list []local, _ error) {
	for _, v := range s.server.Volumes() {
		if st := v.State(); st.HasCopy && !st.Roster.IsZero() && !s.server.Lifecycle().IsStale(v) {
			l := local{ID: v.UUID(), Name: v.Name(), Standby: v.Standby()}
			if st.Leads && st.Serving {
				l.Master = s.server.ID()
			}
			list = append(list, l)
		}
	}
	return list, nil
}

// workers returns the servers that answer, and may hold volumes.
func (s *Service) workers() []record.ServerID {
	return s.server.Directory().View().Where(directory.Seen.Works)
}

// survey returns the cluster's volumes by name, each as its master reports it, or else in its newest known state.
func (s *Service) survey(ctx context.Context) []local {
	seq := func(l local) record.Seq { return cmp.Or(l.Standby, &writers.Standby{}).Seq }
	all, table := map[record.VolumeID]local{}, s.server.Directory().Table()
	for _, r := range localsRoute.Within(answerWait).All(ctx, s.server.Relay, s.workers(), relay.None{}) {
		for _, l := range r.Answer {
			if v, ok := table.Volume(l.ID); ok && (v.State == directory.Removed || v.State == directory.Gone) {
				continue
			}
			if other, seen := all[l.ID]; !seen || !l.Master.IsZero() || other.Master.IsZero() && seq(l) > seq(other) {
				all[l.ID] = l
			}
		}
	}
	return slices.SortedFunc(maps.Values(all), func(a, b local) int { return cmp.Or(cmp.Compare(a.Name, b.Name), slices.Compare(a.ID[:], b.ID[:])) })
}

// catalog returns the catalog of an order's archive. It reads that again only if the listings have changed.
func (s *Service) catalog(ctx context.Context, order *directory.Follow) (*archive.Catalog, error) {
	p, err := s.open(order)
	if err != nil {
		return nil, err
	}
	listing, cancel := context.WithTimeout(ctx, answerWait)
	defer cancel()
	digest, err := archive.CatalogDigest(listing, p.store)
	if err != nil {
		return nil, err
	}
	d := &s.discovery
	d.mu.Lock()
	c := d.catalogs[order.ID]
	d.mu.Unlock()
	if c.Catalog != nil && c.digest == digest && c.version == order.Version && c.Damage == nil {
		return c.Catalog, nil
	}
	if c.Catalog, err = archive.ReadCatalog(ctx, p.store, p.key); err != nil {
		return nil, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.catalogs == nil {
		d.catalogs = map[string]catalog{}
	}
	d.catalogs[order.ID] = catalog{c.Catalog, digest, order.Version}
	return c.Catalog, nil
}

// discover is the step of the acting server's job.
func (s *Service) discover(ctx context.Context) error {
	if !s.server.Directory().View().Acting().Self {
		return nil
	}
	_, err := s.discoverAll(ctx)
	return err
}

// discoverAll carries out the standing orders. It turns no existing volume into a standby: only the command does. It
// returns the followed volumes that the store does not list yet.
func (s *Service) discoverAll(ctx context.Context) (unlisted []string, _ error) {
	var failures []error
	for _, order := range s.server.Directory().Table().Follows() {
		if order.Stopped {
			continue
		}
		c, err := s.catalog(ctx, &order)
		if err != nil {
			failures = append(failures, err)
			continue
		}
		if err := clock.Take(ctx, s.discovery.turn); err != nil {
			return unlisted, err
		}
		provided := s.provide(ctx, &order, c, nil)
		<-s.discovery.turn
		for _, v := range provided {
			if v.Failure != "" {
				failures = append(failures, fmt.Errorf("volume %s: %s", v.Source, v.Failure))
			}
			if slices.ContainsFunc(c.Entries, func(e *archive.Entry) bool { return e.Unlisted && !e.Unwritten && e.Volume.String() == v.SourceUUID }) {
				unlisted = append(unlisted, v.Source)
			}
		}
		if c.Damage != nil {
			failures = append(failures, c.Damage)
		}
	}
	if len(failures) > 1 {
		return unlisted, fmt.Errorf("%w (and %d more)", failures[0], len(failures)-1)
	}
	return unlisted, errors.Join(failures...)
}

// Trouble returns why this server fails to give new volumes of a followed archive their standbys, or "".
func (s *Service) Trouble() (why, next string) {
	if st := s.discovery.job.State(); st.Failures >= troubleAfter {
		return "volumes of a followed archive may lack a standby: " + st.Err.Error(), "remove the cause, which `blockrepl backup follow URL --dry-run` shows"
	}
	return "", ""
}

// provide pairs the volumes of an archive with those of the cluster, and acts on that. q is the command, or nil.
func (s *Service) provide(ctx context.Context, order *directory.Follow, c *archive.Catalog, q *client.FollowRequest) []client.FollowedVolume {
	locals := s.survey(ctx) // before the table, which then has all that the survey lacks
	list := pair(order, c, s.server.Directory().Table(), locals)
	if q == nil {
		list = slices.DeleteFunc(list, func(p pairing) bool { return p.action == client.FollowConverts })
	}
	report := make([]client.FollowedVolume, len(list))
	each(len(list), creationsMax, func(i int) {
		p, r := &list[i], &report[i]
		*r = client.FollowedVolume{Volume: p.name, Source: p.source.Name, SourceUUID: p.source.Volume.String(), SourceCluster: p.source.Cluster, SizeBytes: p.source.Size, Action: p.action}
		if err := cmp.Or(p.wait, ctx.Err()); err != nil {
			r.Failure = err.Error()
		} else if err := s.carryOut(ctx, order, p, q, r); err != nil {
			r.Failure = err.Error()
		}
	})
	return report
}

// creationsMax bounds the standbys that are created at a time. More would choose the same servers.
const creationsMax = 2

// carryOut acts on a pairing, and completes its line of the report.
func (s *Service) carryOut(ctx context.Context, order *directory.Follow, p *pairing, command *client.FollowRequest, r *client.FollowedVolume) error {
	q := cmp.Or(command, &client.FollowRequest{})
	first := writers.Standby{Phase: writers.Following, Family: p.source.Family(), Generation: p.source.Generation(),
		Source: writers.Source{Archive: order.ID, Volume: p.source.Volume}}
	conversion := convertRequest{To: first, Disconnect: q.Disconnect, DryRun: q.DryRun}
	if p.action != client.FollowCreates {
		r.Volume = p.volume.Name
		if p.action == client.FollowKeeps && !p.retarget {
			return nil
		}
		var err error
		r.Snapshot, err = atMaster(ctx, s, convertRoute, p.volume, conversion)
		return err
	}
	if p.volume != nil && command != nil { // such as the vol0 of a new cluster
		conversion.Unused = &unused{SizeBytes: p.source.Size, Shared: p.source.Options[option.Shared] == "yes"}
		if _, err := atMaster(ctx, s, convertRoute, p.volume, conversion); err == nil {
			r.Volume, r.Action = p.volume.Name, client.FollowConverts
			return nil
		}
	}
	if old := p.evict; old != nil && q.DryRun {
		return nil
	} else if old != nil {
		if err := s.rename(ctx, cmp.Or(old.Master, s.server.ID()), old.Name, old.ID, asideName(old.Name, old.Standby.Source.Volume)); err != nil {
			return fmt.Errorf("rename the standby of an earlier %s: %w", old.Name, err)
		}
	}
	return s.create(ctx, order, p, &first, q, r)
}

// create creates a standby. Its first roster already keeps clients out.
func (s *Service) create(ctx context.Context, order *directory.Follow, p *pairing, first *writers.Standby, q *client.FollowRequest, r *client.FollowedVolume) error {
	options := func(values option.Values) (o volume.Options, err error) {
		o = volume.Options{Name: p.name, Size: p.source.Size, NoMajority: q.NoMajority}
		if copies := values[option.Copies]; copies != "" && copies != p.source.Options[option.Copies] {
			values = values.Only(option.Except(option.OnDegraded)) // it was chosen for another number of copies
		}
		err = o.Use(values.Only(option.Except(option.History))) // it begins with the first whole state
		o.Template.Settings = o.Template.Settings.With(roster.KeyStandby, first.Birth())
		return o, err
	}
	given := option.Values{}
	if order.Copies > 0 {
		given[option.Copies] = strconv.Itoa(order.Copies)
	}
	servers := roster.Strings(s.server.Directory().View().Where(func(x directory.Seen) bool { return !x.Door }))
	fit, unmet, err := option.Fit(p.source.Options, given, servers, func(values option.Values) error {
		o, err := options(values)
		if err == nil {
			_, err = s.server.PlanVolume(ctx, o, false)
		}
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
		s.server.Logger().Info("standby created", "volume", p.name, "source", r.SourceUUID, "cluster", r.SourceCluster, "unmet", unmet)
	}
	return err
}

func (s *Service) rename(ctx context.Context, at record.ServerID, name string, id record.VolumeID, to string) error {
	_, err := server.RenameRoute.On(name, id).Command(ctx, s.server.Relay, at, client.RenameRequest{To: to})
	return err
}

// atMaster calls a route on a volume's master.
func atMaster[Request, Report any](ctx context.Context, s *Service, rt relay.Route[Request, Report], l *local, q Request) (none Report, err error) {
	if l.Master.IsZero() {
		return none, fmt.Errorf("volume %s has no master that serves it; see `blockrepl status %[1]s`", l.Name)
	}
	return rt.On(l.Name, l.ID).Command(ctx, s.server.Relay, l.Master, q)
}
