package web

import (
	"cmp"
	"fmt"
	"html/template"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// picture is the data for the page's template.
type picture struct {
	Cluster  string
	Summary  string // one-line overview
	Well     bool
	Troubles []trouble
	Servers  []client.ServerStatus
	Volumes  []*volume
	More     int // volumes that are not shown
	Events   []client.StateChange
}

// trouble is a problem that needs the operator's attention.
type trouble struct {
	Who  string
	Kind string // a state of volumes, for its colour
	What string
	Why  string
	Next []piece
}

// piece is a part of the advice: plain text, or a command to copy.
type piece struct{ Text, Command string }

// volume is a row.
type volume struct {
	*client.ClusterVolume
	Rate *client.Rate // nil: not known yet
	away []string     // servers that do not run
}

// standing is a member's badge: a CSS class and a label.
type standing struct{ Class, Words string }

// Standing returns a member's badge. An asynchronous copy is healthy although it is never in sync.
func (v *volume) Standing(m client.MemberStatus) standing {
	switch {
	case m.Server == v.Master:
		return standing{"master", "master"}
	case m.InSync:
		return standing{"insync", "in sync"}
	case m.Role == client.RoleWitness:
		return standing{"witness", "witness"}
	case m.Role == client.RoleAsync && !slices.Contains(v.away, m.Server):
		return standing{"async", cmp.Or(v.Lag(m.Server), "asynchronous")}
	}
	return standing{"out", cmp.Or(v.Lag(m.Server), "out of sync")}
}

// Lag describes how far an out-of-sync server is behind, or returns "" if that is unknown.
func (v *volume) Lag(server string) string {
	for _, l := range v.Lags {
		if l.Server == server {
			return fmt.Sprintf("%.0f s behind", math.Ceil(l.Seconds))
		}
	}
	return ""
}

// rowsMax bounds the volumes on the page. Those with problems come first.
const rowsMax = 200

func draw(s *client.ClusterStatus, rates map[string]client.Rate, events []client.StateChange) *picture {
	p := &picture{Cluster: s.Cluster, Servers: slices.Clone(s.Servers), Events: events}
	slices.SortStableFunc(p.Servers, func(a, b client.ServerStatus) int { return cmp.Compare(rank(&a), rank(&b)) })
	var away []string
	for i := range p.Servers {
		v := &p.Servers[i]
		if v.Reason == "" {
			continue
		}
		kind, what := client.StateDegraded, "needs a look"
		if !v.Runs() {
			kind, what, away = client.StateFailed, "no answer", append(away, v.Server)
		}
		p.Troubles = append(p.Troubles, trouble{"server " + v.Server, string(kind), what, v.Reason, commands(v.Next)})
	}
	unhealthy := 0
	for _, g := range s.Groups(true) {
		state := g.Volumes[0].State
		if state != client.StateHealthy {
			unhealthy += len(g.Volumes)
		}
		if g.Reason != "" {
			p.Troubles = append(p.Troubles, trouble{names(g.Volumes), string(state), string(state), g.Reason, commands(g.Next)})
		}
		for _, v := range g.Volumes {
			if len(p.Volumes) == rowsMax {
				p.More++
				continue
			}
			row := &volume{ClusterVolume: v, away: away}
			if r, ok := rates[v.Name]; ok {
				row.Rate = &r
			}
			p.Volumes = append(p.Volumes, row)
		}
	}
	// A note on a healthy volume, such as a slow server, is not an alarm.
	p.Well = !slices.ContainsFunc(p.Troubles, func(t trouble) bool { return t.Kind != string(client.StateHealthy) }) && unhealthy == 0
	p.Summary = summary(len(s.ClusterVolumes), unhealthy, s.Servers)
	return p
}

// rank sorts the servers with the worst problems first, since they cause those of the volumes.
func rank(v *client.ServerStatus) int {
	switch {
	case !v.Runs():
		return 0
	case v.Reason != "":
		return 1
	}
	return 2
}

func summary(volumes, unhealthy int, servers []client.ServerStatus) string {
	up := 0
	for i := range servers {
		if servers[i].Runs() {
			up++
		}
	}
	state := "all healthy"
	switch {
	case volumes == 0:
		state = "none yet"
	case unhealthy > 0:
		state = fmt.Sprintf("%d not healthy", unhealthy)
	}
	count := func(n int, what string) string {
		if n != 1 {
			what += "s"
		}
		return fmt.Sprintf("%d %s", n, what)
	}
	return fmt.Sprintf("%d of %s answer; %s, %s", up, count(len(servers), "server"), count(volumes, "volume"), state)
}

// Title returns the title of the browser tab, which shows the health at a glance.
func (p *picture) Title() string {
	if p.Well {
		return p.Cluster + ": healthy"
	}
	return fmt.Sprintf("(%d) %s: needs you", max(1, len(p.Troubles)), p.Cluster)
}

// names lists a few volumes.
func names(volumes []*client.ClusterVolume) string {
	const shown = 5
	var list []string
	for _, v := range volumes[:min(len(volumes), shown)] {
		list = append(list, v.Name)
	}
	text := strings.Join(list, ", ")
	if more := len(volumes) - shown; more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return text
}

// command matches a command within advice, up to the next punctuation.
var command = regexp.MustCompile("blockrepl [a-z]+[^;,`()]*")

// commands splits advice into text and commands.
func commands(next string) (pieces []piece) {
	for next != "" {
		at := command.FindStringIndex(next)
		if at == nil {
			return append(pieces, piece{Text: next})
		}
		if at[0] > 0 {
			pieces = append(pieces, piece{Text: next[:at[0]]})
		}
		text := strings.TrimRight(next[at[0]:at[1]], " ")
		pieces = append(pieces, piece{Command: text})
		next = next[at[0]+len(text):]
	}
	return pieces
}

var funcs = template.FuncMap{
	"bytes": func(n any) string {
		var v float64
		switch n := n.(type) {
		case int64:
			v = float64(n)
		case float64:
			v = n
		}
		units := []string{"B", "KiB", "MiB", "GiB", "TiB", "PiB"}
		for v >= 1024 && len(units) > 1 {
			v, units = v/1024, units[1:]
		}
		if v >= 10 || v == float64(int64(v)) {
			return fmt.Sprintf("%.0f %s", v, units[0])
		}
		return fmt.Sprintf("%.1f %s", v, units[0])
	},
	"whole": func(n float64) string { return strconv.FormatFloat(n, 'f', 0, 64) },
	"milli": func(n float64) string { return strconv.FormatFloat(n, 'g', 3, 64) + " ms" },
	"since": func(seconds int64) string {
		d := time.Duration(seconds) * time.Second
		if d >= 48*time.Hour {
			return fmt.Sprintf("%d days", int(d.Hours()/24))
		}
		text := strings.TrimSuffix(max(time.Minute, d.Truncate(time.Minute)).String(), "0s")
		if strings.HasSuffix(text, "h0m") {
			text = strings.TrimSuffix(text, "0m")
		}
		return text
	},
	"utc":  func(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05 UTC") },
	"iso":  func(t time.Time) string { return t.UTC().Format(time.RFC3339) },
	"join": func(list []string) string { return strings.Join(list, " ") },
}
