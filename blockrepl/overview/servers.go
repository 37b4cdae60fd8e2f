package overview

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Servers lists the reporting servers and those in away, sorted by id. A missing link between two responding
// servers is reported once.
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
			if l.Up && l.Reason == "" || !answers[l.Server] || reported[pair] { // an absent server has its own entry
				continue
			}
			reported[pair] = true
			link(s, l)
		}
	}
	return list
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
	if s.Reason != "" {
		why = s.Reason + "; " + why
	}
	s.Reason = why
	if s.Next == "" {
		s.Next = "repair the network between " + s.Server + " and " + l.Server
	}
}
