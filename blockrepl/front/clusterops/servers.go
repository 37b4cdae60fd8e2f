package clusterops

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/report/overview"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the retire command. Does: checks that no volume needs a
// retiring server. Goes to: the server, which stores and propagates the change.

func (s *service) membership() client.Membership {
	out := client.Membership{Linked: []string{}, Unlinked: []string{}, Retired: []string{}}
	for _, e := range s.host.Server.Directory().Metadata().Servers() {
		list := &out.Unlinked
		if e.State == directory.Retired {
			list = &out.Retired
		} else if s.host.Server.Directory().Sees(e.ID).Linked() {
			list = &out.Linked
		}
		*list = append(*list, e.ID.String())
	}
	for _, list := range [][]string{out.Linked, out.Unlinked, out.Retired} {
		slices.Sort(list)
	}
	return out
}

func (s *service) retire(ctx context.Context, q *client.RetireRequest) (warning string, err error) {
	id, err := operation.ParseServer(q.Server)
	if err != nil {
		return "", err
	}
	if id == s.host.Server.ID() {
		return "", fault.Because(client.CauseState, fmt.Errorf("server %s cannot retire itself: type this on the host of another server, or name one with --host", id))
	}
	noMajority := q.NoMajority
	acceptLoss := q.AcceptLoss
	if s.host.Server.Trust().IsDoor(id) { // A door (proxy) that is not a member has only a certificate, so retiring it means revoking that.
		_, err := s.host.Server.Trust().Revoke(ctx, &client.RevokeRequest{Name: q.Server, Role: client.HolderServer, NoMajority: noMajority, IgnoreClocks: noMajority, DryRun: q.DryRun})
		return "", err
	}
	// Take the claim (a cluster-wide lock) before the poll, so that the poll's result stays true.
	release, err := s.host.Server.Directory().ClaimRetirement(ctx, noMajority, id)
	if err != nil {
		return "", err
	}
	defer release()
	ctx, cancel := context.WithTimeout(ctx, directory.ClaimKept)
	defer cancel()
	poll := s.host.PollStatus(ctx, "")
	lost, err := checkNotMember(&poll, id, acceptLoss)
	if err == nil && !acceptLoss {
		err = checkNoLastSnapshot(&poll, s.host.Server.Directory().Metadata(), id)
	}
	if err == nil && !noMajority {
		err = checkNoneHidden(&poll, id, s.mayHide)
	}
	if err != nil {
		return "", err
	}
	kept, err := s.checkRemoved(ctx, id, acceptLoss)
	if err != nil {
		return "", err
	}
	var names, warnings []string
	for _, k := range kept {
		names = append(names, k.Name)
	}
	if len(names) > 0 {
		warnings = append(warnings, "the server's disks still hold copies of removed volumes, which a restore will lack: "+strings.Join(names, ", "))
	}
	if len(lost) > 0 {
		warnings = append(warnings, "these volumes stay unreachable until you remove them: "+strings.Join(lost, ", "))
	}
	if e, listed := s.host.Server.Directory().Metadata().Server(id); q.DryRun && (!listed || e.State == directory.Retired) {
		return "", fmt.Errorf("%w: no server %s in the cluster", relay.ErrNotFound, id)
	} else if !q.DryRun {
		err = s.host.Server.Membership().Retire(ctx, id, noMajority)
	}
	return strings.Join(warnings, "; "), err
}

// mayHide reports whether server id may have volumes that a poll misses if the server does not answer.
func (s *service) mayHide(id record.ServerID) bool {
	return s.host.Server.Membership().MayHideVolumes(id) || s.host.Server.Directory().Sees(id).Plain
}

// checkNotMember returns an error if server id is still a member of any volume. With acceptLoss, unreachable volumes
// cause no error, and checkNotMember returns their names instead.
func checkNotMember(s *client.ClusterStatus, id record.ServerID, acceptLoss bool) (unreachable []string, err error) {
	for i := range s.ClusterVolumes {
		switch v := &s.ClusterVolumes[i]; {
		case !slices.ContainsFunc(v.Roster, func(m client.MemberStatus) bool { return m.Server == id.String() }):
		case v.State != client.StateUnreachable:
			return nil, fault.Because(client.CauseInUse, fmt.Errorf("server %s has a part in volume %s: %s", id, v.Name, overview.BeforeRetiring(s, id.String(), v)))
		case !acceptLoss:
			return nil, fault.Because(client.CauseNeedsOverride, fmt.Errorf("server %s has a part in volume %s, which is unreachable: %s; or, to give up the copies on %[1]s, add --accept-loss", id, v.Name, v.Next))
		default:
			unreachable = append(unreachable, v.Name)
		}
	}
	return unreachable, nil
}

// checkNoLastSnapshot returns an error if server id, a former copy, may have the last content of a snapshot. A
// volume in a worse state than degraded does not say which snapshots it lacks, so each of its former copies may.
func checkNoLastSnapshot(s *client.ClusterStatus, listed *directory.Metadata, id record.ServerID) error {
	for i := range s.ClusterVolumes {
		v := &s.ClusterVolumes[i]
		tells := v.State == client.StateHealthy || v.State == client.StateDegraded
		wasCopy := func(d directory.Volume) bool { return slices.Contains(d.Evicted, id) }
		if slices.Contains(overview.LastWithSnapshots(v), id.String()) || !tells && slices.ContainsFunc(listed.Holders(v.Name), wasCopy) {
			return fault.Because(client.CauseNeedsOverride, finding.Errorf("server %s may have the last content of a snapshot of volume %s: let it run until `%v` is healthy; "+
				"or, to give the snapshot up, add --accept-loss", id, v.Name, finding.Run("status", v.Name)))
		}
	}
	return nil
}

// checkNoneHidden returns an error if a server that does not answer may have volumes that the directory lacks.
func checkNoneHidden(s *client.ClusterStatus, id record.ServerID, mayHide func(record.ServerID) bool) error {
	var away []string
	for i := range s.Servers {
		if other, err := record.ParseServerID(s.Servers[i].Server); err == nil && other != id && !s.Servers[i].Answers && mayHide(other) {
			away = append(away, other.String())
		}
	}
	switch len(away) {
	case 0:
		return nil
	case 1:
		return fault.Because(client.CauseUnavailable, fmt.Errorf("server %s does not answer, and may have volumes together with server %s: start it first; if it is gone for good, add --no-majority", away[0], id))
	}
	return fault.Because(client.CauseUnavailable, fmt.Errorf("servers %s do not answer, and may have volumes together with server %s: start them first; if they are gone for good, add --no-majority",
		strings.Join(away, ", "), id))
}

// checkRemoved returns the removed volumes whose data a server keeps. Unless force is set, it fails if that
// server is the last one to keep any of them.
func (s *service) checkRemoved(ctx context.Context, id record.ServerID, force bool) ([]client.KeptVolume, error) {
	if !s.host.Server.Passes(id) {
		return nil, nil // the server cannot be asked, so nothing can be restored from it anyway
	}
	kept, err := s.host.KeptBy(ctx, id)
	if err != nil && !force {
		return nil, fault.Because(client.CauseUnavailable, fmt.Errorf("cannot see whether server %s keeps removed volumes: %w; try again", id, err))
	}
	for _, k := range kept {
		if len(k.Servers) == 1 && !force {
			return nil, fault.Because(client.CauseNeedsOverride, finding.Errorf("server %s has the last reachable copy of the removed volume %s: restore it with `%v`, "+
				"or delete it for good with `%v`", id, k.Name, finding.Run("volume undelete", k.Name), finding.Run("volume remove", k.Name)))
		}
	}
	return kept, nil
}
