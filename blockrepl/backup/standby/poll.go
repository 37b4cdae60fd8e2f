package standby

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/backupmeta"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: arrange.go and the commands. Does: asks the servers for the cluster's volumes, and reads the catalog of a
// followed archive. Goes to: match.go.

// localsRoute returns the volumes of which a server has a copy.
var localsRoute = relay.Route[relay.None, []local]{Path: "/peer/standby/volumes"}

func (s *Service) locals(context.Context, relay.None) (list []local, _ error) {
	for _, v := range s.server.Volumes() {
		if st := v.State(); st.HasCopy && !st.Roster.IsZero() && !s.server.Lifecycle().IsStale(v) {
			l := local{ID: v.UUID(), Name: v.Name(), Standby: v.Standby()}
			l.Uncommitted = l.Standby != nil && l.Standby.Seq > st.Committed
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

// pollVolumes asks all servers for their volumes, and returns them sorted by name. For each volume it prefers the
// master's report, and otherwise takes the report with the newest standby state.
func (s *Service) pollVolumes(ctx context.Context) []local {
	seq := func(l local) record.Seq { return cmp.Or(l.Standby, &writers.Standby{}).Seq }
	replies := localsRoute.Within(answerWait).All(ctx, s.server.Relay, s.workers(), relay.None{})
	all := map[record.VolumeID]local{}
	metadata := s.server.Directory().Metadata()
	for _, r := range replies {
		for _, l := range r.Answer {
			v, listed := metadata.Volume(l.ID)
			if listed && (v.State == directory.Removed || v.State == directory.Gone) {
				continue
			}
			if listed && !v.Pending { // a member learns of a rename later than the directory
				l.Name = v.Name
			}
			if other, seen := all[l.ID]; !seen || !l.Master.IsZero() || other.Master.IsZero() && seq(l) > seq(other) {
				all[l.ID] = l
			}
		}
	}
	return slices.SortedFunc(maps.Values(all), func(a, b local) int { return cmp.Or(cmp.Compare(a.Name, b.Name), slices.Compare(a.ID[:], b.ID[:])) })
}

func errNoMaster(l *local) error {
	return fault.Because(client.CauseUnavailable, finding.Errorf("volume %s has no master that serves it; see `%v`", l.Name, finding.Run("status", l.Name)))
}

// atMaster calls a route on a volume's master.
func atMaster[Request, Report any](ctx context.Context, s *Service, rt relay.Route[Request, Report], l *local, q Request) (none Report, err error) {
	if l.Master.IsZero() {
		return none, errNoMaster(l)
	}
	return rt.On(l.Name, l.ID).Command(ctx, s.server.Relay, l.Master, q)
}

// catalog is a cached list of an archive's volumes, with what is needed to tell whether it is still current. It is
// immutable.
type catalog struct {
	*inventory.Catalog
	// unreadable holds a finding, without a name, for each archived volume that is too damaged to be listed.
	unreadable []backupmeta.Wish
	// undescribed holds the activated standbys whose description is missing, so that they look like new volumes.
	undescribed     []record.VolumeID
	digest, version uint64    // the digest of the store's listings, and the policy's version, when the catalog was read
	began           time.Time // when the reading began
	watch           *watch    // the open archive from which the catalog was read
	beats           uint64    // the digest of the servers' heartbeats just before the reading
	damaged         bool      // a volume that the key opens cannot be read, or only in part
	vouched         bool      // a server heartbeat covers every volume that is not removed, and would show a change
}

// catalogs caches the newest catalog of each followed archive, by policy id.
type catalogs struct {
	mu       sync.Mutex // guards byPolicy
	byPolicy map[string]*catalog
}

func (all *catalogs) newest(policy string) *catalog {
	all.mu.Lock()
	defer all.mu.Unlock()
	return all.byPolicy[policy]
}

func (all *catalogs) keep(policy string, c *catalog) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.byPolicy == nil {
		all.byPolicy = map[string]*catalog{}
	}
	if other := all.byPolicy[policy]; other == nil || !c.began.Before(other.began) {
		all.byPolicy[policy] = c
	}
}

// catalogKept is how long a cached catalog is reused while the store's listings do not change. It is limited because
// listings may lag, and do not show a new name that only a manifest has.
const catalogKept = 5 * time.Minute

// catalogListEvery is the interval at which the background job lists the archive, while the heartbeats cover all
// volumes and show no change.
const catalogListEvery = 25 * time.Second

// reading holds the options of readCatalog.
type reading struct {
	impatient bool // give up as soon as one object takes longer than answerWait
	afresh    bool // read the catalog even if the store's listings have not changed
	routine   bool // skip the listing if the heartbeats show no change; for the background job
}

// readCatalog returns the catalog of a policy's archive, from the cache if the archive has not changed.
func (s *Service) readCatalog(ctx context.Context, policy *backupmeta.Follow, how reading) (*catalog, error) {
	p, err := s.open(policy)
	if err != nil {
		return nil, err
	}
	if how.impatient {
		p.store = briefReads{p.store}
	}
	listing, cancel := context.WithTimeout(ctx, answerWait)
	defer cancel()
	var unheard error
	if how.routine { // only the job polls the heartbeats, because a command must not wait behind a follower's poll
		unheard = p.watch.beats.Poll(listing, p.store, p.key, pollGap)
	}
	c := s.discovery.catalogs.newest(policy.ID)
	beats := p.watch.beats.Digest()
	holds := c != nil && c.watch == p.watch && c.version == policy.Version && c.beats == beats && time.Since(c.began) < catalogKept && !how.afresh
	if holds && how.routine && unheard == nil && c.vouched && time.Since(p.watch.listed) < catalogListEvery {
		return c, nil
	}
	listing, cancel = context.WithTimeout(ctx, answerWait)
	defer cancel()
	digest, err := inventory.CatalogDigest(listing, p.store)
	if err != nil {
		return nil, err
	}
	if !holds || c.digest != digest || c.damaged {
		if how.afresh {
			p.watch.catalogs.Forget()
		}
		if c, err = p.readCatalog(ctx); err != nil {
			return nil, err
		}
		c.digest = digest
		c.version = policy.Version
		c.beats = beats
		s.discovery.catalogs.keep(policy.ID, c)
	}
	if how.routine {
		p.watch.listed = time.Now()
	}
	return c, nil
}

// readCatalog reads the list of the archive's volumes. It fails if the archive has volumes and none of them can be
// read, as with a wrong key.
func (p place) readCatalog(ctx context.Context) (c *catalog, err error) {
	c = &catalog{began: time.Now(), watch: p.watch, vouched: true}
	if c.Catalog, err = p.watch.catalogs.Read(ctx, p.store, p.key); err != nil {
		return nil, err
	}
	if len(c.Entries) == 0 && c.Damage != nil {
		return nil, c.FirstDamage
	}
	for _, e := range c.Entries {
		c.damaged = c.damaged || e.Damage != nil
		c.vouched = c.vouched && (!e.Removed.IsZero() || !p.watch.beats.Of(e.Volume).Seen.IsZero())
	}
	for _, id := range slices.SortedFunc(maps.Keys(c.Unreadable), func(a, b record.VolumeID) int { return slices.Compare(a[:], b[:]) }) {
		c.damaged = true
		c.unreadable = append(c.unreadable, backupmeta.Wish{Source: id, Why: "it cannot be read: " + c.Unreadable[id].Error()})
	}
	c.undescribed, err = p.undescribedSuccessors(ctx, c.Catalog)
	return c, err
}

// undescribedSuccessors returns the activated standbys in c that have no description yet. It recognizes them by their
// activation notes, which are written before any other object of a successor.
func (p place) undescribedSuccessors(ctx context.Context, c *inventory.Catalog) (list []record.VolumeID, _ error) {
	if !slices.ContainsFunc(c.Entries, func(e *inventory.Entry) bool { return !e.Described }) {
		return nil, nil
	}
	successors, err := archive.Successors(ctx, p.store, p.key)
	if err != nil && !archive.IsDamage(err) {
		return nil, err
	}
	for _, d := range successors {
		if e := c.Entry(d.Volume); e != nil && !e.Described {
			list = append(list, d.Volume)
		}
	}
	return list, nil
}

// briefReads is a store that gives up the read of an object after answerWait. It suits only small objects.
type briefReads struct{ objstore.Store }

func (b briefReads) Get(ctx context.Context, name string, bytesMax int) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, answerWait)
	defer cancel()
	return b.Store.Get(ctx, name, bytesMax)
}

func (b briefReads) Load(ctx context.Context, name string, bytesMax int) ([]byte, string, error) {
	ctx, cancel := context.WithTimeout(ctx, answerWait)
	defer cancel()
	return b.Store.Load(ctx, name, bytesMax)
}
