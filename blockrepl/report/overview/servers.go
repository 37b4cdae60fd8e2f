package overview

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

// Servers returns the status of the servers that sent reports and of the absent servers in away, sorted by id. A
// missing link between two responding servers is reported only for the first of the two.
func Servers(reports []Report, away []client.ServerStatus) []client.ServerStatus {
	list := slices.Clone(away)
	answers := map[string]bool{}
	for i := range reports {
		list = append(list, reports[i].Server)
		answers[reports[i].Server.Server] = true
	}
	slices.SortFunc(list, func(a, b client.ServerStatus) int { return client.ByNumber(a.Server, b.Server) })
	reported := map[[2]string]bool{}
	for i := range list {
		s := &list[i]
		if s.Links == nil {
			s.Links = []client.LinkStatus{}
		}
		for _, l := range s.Links {
			pair := [2]string{min(s.Server, l.Server), max(s.Server, l.Server)}
			if l.Healthy() || !answers[l.Server] || reported[pair] { // an absent server has its own entry
				continue
			}
			reported[pair] = true
			link(s, l)
		}
	}
	return list
}

// linksListed is the most links that a server may have for its report to list the healthy links too.
const linksListed = 6

// SetLinks stores the server's links in the report. In a large cluster it keeps only the unhealthy links, because
// otherwise the cluster's status would grow with the square of the number of servers.
func (r *Report) SetLinks(links []client.LinkStatus) {
	r.Server.Links = links
	if len(links) > linksListed {
		r.Server.Links = slices.DeleteFunc(slices.Clone(links), client.LinkStatus.Healthy)
		r.Server.LinksOmitted = len(links) - len(r.Server.Links)
	}
}

// Reaches reports whether the reporting server has an open link to the named server.
func (r *Report) Reaches(server string) bool {
	if i := slices.IndexFunc(r.Server.Links, func(l client.LinkStatus) bool { return l.Server == server }); i >= 0 {
		return r.Server.Links[i].Up
	}
	return r.Server.LinksOmitted > 0
}

// link adds a missing or unstable link to the server's reason.
func link(s *client.ServerStatus, l client.LinkStatus) {
	why := "no link to " + l.Server
	if l.Up {
		why = "the link to " + l.Server + " does not hold"
	}
	if l.Reason != "" {
		why += ": " + l.Reason
	}
	next := finding.None
	switch {
	case s.Next != "":
	case l.Next != "":
		next = l.Advice
	default:
		next = finding.Advise("repair the network between %s and %s", s.Server, l.Server)
	}
	finding.AddToServer(s, finding.New(finding.BrokenLink, why, next))
}
