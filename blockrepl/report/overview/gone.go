package overview

import (
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

// IfGone returns the advice for a server that nobody can reach, in case it never returns.
func IfGone(s *client.ClusterStatus, server string) client.Advice {
	var member, async *client.ClusterVolume
	spare := false
	for i := range s.ClusterVolumes {
		v := &s.ClusterVolumes[i]
		if v.State == client.StateUnreachable && isMember(v, server) {
			return finding.Advise("volume %s is unreachable without it", v.Name)
		}
		if slices.Equal(v.InSync, []string{server}) { // healing has nothing to copy from
			return finding.Advise("the server has the only current copy of %s", v.Name)
		}
		if v.State == client.StateSuspended && slices.Contains(v.InSync, server) { // healing needs a master that serves
			return finding.Advise("if it is gone for good, first follow the advice for volume %s, which waits for it", v.Name)
		}
		if isMember(v, server) {
			member = v
			spare = spare || hasSpare(s, v)
		}
		if isAsync(v, server) && v.State != client.StateSuspended { // a removal needs a master that serves
			async = v
		}
	}
	const gone = "it is gone for good"
	retire := finding.Run("server retire", server)
	heal := finding.Advise("%v; then: %v", finding.Run("server heal", server, "--all-volumes"), retire)
	ifGone := func(format string, args ...any) client.Advice {
		return finding.Asserting(gone, finding.Advise("if "+gone+", "+format, args...))
	}
	switch away, lacks := Away(s); {
	case member == nil && lacks:
		return finding.If(gone, finding.Run("server retire", server, "--no-majority"))
	case member == nil:
		return finding.If(gone, retire)
	case lacks && len(away) > 1: // neither a move nor an invitation gets a majority
		steps, _ := Abandon(s, member)
		fact := join(away) + " are gone for good"
		return finding.Advise("if %s, take them out of each volume, beginning with: %v", fact, finding.Asserting(fact, finding.Join("; ", steps...)))
	case async != nil: // healing leaves asynchronous copies to the operator
		return ifGone("first remove its asynchronous copy: %v", finding.Run("volume member remove", async.Name, server))
	case !spare:
		replace := finding.Advise("replace its machine: %v", finding.Run("server invite", server, "ADDRESS"))
		if i := slices.IndexFunc(s.Servers, func(o client.ServerStatus) bool { return o.Draining && couldReplace(s, &o, server) }); i >= 0 {
			return ifGone("end a drain: %v; then: %v; or instead %v", finding.Run("server undrain", s.Servers[i].Server), heal, replace)
		}
		return ifGone("%v; if it is gone for good and gets no new machine, add a server, and: %v", replace, heal)
	}
	return finding.If(gone, heal)
}

// Away returns the voting servers that are not running, and whether the running ones lack a majority. Doors (proxies)
// have no vote.
func Away(s *client.ClusterStatus) (away []string, lacksMajority bool) {
	running := 0
	for i := range s.Servers {
		if o := &s.Servers[i]; !o.Door && !o.Runs() {
			away = append(away, o.Server)
		} else if !o.Door {
			running++
		}
	}
	return away, len(away) > 0 && (len(away) >= running || s.Incomplete != "")
}

// Abandon returns the commands that remove the absent servers (see Away) from volume v, so that those servers can be
// retired. If no copy of v would be left, the only command removes the volume, and survives is false.
func Abandon(s *client.ClusterStatus, v *client.ClusterVolume) (steps []client.Advice, survives bool) {
	away, _ := Away(s)
	add := func(operation string, arguments ...string) {
		steps = append(steps, finding.Run(operation, arguments...))
	}
	var lost, awaited, current, copies []string
	var votes, votesLeft, votersLeft int
	for _, m := range v.Roster {
		gone := slices.Contains(away, m.Server)
		inSync := slices.Contains(v.InSync, m.Server)
		lost = appendIf(lost, gone, m.Server)
		awaited = appendIf(awaited, gone && inSync, m.Server)
		current = appendIf(current, !gone && inSync, m.Server)
		copies = appendIf(copies, !gone && m.Role != client.RoleWitness, m.Server)
		votes += count(m.Votes)
		votesLeft += count(m.Votes && !gone)
		votersLeft += count(!gone && m.Role != client.RoleAsync)
	}
	switch {
	case len(lost) == 0:
	case slices.Contains(copies, v.Master):
		// Without a majority, the first exclusion makes the master lead alone, which excludes all absent servers at
		// once.
		if 2*votesLeft < votes {
			awaited = awaited[:min(1, len(awaited))]
		}
		for _, id := range awaited {
			add("volume member exclude", v.Name, id, "--no-majority")
		}
	case len(current) > 0:
		add("volume promote", v.Name, "--server", current[0], "--old-master-dead")
	case len(copies) > 0:
		add("volume promote", v.Name, "--server", copies[0], "--accept-loss")
	default:
		add("volume remove", v.Name, "--no-majority")
		return steps, false
	}
	if len(lost) > 0 && v.OnDegraded == "majority" && !v.DefaultPolicy && votersLeft < 3 {
		add("volume set", v.Name, "on_degraded=suspend")
	}
	fullCopies := 0
	for _, m := range v.Roster {
		fullCopies += count(m.Role == client.RoleCopy)
	}
	for _, m := range v.Roster {
		if !slices.Contains(lost, m.Server) {
			continue
		}
		fullCopies -= count(m.Role == client.RoleCopy)
		if m.Role == client.RoleCopy && fullCopies <= 1 {
			add("volume member remove", v.Name, m.Server, "--yes") // --yes confirms that at most one full copy is left
		} else {
			add("volume member remove", v.Name, m.Server)
		}
	}
	return steps, true
}

func appendIf(list []string, ok bool, id string) []string {
	if ok {
		return append(list, id)
	}
	return list
}

func count(ok bool) int {
	if ok {
		return 1
	}
	return 0
}

// BeforeRetiring returns the advice for removing a server from its volumes, which must happen before it is retired. v
// is one of those volumes.
func BeforeRetiring(s *client.ClusterStatus, server string, v *client.ClusterVolume) string {
	drain := finding.Run("server drain", server)
	switch {
	case !slices.ContainsFunc(s.Servers, func(o client.ServerStatus) bool { return o.Server == server && o.Runs() }):
		return fmt.Sprintf("start it and type `%s` first; %s", drain, IfGone(s, server).Text)
	case !hasSpare(s, v):
		return fmt.Sprintf("no other server can take its place, so add one with `blockrepl server invite` and type `%s` first; to keep fewer copies instead, see `blockrepl volume member remove --help`", drain)
	}
	return fmt.Sprintf("type `%s` first", drain)
}

// hasSpare reports whether a server that is not a member of volume v, and is not draining, could become a member.
func hasSpare(s *client.ClusterStatus, v *client.ClusterVolume) bool {
	return slices.ContainsFunc(s.Servers, func(o client.ServerStatus) bool { return !o.Draining && couldJoin(&o, v) })
}

// couldReplace reports whether server o could join every volume of which the named server is a member.
func couldReplace(s *client.ClusterStatus, o *client.ServerStatus, server string) bool {
	return !slices.ContainsFunc(s.ClusterVolumes, func(v client.ClusterVolume) bool { return isMember(&v, server) && !couldJoin(o, &v) })
}

func isMember(v *client.ClusterVolume, server string) bool {
	return slices.ContainsFunc(v.Roster, func(m client.MemberStatus) bool { return m.Server == server })
}

func isAsync(v *client.ClusterVolume, server string) bool {
	return slices.ContainsFunc(v.Roster, func(m client.MemberStatus) bool { return m.Server == server && m.Role == client.RoleAsync })
}

// couldJoin reports whether server o could get a copy of volume v: o answers, is not a door, is neither cordoned nor in
// maintenance, and is not a member yet. It ignores drains, free space and placement rules.
func couldJoin(o *client.ServerStatus, v *client.ClusterVolume) bool {
	return o.Answers && !o.Door && !o.Closed() && !isMember(v, o.Server)
}
