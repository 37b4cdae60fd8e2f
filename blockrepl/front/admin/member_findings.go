package admin

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: member add and member remove. Does: checks the change against the differences that verify has found.
// Goes to: a refusal, or a warning in the report.

// checkFindings refuses a change of members that may lose the only intact copy, according to the differences that
// scrubs have found. With accept it returns a warning instead. Role 0 removes the server.
func checkFindings(ctx context.Context, v *volume.Volume, id record.ServerID, role roster.Role, accept bool) (warning string, err error) {
	status, err := v.StatusSoon(ctx)
	if err != nil || !status.Serving { // only the master changes members
		return "", err
	}
	m, member := status.Config.Member(id)
	has := member && m.Role != roster.Witness
	gets := role != 0 && role != roster.Witness
	live := slices.ContainsFunc(status.Peers, func(p replica.PeerStatus) bool { return p.Server == id && p.State != health.Down })
	if has && !gets && live {
		found, _ := v.Findings(ctx, &status.Config.Roster) // Ignore the error, because a server that hangs must remain removable.
		if at := findingsAfterRemoval(found, id); len(at) > 0 {
			warning = fmt.Sprintf("verify found a difference on %s, whose repair may need the copy on %s", roster.Names(at), id)
		}
	}
	if warning != "" && !accept {
		return "", fmt.Errorf("%w: %s; repair it first as `blockrepl status %s` advises, or add --accept-damage", replica.ErrRefused, warning, v.Name())
	}
	return warning, nil
}

// findingsAfterRemoval returns the servers whose scrub findings would still matter after leaver has left. It omits a
// finding that blames only the copy on leaver.
func findingsAfterRemoval(found map[record.ServerID]*client.VerifyFinding, leaver record.ServerID) []record.ServerID {
	return slices.DeleteFunc(slices.SortedFunc(maps.Keys(found), record.ServerID.Compare), func(id record.ServerID) bool {
		x := found[id]
		return x.Source == leaver.String() && !x.Suspect()
	})
}
