package web

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/report/overview"
	"github.com/blockrepl/blockrepl/blockrepl/report/wording"
)

const (
	// rowsMax is the number of volumes on one page.
	rowsMax = 100
	// foldAbove is the number of healthy volumes, or servers, above which the front page only counts them.
	foldAbove = 20
)

// row is a volume in a table.
type row struct {
	*client.ClusterVolume
	Rate *overview.Rate // the volume's current traffic; nil if it is not known yet
	now  *sample
	rank int // position when sorted by state; the worst volume has 0
}

func newRow(now *sample, v *client.ClusterVolume) *row {
	r := &row{ClusterVolume: v, now: now}
	if rate, ok := now.rates[v.Name]; ok {
		r.Rate = &rate
	}
	return r
}

// Role returns "standby" for a volume that follows another cluster's backups, "superseded" for a volume whose standby
// was activated elsewhere, and "" for an ordinary volume.
func (r *row) Role() string { return wording.StandbyRole(r.Standby.StateOrNone()) }

// IsStandby reports whether the volume is a standby, and so refuses the commands that would change its content or size.
func (r *row) IsStandby() bool { return r.Role() == "standby" }

// Tone returns the CSS class of the volume's notes.
func (r *row) Tone() client.VolumeState {
	tone, _ := toneOf(r.ClusterVolume)
	return tone
}

// badge shows the state of one member of a volume, as a CSS class and a label.
type badge struct{ Server, Class, Words string }

// Badges returns a badge for each member of the volume, sorted naturally by server name.
func (r *row) Badges() (list []badge) {
	for _, m := range r.Roster {
		class, words := r.badgeStyle(m)
		list = append(list, badge{m.Server, class, words})
	}
	slices.SortFunc(list, func(a, b badge) int { return client.ByNumber(a.Server, b.Server) })
	return list
}

// badgeStyle returns the CSS class and the label of a member's badge. An asynchronous copy is shown as healthy although
// it is never in sync, unless it could not be promoted.
func (r *row) badgeStyle(m client.MemberStatus) (class, words string) {
	lag := ""
	for _, l := range r.Lags {
		if l.Server == m.Server {
			lag = fmt.Sprintf("%.0f s behind", math.Ceil(l.Seconds))
		}
	}
	switch {
	case r.now.away(m.Server):
		return "out", "no answer"
	case r.State == client.StateSplitBrain && m.Role != client.RoleWitness:
		return "split", "split" // not "in sync": the roster is only one side's view, and that label would suggest keeping that side
	case m.Server == r.Master:
		return "master", "master"
	case m.InSync:
		return "insync", "in sync"
	case m.Role == client.RoleWitness:
		return "witness", "witness"
	case m.Role == client.RoleAsync && slices.ContainsFunc(r.Resyncs, func(s client.ServerResync) bool { return s.Server == m.Server }):
		return "out", "resyncing"
	case m.Role == client.RoleAsync:
		return "async", cmp.Or(lag, "asynchronous")
	}
	return "out", cmp.Or(lag, "out of sync")
}

// column is a column of the table.
type column struct {
	Key, Label string               // Key is the value of the parameter sort; "" if the column cannot be sorted
	Number     func(r *row) float64 // the column's value in a row; nil for a text column
}

var columns = []column{
	{"name", "Volume", nil}, {"project", "Project", nil}, {"state", "State", nil}, {"", "Servers", nil},
	{"size", "Size", func(r *row) float64 { return float64(r.SizeBytes) }},
	{"used", "Used", func(r *row) float64 { return float64(*cmp.Or(r.UsedBytes(), new(int64))) }},
	{"clients", "Connections", func(r *row) float64 { return float64(r.Clients()) }},
	{"writes", "Writes/s", func(r *row) float64 { return cmp.Or(r.Rate, &overview.Rate{}).Writes }},
	{"reads", "Reads/s", func(r *row) float64 { return cmp.Or(r.Rate, &overview.Rate{}).Reads }},
	{"latency", "Latency", func(r *row) float64 { return cmp.Or(r.Slowest, &client.ServerWait{}).MedianMilli }},
}

func (c *column) compare(a, b *row) int {
	switch {
	case c.Number != nil:
		return cmp.Compare(c.Number(a), c.Number(b))
	case c.Key == "name":
		return client.ByNumber(a.Name, b.Name)
	case c.Key == "project":
		return client.ByNumber(a.Project, b.Project)
	}
	return cmp.Compare(a.rank, b.rank)
}

