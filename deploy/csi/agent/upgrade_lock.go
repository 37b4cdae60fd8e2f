package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/deploy/csi/kubeapi"
	"github.com/blockrepl/blockrepl/deploy/csi/settle"
)

// Comes from: the signal that ends a pod. Does: keeps the server running until its volumes can do without it, its shares
// have settled, and no other server is about to stop. Goes to: the registry, which names the server that holds the upgrade lock.
//
// The lock is needed because a DaemonSet deletes the pods of all nodes that it no longer selects at once, whatever its
// maxUnavailable. Each of those pods would find its volumes healthy, and all would stop together.

const (
	// upgradeLockKey is a key in the registry's ConfigMap. Its value is the last server that took the upgrade lock. The
	// key is too long to be mistaken for a server's id.
	upgradeLockKey = "server-that-stops"
	// silentMax is how many status requests in a row the server may fail to answer. After that, its pod stops without
	// the upgrade lock, unless the chart no longer selects its node.
	silentMax = 6
	// upgradeLockPolls is the number of poll intervals after which the upgrade lock expires if its holder keeps
	// running. Stopping a server takes at most four.
	upgradeLockPolls = 24
	// slotPolls is the length, in poll intervals, of the time slots that replace the upgrade lock while the registry is
	// unreachable; see inSlot.
	slotPolls = 6
)

// departure is the state of a pod that was told to end.
type departure struct {
	waits      bool      // the pod is being replaced or deselected, so it waits for the lock; otherwise it ends at once
	silent     int       // calls in a row that the server has not answered
	lockHolder string    // the server that holds the upgrade lock
	since      time.Time // when this pod first saw that lockHolder holds the lock
	unsettled  time.Time // when the shares began to hold up the stop; zero while they do not
}

// awaitUpgradeLock returns when the server may stop. It returns at once if the pod ends for another reason than an upgrade or
// the chart's nodeSelector.
func (a *agent) awaitUpgradeLock(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, a.upgradeWait)
	defer cancel()
	var d departure
	began := time.Now()
	for a.server.Load().running() != nil || a.leaving.Load() { // a server that leaves is briefly down while it restarts as a door
		err := a.learnStopReason(ctx, &d)
		if errors.Is(err, errDismissed) {
			a.log.Info("stopping at once", "why", err)
			return
		}
		// Ask Kubernetes again, but only briefly, because the node may be shutting down.
		if !d.waits && err != nil && time.Since(began) < a.poll && clock.Sleep(ctx, a.poll/5) {
			continue
		}
		if !d.waits {
			a.report("stopping without a turn", err)
			return
		}
		hint := "delete this pod with --grace-period=20"
		if errors.Is(err, errTokenExpired) { // with an expired token the pod would not notice a shorter grace period
			hint = fmt.Sprintf("type `kill %d` on this node", os.Getpid())
		}
		err = a.takeUpgradeLock(ctx, &d)
		if err == nil || d.silent >= silentMax && !a.leaving.Load() {
			return
		}
		a.report("the upgrade waits; to continue anyway, "+hint, err)
		if !clock.Sleep(ctx, a.poll) {
			a.log.Warn("the upgrade continues, although volumes are not healthy", "why", context.Cause(ctx))
			return
		}
	}
}

// learnStopReason asks Kubernetes why the pod is terminating, and sets d.waits if the reason is an upgrade or the nodeSelector.
// It never clears d.waits, because after a rollback the pod counts as up to date although its server still restarts.
func (a *agent) learnStopReason(ctx context.Context, d *departure) error {
	set, err := a.api.daemonSet(ctx)
	if err != nil {
		return err
	}
	d.waits = d.waits || set.RollingOut()
	n, err := a.api.node(ctx, a.node)
	if err == nil && n != nil {
		a.leaving.Store(!n.hasLabels(set.Spec.Template.Spec.NodeSelector))
		d.waits = d.waits || a.leaving.Load()
	}
	return err
}

