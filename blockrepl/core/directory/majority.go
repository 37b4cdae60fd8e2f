package directory

import (
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/journal/record"
)

// NoMajorityError means that too few servers answered.
type NoMajorityError struct {
	Voters  int               // the servers that are not doors
	Missing []record.ServerID // those that did not agree, ascending
	// Stored is set if some servers have the change, which may then still take effect.
	Stored bool
}

// Lacking returns how many more servers are needed.
func (e *NoMajorityError) Lacking() int { return e.Voters/2 + 1 - (e.Voters - len(e.Missing)) }

func (e *NoMajorityError) Error() string {
	var names []string
	for _, id := range e.Missing {
		names = append(names, id.String())
	}
	start := strings.Join(names, ", ")
	if e.Lacking() < len(names) {
		start = fmt.Sprintf("%d of %s", e.Lacking(), start)
	}
	text := fmt.Sprintf("this change needs %d of the cluster's %d servers, and only %d can store it", e.Voters/2+1, e.Voters, e.Voters-len(names))
	if e.Stored {
		text += " (it may still take effect)"
	}
	return fmt.Sprintf("%s: start %s; if they are gone for good, add --force", text, start)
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
