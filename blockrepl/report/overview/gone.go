package overview

import (
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// IfGone returns the advice for a server that nobody can reach, in case it never returns.
func IfGone(s *client.ClusterStatus, server string) string {
	member, spare := false, false
	for i := range s.ClusterVolumes {
		v := &s.ClusterVolumes[i]
		has := func(id string) bool {
			return slices.ContainsFunc(v.Roster, func(m client.MemberStatus) bool { return m.Server == id })
		}
		if v.State == client.StateUnreachable && has(server) {
			return fmt.Sprintf("volume %s is unreachable without it", v.Name)
		}
		if slices.Equal(v.InSync, []string{server}) { // healing has nothing to copy from
			return fmt.Sprintf("it has the only current copy of %s", v.Name)
		}
		if v.State == client.StateSuspended && slices.Contains(v.InSync, server) { // healing needs a master that serves
			return fmt.Sprintf("if it is gone for good, first follow the advice for volume %s, which waits for it", v.Name)
		}
		if has(server) {
			member = true
			spare = spare || hasSpare(s, v)
		}
	}
	heal := fmt.Sprintf("blockrepl server heal %s --all-volumes; then: blockrepl server retire %[1]s", server)
	switch {
	case !member:
		return "if it is gone for good: blockrepl server retire " + server
	case !spare:
		return fmt.Sprintf("if it is gone for good, replace its machine: blockrepl server invite %s ADDRESS; or add a server, and: %s", server, heal)
	}
	return "if it is gone for good: " + heal
}

// BeforeRetiring returns how to take a server out of its volumes, of which v is one.
func BeforeRetiring(s *client.ClusterStatus, server string, v *client.ClusterVolume) string {
	drain := "blockrepl server drain " + server
	switch {
	case !slices.ContainsFunc(s.Servers, func(o client.ServerStatus) bool { return o.Server == server && o.Runs() }):
		return fmt.Sprintf("start it and type `%s` first; %s", drain, IfGone(s, server))
	case !hasSpare(s, v):
		return fmt.Sprintf("no other server can take its place, so add one with `blockrepl server invite` and type `%s` first; to keep fewer copies instead, see `blockrepl volume member remove --help`", drain)
	}
	return fmt.Sprintf("type `%s` first", drain)
}

// hasSpare reports whether a server that is no member of v could become one.
func hasSpare(s *client.ClusterStatus, v *client.ClusterVolume) bool {
	return slices.ContainsFunc(s.Servers, func(o client.ServerStatus) bool {
		return o.Answers && !o.Door && !o.Draining && !o.Closed() && !slices.ContainsFunc(v.Roster, func(m client.MemberStatus) bool { return m.Server == o.Server })
	})
}