// takeUpgradeLock tries to take the upgrade lock, and returns nil if the server may stop now. It checks the cluster's
// status between reading and updating the registry, so no other server can have taken the lock since that check.
func (a *agent) takeUpgradeLock(ctx context.Context, d *departure) error {
	var s client.ClusterStatus
	var obstacle error
	look := func() {
		s, obstacle = a.status(ctx)
		d.silent++
		if obstacle == nil {
			d.silent = 0
			obstacle = d.checkCluster(&s, time.Now())
		}
		if obstacle == nil && a.leaving.Load() {
			obstacle = hasLeft(&s)
		}
	}
	_, err := kubeapi.Update(ctx, a.api.Client, a.api.path("configmaps", registryName), func(data map[string]string) (map[string]any, error) {
		look()
		if obstacle == nil {
			obstacle = d.checkLockHolder(data[upgradeLockKey], &s, time.Now(), upgradeLockPolls*a.poll)
		}
		if obstacle != nil {
			return nil, nil
		}
		return map[string]any{upgradeLockKey: s.Server}, nil
	})
	if err == nil {
		return obstacle
	}
	look()
	if obstacle == nil && !inSlot(&s, time.Now(), slotPolls*a.poll) {
		return fmt.Errorf("the servers take turns to stop by fixed time slots, since the registry is out of reach: %w", err)
	}
	return obstacle
}

// checkCluster returns an error while the volumes need the server, and then while a share has not settled. The shares
// hold up the stop for at most settle.WaitMax in a row.
func (d *departure) checkCluster(s *client.ClusterStatus, now time.Time) error {
	if err := mayStop(s); err != nil {
		d.unsettled = time.Time{}
		return err
	}
	err := settle.Check(s.Shares, func(g client.ShareGateway) bool { return g.Server == s.Server }, now)
	switch {
	case err == nil:
		d.unsettled = time.Time{}
	case d.unsettled.IsZero():
		d.unsettled = now
	case now.Sub(d.unsettled) >= settle.WaitMax:
		return nil
	}
	return err
}

// checkLockHolder returns an error while lockHolder, the holder of the upgrade lock, is another server that may be about to stop.
// The lock no longer counts after the time lasts, or once lockHolder is down, because mayStop then sees that lockHolder is
// missing.
func (d *departure) checkLockHolder(lockHolder string, s *client.ClusterStatus, now time.Time, lasts time.Duration) error {
	if lockHolder != d.lockHolder {
		d.lockHolder = lockHolder
		d.since = now
	}
	if lockHolder == s.Server || !answers(s, lockHolder) || now.Sub(d.since) >= lasts {
		return nil
	}
	return fmt.Errorf("server %s stops first", lockHolder)
}

// inSlot reports whether this server may begin to stop now without the upgrade lock. The clock gives the servers one
// time slot after another, in the order of their ids. A server begins to stop only in the first third of its slot.
func inSlot(s *client.ClusterStatus, now time.Time, slot time.Duration) bool {
	ids := []string{s.Server}
	for _, o := range s.Servers {
		if !o.Door && o.Server != s.Server {
			ids = append(ids, o.Server)
		}
	}
	slices.Sort(ids)
	at := time.Duration(now.UnixNano())
	return ids[int(at/slot)%len(ids)] == s.Server && at%slot < slot/3
}

// hasLeft is for a server whose node the chart no longer selects. It returns nil once that server can stop for good: it
// has become a door (proxy), or it keeps only removed volumes and the cluster has a majority without it.
func hasLeft(s *client.ClusterStatus) error {
	if slices.ContainsFunc(s.Servers, func(o client.ServerStatus) bool { return o.Server == s.Server && o.Door }) {
		return caughtUp(s) // the other servers must first learn that this server no longer votes
	}
	err := holdsNothing(s)
	switch {
	case err == nil:
		return errors.New("the server is about to become a door (a proxy without copies)")
	case errors.Is(err, errKeepsRemoved): // the server cannot become a door, so it still counts as a voter
		if running, voters := countVoters(s); running-1 <= voters/2 {
			return fmt.Errorf("the cluster would lose its majority; retire the servers that are gone: %v", finding.Run("server retire", "ID"))
		}
		return nil
	}
	return fmt.Errorf("the chart no longer selects this node, so its copies move away first: %w", err)
}

// releaseUpgradeLock frees the upgrade lock if this node's previous pod took it.
func (a *agent) releaseUpgradeLock(ctx context.Context) error {
	_, err := kubeapi.Update(ctx, a.api.Client, a.api.path("configmaps", registryName), func(data map[string]string) (map[string]any, error) {
		if data[upgradeLockKey] != a.state.ID {
			return nil, nil
		}
		return map[string]any{upgradeLockKey: nil}, nil
	})
	return err
}
