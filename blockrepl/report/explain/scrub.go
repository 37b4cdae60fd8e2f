package explain

import (
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the results of scrubs. Does: words them, and the next step. Goes to: the status, and the reports of
// scrubs and promotions.

// Copies returns the members that hold data.
func Copies(roster []client.MemberStatus) (ids []string) {
	for _, m := range roster {
		if m.Role != client.RoleWitness {
			ids = append(ids, m.Server)
		}
	}
	return ids
}

// LostAdvice returns the next step for blocks that fail their checksums on a server, and that no copy in sync has. A
// mount of the image causes that too. Accepting the image is advised only if no absent copy could have the blocks.
func LostAdvice(st *client.VolumeStatus, server string) client.Advice {
	const rewrite = "otherwise write these bytes again, for example by restoring their files"
	if slices.ContainsFunc(Copies(st.Roster), func(id string) bool { return id != server && !slices.Contains(st.InSync, id) }) {
		return finding.Manual("start any copy that is down; " + rewrite)
	}
	fact := "the image was mounted or changed while " + server + " was stopped"
	return finding.Advise("if %s, accept it: %v; %s", fact, finding.Asserting(fact, finding.Run("volume scrub", st.Name, "--accept", server)), rewrite)
}

// Ranges names the first extents of a list that covers total bytes.
func Ranges(list []client.DifferentExtent, total int64) string {
	var parts []string
	for _, x := range list[:min(len(list), 3)] {
		parts = append(parts, fmt.Sprintf("%d bytes at %d", x.Length, x.Offset))
		total -= x.Length
	}
	if total > 0 {
		parts = append(parts, units.Bytes(total)+" elsewhere")
	}
	return strings.Join(parts, " and ")
}

// Difference says where a scrub has found the copies to differ.
func Difference(x *client.VerifyFinding) string {
	return fmt.Sprintf("verify found that %s differ from server %s's", Ranges(x.Different, x.DifferentBytes), x.Source)
}

// Verdict explains why a scrub has not repaired a difference that it found between the volume's copies.
func Verdict(x *client.VerifyFinding) string {
	switch {
	case !x.Suspect():
		return fmt.Sprintf("the image of %s is damaged, and was not repaired", x.Source)
	case len(x.Absent) > 0:
		return "either image may be the damaged one, because " + strings.Join(x.Absent, " and ") + " did not vote"
	}
	return "no majority shows which image is damaged"
}

// Remedy returns the operator's next step for a difference that a scrub on the server self found and could not repair.
func Remedy(st *client.VolumeStatus, self record.ServerID, x *client.VerifyFinding) client.Advice {
	again := finding.Run("volume scrub", st.Name)
	byHand := finding.Advise("check the files through %s and through %s, since each serves its own copy; then name the intact one: %v", self, x.Source,
		finding.Asserting("the copy on SERVER is intact", finding.Run("volume scrub", st.Name, "--repair", "--winner", "SERVER")))
	absent := slices.DeleteFunc(slices.Clone(x.Absent), func(id string) bool { return !slices.Contains(st.Members, id) })
	down := slices.DeleteFunc(slices.Clone(absent), func(id string) bool {
		return !slices.ContainsFunc(st.Peers, func(p client.PeerStatus) bool { return p.Server == id && p.State == "down" })
	})
	switch {
	case !x.Suspect():
		return again
	case len(down) > 0:
		return finding.Advise("start %s, whose copy is needed for a majority; then %v", strings.Join(down, " and "), again)
	case len(absent) > 0:
		return finding.Advise("wait until %s has caught up, then %v; or %v", strings.Join(absent, " and "), again, byHand)
	}
	return byHand
}
