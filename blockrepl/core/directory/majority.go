package directory

import (
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/journal/record"
)

// NoMajorityError means that too few servers answered.
type NoMajorityError struct {
	Voters  int               // the number of servers that vote; doors (proxies) do not
	Missing []record.ServerID // the voters that did not agree, ascending
	// Unmerged lists the servers in Missing that answered, but do not count yet because their directory is new or was
	// emptied; see MayCount.
	Unmerged []record.ServerID
	// Stored is set if some servers have the change, which may then still take effect.
	Stored bool
}

// OutcomeUnknown reports whether the change may still take effect.
func (e *NoMajorityError) OutcomeUnknown() bool { return e.Stored }

// Lacking returns how many more servers are needed.
func (e *NoMajorityError) Lacking() int { return e.Voters/2 + 1 - (e.Voters - len(e.Missing)) }

func (e *NoMajorityError) Error() string {
	text := fmt.Sprintf("this change needs %d of the cluster's %d servers, and only %d can store it", e.Voters/2+1, e.Voters, e.Voters-len(e.Missing))
	if e.Stored {
		text += " (it may still take effect)"
	}
	return fmt.Sprintf("%s%s: %s; %s", text, e.unmergedNote(), e.Next(), e.FlagAdvice())
}

// FlagAdvice returns the clause of the error's text that advises a flag; see fault.FlagAdviceOf.
func (e *NoMajorityError) FlagAdvice() string { return "if they are gone for good, add --no-majority" }

// Reason says why a server that lacks the majority may have missed changes.
func (e *NoMajorityError) Reason() string {
	return fmt.Sprintf("the server reaches the directory (the list of volumes and servers) of only %d of the cluster's %d servers%s", e.Voters-len(e.Missing), e.Voters, e.unmergedNote())
}

// Next says which servers to start.
func (e *NoMajorityError) Next() string {
	away := slices.DeleteFunc(slices.Clone(e.Missing), func(id record.ServerID) bool { return slices.Contains(e.Unmerged, id) })
	switch {
	case len(away) == 0:
		return "repair the links between the servers"
	case e.Lacking() < len(away):
		return fmt.Sprintf("start %d of %s", e.Lacking(), roster.Listed(away))
	}
	return "start " + roster.Listed(away)
}

func (e *NoMajorityError) unmergedNote() string {
	if len(e.Unmerged) == 0 {
		return ""
	}
	return fmt.Sprintf(" (the directory of %s is new or was emptied, and counts only once a majority of the others has refilled it)", roster.Listed(e.Unmerged))
}

// Majority returns nil if more than half of the voters agree (rule N2), or if there are no voters.
func Majority(voters []record.ServerID, agrees func(record.ServerID) bool) *NoMajorityError {
	e := &NoMajorityError{Voters: len(voters), Missing: slices.DeleteFunc(slices.Clone(voters), agrees)}
	if len(voters) == 0 || e.Lacking() <= 0 {
		return nil
	}
	slices.SortFunc(e.Missing, record.ServerID.Compare)
	return e
}

// Source classifies a voting server from the view of a server that must fetch the directory, because its own copy is
// new or was emptied.
type Source uint8

// The kinds of voters.
const (
	Unseen    Source = iota // the voter is silent, and has never announced itself
	Silent                  // the voter is silent, and may have stored changes
	Forgetful               // its directory is fetched, but is new or was emptied too; includes this server
	Intact                  // its directory is fetched, and counts toward a majority
)

// MayCount reports whether a server with a new or emptied directory has fetched every change that a majority stored,
// and so may count toward a majority itself (rule N2).
//
// A change is missing if all servers that stored it are Silent or Forgetful, so those servers must not form a majority.
// If no server is Silent, waiting could gain nothing, so that condition is waived: that is how a new cluster begins.
func MayCount(voters []Source) bool {
	var n [Intact + 1]int
	for _, s := range voters {
		n[s]++
	}
	half := len(voters) / 2
	return len(voters) == 0 || n[Forgetful]+n[Intact] > half && (n[Silent] == 0 || n[Silent]+n[Forgetful] <= half)
}
