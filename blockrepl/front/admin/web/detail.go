package web

import (
	"cmp"
	"context"
	"maps"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/report/overview"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the page of a volume or server. Does: asks the servers concerned for the facts that the poll of the whole
// cluster omits, once per poll for all browsers. Goes to: volume.go and cluster.go.

const (
	// detailWait bounds the wait for the servers' details. The page names the servers that have not answered by then.
	detailWait = 3 * time.Second
	// detailsMax bounds the cache. The least recently used entry is dropped.
	detailsMax = 64
	// removedEvery is how often the removed copies are listed, which involves every server.
	removedEvery = 30 * time.Second
	// archiveWait bounds the wait for the list of backups.
	archiveWait = 2 * time.Minute
	// jobsEvery is how often the jobs are listed, which also involves every server.
	jobsEvery = 3 * time.Second
)

// detail holds the servers' responses for one page. Browsers share a detail, so it is never changed.
type detail struct {
	at        time.Time
	members   map[string]*client.VolumeStatus
	rates     map[connection]*overview.Rate
	snapshots client.VolumeSnapshots
	events    []client.StateChange
	removed   []client.KeptVolume
	jobs      []client.Job
	missing   []string // explains each failed request
}

// connection identifies a client's connection across polls.
type connection struct {
	server, addr string
	since        int64
}

func connectionOf(server string, c *client.ClientStatus) connection {
	return connection{server, c.Addr, c.Since.UnixNano()}
}

// details caches the servers' responses by page, for all browsers. The zero value is ready to use.
type details struct {
	mu   sync.Mutex
	list []*cached // the most recently used last
}

type cached struct {
	key  string
	mu   sync.Mutex // held during a fetch, for at most detailWait
	last detail
}

// get returns the cached detail for key. It first calls fetch to replace the detail if that was requested before the
// time since.
func (d *details) get(ctx context.Context, key string, since time.Time, fetch func(ctx context.Context, next, last *detail)) detail {
	d.mu.Lock()
	c := &cached{key: key}
	if i := slices.IndexFunc(d.list, func(c *cached) bool { return c.key == key }); i >= 0 {
		c = d.list[i]
		d.list = slices.Delete(d.list, i, i+1)
	}
	d.list = append(d.list[max(0, len(d.list)+1-detailsMax):], c)
	d.mu.Unlock()

	c.mu.Lock()
	defer c.mu.Unlock()
	if c.last.at.Before(since) {
		// Not canceled with this request, because other browsers share the result.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), detailWait)
		defer cancel()
		next := detail{at: time.Now()}
		fetch(ctx, &next, &c.last)
		c.last = next
	}
	return c.last
}

// forget empties the cache, so that the next page shows the effect of a command.
func (d *details) forget() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.list = nil
}

// jobs lists the jobs of all servers.
func (p *Pages) jobs(ctx context.Context, now *sample) detail {
	return p.details.get(ctx, "jobs", now.at.Add(-jobsEvery), func(ctx context.Context, d, _ *detail) {
		list, err := p.api.at("").Jobs(ctx, false)
		if err != nil {
			d.missing = []string{"The jobs are missing: " + err.Error()}
		}
		for _, server := range slices.SortedFunc(maps.Keys(list.Unlisted), client.ByNumber) {
			d.missing = append(d.missing, "The jobs of server "+server+" are missing: "+list.Unlisted[server])
		}
		d.jobs = list.Jobs
	})
}

// removed lists the removed volumes and copies of one server, or of all if server is "".
func (p *Pages) removed(ctx context.Context, now *sample, server string) detail {
	path := "/v1/volumes?here"
	since := now.at
	if server == "" {
		path = "/v1/volumes"
		since = now.at.Add(-removedEvery)
	}
	return p.details.get(ctx, "removed "+server, since, func(ctx context.Context, d, _ *detail) {
		var list client.VolumeList
		if err := p.api.get(ctx, server, path, &list); err != nil {
			d.missing = []string{"Removed copies are missing: " + err.Error()}
		}
		d.removed = list.Removed
	})
}

// volumeDetail fetches the status, events and snapshots of volume v from its members, so this server needs no copy of
// v.
func (p *Pages) volumeDetail(ctx context.Context, now *sample, v *client.ClusterVolume) detail {
	return p.details.get(ctx, "volume "+v.Name, now.at, func(ctx context.Context, d, last *detail) {
		var snapshots sync.WaitGroup
		var err error
		snapshots.Go(func() { d.snapshots, err = p.api.at(v.Server).Snapshots(ctx, v.Name) })
		var members []record.ServerID
		for _, m := range v.Roster {
			if id, bad := record.ParseServerID(m.Server); bad == nil && !now.away(m.Server) {
				members = append(members, id)
			}
		}
		type reply struct {
			status client.Status
			log    client.EventLog
		}
		replies := relay.AskAll(ctx, members, func(ctx context.Context, id record.ServerID) (r reply, err error) {
			if err = p.api.get(ctx, id.String(), "/v1/status?space&volume="+url.QueryEscape(v.Name), &r.status); err == nil {
				r.log, err = p.api.at(id.String()).EventLog(ctx, client.EventQuery{Volume: v.Name})
			}
			return r, err
		})
		snapshots.Wait()
		if err = cmp.Or(err, d.snapshots.CheckCurrent()); err != nil {
			d.missing = append(d.missing, "Snapshots are missing: "+err.Error())
		}
		var log client.EventLog
		d.members = map[string]*client.VolumeStatus{}
		for _, r := range replies {
			if st := r.Answer.status.Volume(v.Name); st != nil {
				d.members[r.From.String()] = st
			}
			if r.Err != nil {
				d.missing = append(d.missing, "Details of server "+r.From.String()+" are missing: "+r.Err.Error())
			}
			log.Servers = append(log.Servers, r.Answer.log.Servers...)
		}
		fetched := func(context.Context, client.EventQuery) (client.EventLog, error) { return log, nil }
		events, _, _ := client.NewEventReader(fetched, client.EventQuery{}).Next(ctx) // Next only drops duplicate events here, and cannot fail
		d.events = newestEvents(events)
		d.rates = clientRates(last, d)
	})
}

// clientRates returns the requests per second of each client connection that appears in both the last poll and the
// next.
func clientRates(last, next *detail) map[connection]*overview.Rate {
	took := next.at.Sub(last.at)
	if took <= 0 || took > 5*pollEvery { // the rate would average over a gap in polling
		return nil
	}
	before := map[connection]client.ClientStatus{}
	rates := map[connection]*overview.Rate{}
	for server, st := range last.members {
		for _, c := range st.Clients {
			before[connectionOf(server, &c)] = c
		}
	}
	for server, st := range next.members {
		for _, c := range st.Clients {
			key := connectionOf(server, &c)
			if old, ok := before[key]; ok && c.Reads >= old.Reads && c.Writes >= old.Writes {
				rates[key] = &overview.Rate{Reads: float64(c.Reads-old.Reads) / took.Seconds(), Writes: float64(c.Writes-old.Writes) / took.Seconds()}
			}
		}
	}
	return rates
}