// table is one page of the volumes that a query selects.
type table struct {
	Query              url.Values
	Projects           []client.Project
	Rows               []*row
	First, Last, Total int    // this page shows rows First to Last of Total, counted from 1
	Folded             int    // healthy volumes that are only counted, and not included in Total
	Previous, Next     string // links to the neighbouring pages, or ""
	groups             []overview.VolumeGroup
}

// newTable builds the table of volumes. The URL parameters "on" (or "server"), "state", "name" and "project" filter
// it, "sort" orders it, and "page" selects a page.
func newTable(now *sample, q url.Values) (*table, error) {
	filter := client.Filter{Server: cmp.Or(q.Get("server"), q.Get("on")), State: q.Get("state"), Name: strings.TrimSpace(q.Get("name"))}
	if err := filter.Check(); err != nil {
		return nil, err
	}
	key, descending := strings.CutPrefix(cmp.Or(q.Get("sort"), "state"), "-")
	by := slices.IndexFunc(columns, func(c column) bool { return c.Key == key })
	if by < 0 || key == "" {
		return nil, fmt.Errorf("sort %q: want name, project, state, size, used, clients, writes, reads or latency", key)
	}
	page, err := strconv.Atoi(cmp.Or(q.Get("page"), "1"))
	if err != nil || page < 1 {
		return nil, fmt.Errorf("page %q: want a number from 1", q.Get("page"))
	}
	selected := now.status.Select(filter)
	project := q.Get("project")
	selected.ClusterVolumes = slices.DeleteFunc(selected.ClusterVolumes, func(v client.ClusterVolume) bool { return project != "" && v.Project != project })
	t := &table{Query: q, Projects: now.status.Projects, groups: overview.Groups(&selected, false)}
	fold := filter == (client.Filter{}) && project == "" && q.Get("sort") == ""
	for _, g := range t.groups {
		if fold && g.Reason == "" && g.Volumes[0].State == client.StateHealthy && len(g.Volumes) > foldAbove {
			t.Folded = len(g.Volumes)
			continue
		}
		for _, v := range g.Volumes {
			r := newRow(now, v)
			r.rank, t.Rows = len(t.Rows), append(t.Rows, r)
		}
	}
	slices.SortStableFunc(t.Rows, func(a, b *row) int {
		if descending {
			a, b = b, a
		}
		return columns[by].compare(a, b)
	})
	t.selectPage(page)
	return t, nil
}

// selectPage keeps only the rows of the given page. It uses the last page instead if the table has shrunk since the
// link was made.
func (t *table) selectPage(page int) {
	t.Total = len(t.Rows)
	page = min(page, (t.Total-1)/rowsMax+1)
	t.First = (page-1)*rowsMax + 1
	t.Last = min(page*rowsMax, t.Total)
	t.Rows = t.Rows[t.First-1 : t.Last]
	if page > 1 {
		t.Previous = t.Link("page", strconv.Itoa(page-1))
	}
	if t.Last < t.Total {
		t.Next = t.Link("page", strconv.Itoa(page+1))
	}
}

// Link returns the address of the table's first page with one parameter changed.
func (t *table) Link(key, value string) string {
	q := maps.Clone(t.Query)
	maps.DeleteFunc(q, func(key string, v []string) bool { return key == "page" || v[0] == "" })
	q.Set(key, value)
	return "?" + q.Encode()
}

// heading is a column's header. Order is its value of aria-sort.
type heading struct {
	Label, Link, Order string
	Numeric            bool
}

// Headings returns the column headers with their sort links. The first click on a numeric column sorts in descending
// order, and a second click reverses the order.
func (t *table) Headings() (list []heading) {
	for _, c := range columns {
		if c.Key == "project" && len(t.Projects) == 0 {
			continue
		}
		h := heading{Label: c.Label, Numeric: c.Number != nil}
		switch sort := t.Query.Get("sort"); {
		case c.Key == "":
		case sort == c.Key:
			h.Order = "ascending"
			h.Link = t.Link("sort", "-"+c.Key)
		case sort == "-"+c.Key:
			h.Order = "descending"
			h.Link = t.Link("sort", c.Key)
		case h.Numeric:
			h.Link = t.Link("sort", "-"+c.Key)
		default:
			h.Link = t.Link("sort", c.Key)
		}
		list = append(list, h)
	}
	return list
}

// States returns the choices of the state filter.
func (t *table) States() []client.VolumeState {
	return []client.VolumeState{client.Unhealthy, client.StateHealthy, client.StateDegraded, client.StateCatchingUp, client.StateResyncing,
		client.StateSuspended, client.StateDiverged, client.StateSplitBrain, client.StateFailed, client.StateUnreachable}
}
