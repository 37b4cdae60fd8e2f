package clusterops

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: member add and member remove. Does: checks the change against scrubs, snapshots and drains. Goes to: a
// refusal, or a warning in the report.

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
		return "", fault.Because(client.CauseNeedsOverride, finding.Errorf("%w: %s; repair it first as `%v` advises, or add --accept-damage", replica.ErrRefused, warning, finding.Run("status", v.Name())))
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

// checkSnapshots refuses to remove a copy that has, or may have, the last content of a snapshot. With accept it returns
// a warning instead. accept does not cover a held snapshot that the copy is known to have, because only a command that
// names a held snapshot may remove it. Role 0 removes the server.
func checkSnapshots(ctx context.Context, v *volume.Volume, id record.ServerID, role roster.Role, accept bool) (warning string, err error) {
	status, err := v.StatusSoon(ctx)
	m, member := status.Config.Member(id)
	if err != nil || !status.Serving || !member || id == status.Self || m.Role == roster.Witness || role != 0 && role != roster.Witness {
		return "", err
	}
	loss, err := v.SnapshotTransfer().LostWithout(ctx, id)
	if err != nil || loss.Snapshots == "" {
		return "", err
	}
	list := finding.Run("snapshot list", v.Name())
	why := fmt.Sprintf("only %s has the content of %s", id, loss.Snapshots)
	if !loss.Sure {
		why = fmt.Sprintf("%s does not answer, and may be the last server with the content of %s", id, loss.Snapshots)
	}
	switch {
	case loss.Sure && loss.Held != "":
		return "", fault.Because(client.CauseHeld, finding.Errorf("%w: only %s has the content of the held %s; wait until `%v` shows another server, or give it up first: %v",
			replica.ErrRefused, id, loss.Held, list, finding.Run("snapshot remove", v.Name()+"@NAME")))
	case !accept:
		return "", fault.Because(client.CauseNeedsOverride, fmt.Errorf("%w: %s; wait until `%v` shows another server, or add --accept-loss", replica.ErrRefused, why, list))
	}
	return why, nil
}

// checkNewMember refuses to add server id to the volume if that server is being drained. It accepts a server that is
// already a member.
func (s *service) checkNewMember(ctx context.Context, v *volume.Volume, id record.ServerID) error {
	status, err := v.StatusSoon(ctx)
	if _, member := status.Config.Member(id); member || err != nil {
		return err
	}
	return s.host.CheckNotDraining(id)
}
