package web

import (
	"fmt"
	"net/http"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/report/concern"
)

// listing holds the sections that the front page and the page of a server have in common.
type listing struct {
	Troubles     []*trouble
	MoreTroubles int
	Table        *table
	Moves        []client.CopyMove
	Events       []client.StateChange
	Space        spaceSection
}

// newListing builds the table of the volumes that the request's query selects, and lists the problems of those volumes
// and of the given servers.
func newListing(r *http.Request, now *sample, servers []client.ServerStatus) (l listing, err error) {
	if l.Table, err = newTable(now, r.URL.Query()); err != nil {
		return l, err
	}
	l.Troubles, l.MoreTroubles = troubles(servers, l.Table.groups)
	for _, g := range l.Table.groups {
		for _, v := range g.Volumes {
			if v.Move != nil && (v.Move.State == client.MoveRunning || blocksDrain(v.Move)) && len(l.Moves) < rowsMax {
				l.Moves = append(l.Moves, *v.Move)
			}
		}
	}
	l.Troubles = append(l.Troubles, blockedDrains(servers, now.status.ClusterVolumes)...)
	return l, nil
}

// Alarming reports whether the page lists a real problem. Mere notes on healthy volumes, such as a slow server, do not
// count.
func (l *listing) Alarming() bool {
	return slices.ContainsFunc(l.Troubles, func(t *trouble) bool { return t.Kind != client.StateHealthy })
}

// clusterPage is the data of the front page. Its totals cover the whole cluster, even if a filter narrows the table of
// volumes.
type clusterPage struct {
	listing
	// NeedsYou is set exactly if `blockrepl status` would exit with a code other than 0. Well is set if NeedsYou is
	// not, and no server is in trouble either.
	NeedsYou, Well       bool
	Summary              string
	Volumes, Connections int
	SizeBytes            int64
	Capacity             *client.Capacity      // nil if the user may not see the disks
	All, Servers         []client.ServerStatus // Servers omits the healthy ones if the page only counts those
	Folded               int
	Shares               shareSection
}

func showCluster(r *http.Request, now *sample) *frame {
	s := &now.status
	l, err := newListing(r, now, s.Servers)
	if err != nil {
		return failure(r, now, http.StatusBadRequest, err.Error())
	}
	l.Events = now.shown
	found := concern.Of(s)
	l.Troubles = slices.Concat(l.Troubles, entriesOf(concern.OfShares(s.Shares)), clusterTroubles(found))
	p := &clusterPage{listing: l, Volumes: len(s.ClusterVolumes), All: s.Servers}
	unhealthy := 0
	up := 0
	for i := range s.ClusterVolumes {
		v := &s.ClusterVolumes[i]
		p.Connections += v.Clients()
		p.SizeBytes += v.SizeBytes
		if v.State != client.StateHealthy {
			unhealthy++
		}
	}
	for _, v := range s.Servers {
		if v.Runs() {
			up++
		}
		if !v.Answers || v.Reason != "" || v.Draining || v.Closed() || v.Server == l.Table.Query.Get("on") {
			p.Servers = append(p.Servers, v)
		}
	}
	p.Folded = len(p.All) - len(p.Servers)
	if p.Folded <= foldAbove || l.Table.Query.Get("servers") == "all" {
		p.Servers = p.All
		p.Folded = 0
	}
	p.Space = clusterSpace(s.Capacity, p.Servers)
	p.Capacity = s.Capacity
	p.Shares = newShareSection(s.Shares)
	state := "all healthy"
	switch {
	case p.Volumes == 0:
		state = "none yet"
	case unhealthy > 0:
		state = fmt.Sprintf("%d not healthy", unhealthy)
	}
	p.Summary = fmt.Sprintf("%d of %s answer; %s, %s%s", up, count(len(p.All), "server"), count(p.Volumes, "volume"), state, found.Summary())
	p.NeedsYou = concern.NeedsOperator(found)
	p.Well = !p.NeedsYou && !l.Alarming()
	title := s.Cluster + ": healthy" // the browser's tab shows the health at a glance
	switch {
	case p.NeedsYou:
		title = fmt.Sprintf("(%d) %s: needs you", max(1, len(l.Troubles)), s.Cluster)
	case !p.Well:
		title = fmt.Sprintf("(%d) %s: a server needs a look", len(l.Troubles), s.Cluster)
	}
	return newFrame(r, now, "cluster", title, p)
}

// serverPage is the page of one server.
type serverPage struct {
	listing
	Status      *client.ServerStatus
	Connections int
	SizeBytes   int64 // total size of the volumes that have a copy on this server
	Links       int
	LinksUp     int
	BadLinks    []client.LinkStatus
	Jobs        list[client.Job]
	Removed     []client.KeptVolume
	Quarantines []quarantine
	Missing     []string
}

// quarantine is a row of the table of quarantines, in which servers set aside writes that a volume did not keep.
type quarantine struct {
	Volume string
	client.ServerQuarantine
}

func noServer(r *http.Request, now *sample, id string) *frame {
	return failure(r, now, http.StatusNotFound, fmt.Sprintf("The cluster has no server %q.", id))
}

func (p *Pages) showServer(r *http.Request, now *sample, id string) *frame {
	s := now.servers[id]
	if s == nil {
		return noServer(r, now, id)
	}
	l, err := newListing(r, now, []client.ServerStatus{*s})
	if err != nil {
		return failure(r, now, http.StatusBadRequest, err.Error())
	}
	l.Events = newestEvents(slices.DeleteFunc(slices.Clone(now.recent), func(e client.StateChange) bool {
		return e.Server != id && e.Args["member"] != id && e.Args["master"] != id
	}))
	l.Space = serverSpace(s)
	page := &serverPage{listing: l, Status: s}
	page.BadLinks = slices.DeleteFunc(slices.Clone(s.Links), client.LinkStatus.Healthy)
	slices.SortFunc(page.BadLinks, func(a, b client.LinkStatus) int { return client.ByNumber(a.Server, b.Server) })
	page.Links = len(s.Links) + s.LinksOmitted
	page.LinksUp = page.Links - len(page.BadLinks)
	for i := range now.status.ClusterVolumes {
		v := &now.status.ClusterVolumes[i]
		for _, served := range v.Served {
			if served.Server == id {
				page.Connections += served.Clients
				page.SizeBytes += v.SizeBytes
			}
		}
		for _, q := range v.Quarantines {
			if q.Server == id {
				page.Quarantines = append(page.Quarantines, quarantine{v.Name, q})
			}
		}
	}
	if s.Answers {
		d := p.removed(r.Context(), now, id)
		page.Removed = d.removed
		page.Missing = d.missing
		page.Jobs = p.jobsWhere(r, now, func(j client.Job) bool { return j.Server == id })
	}
	return newFrame(r, now, "server", "Server "+id, page)
}
