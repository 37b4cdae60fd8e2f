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
	"github.com/blockrepl/blockrepl/deploy/csi/kubeapi"
)

// Comes from: the signal that ends a pod. Does: keeps the server running until its volumes can do without it, and no
// other server is about to stop. Goes to: the registry, which names the server that has the turn.
//
// A DaemonSet deletes the pods of all nodes that it no longer selects at once, whatever its maxUnavailable. Each would
// find its volumes healthy.

const (
	// upgradeLockKey is a key of the registry's ConfigMap, too long for an id. It names the last server that took the turn.
	upgradeLockKey = "server-that-stops"
	// silentMax is how often in a row a server may fail to answer before its pod stops waiting for it.
	silentMax = 6
	// upgradeLockPolls is how long a turn lasts, in rounds, if its server keeps running. A stop takes four at most.
	upgradeLockPolls = 24
	// slotPolls is the length of a slot, in rounds; see inSlot.
	slotPolls = 6
)

// departure is the state of a pod that was told to end.
type departure struct {
	waits  bool      // it is being replaced or deselected; otherwise it ends at once
	silent int       // calls in a row that the server has not answered
	rival  string    // the server that has the turn
	since  time.Time // when this pod first saw that
}

// awaitUpgradeLock returns when the server may stop. It returns at once if the pod ends for another reason than an upgrade or
// the chart's nodeSelector.
func (a *agent) awaitUpgradeLock(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, a.upgradeWait)
	defer cancel()
	var d departure
	began := time.Now()
	for a.server.Load().running() != nil || a.leaving.Load() { // a server that leaves restarts as a door
		err := a.noteWhy(ctx, &d)
		if errors.Is(err, errDismissed) {
			a.log.Info("stopping at once", "why", err)
			return
		}
		if !d.waits && err != nil && time.Since(began) < a.poll && clock.Sleep(ctx, a.poll/5) { // a shutdown must not wait long
			continue
		}
		if !d.waits {
			a.report("stopping without a turn", err)
			return
		}
		hint := "delete this pod with --grace-period=20"
		if errors.Is(err, errTokenExpired) { // so the pod would not notice that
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

// noteWhy asks Kubernetes why the pod ends. A reason stays: after a rollback the pod counts as up to date, but its server
// still restarts.
func (a *agent) noteWhy(ctx context.Context, d *departure) error {
	set, err := a.api.daemonSet(ctx)
	if err != nil {
		return err
	}
	d.waits = d.waits || set.rollingOut()
	n, err := a.api.node(ctx, a.node)
	if err == nil && n != nil {
		a.leaving.Store(!n.hasLabels(set.Spec.Template.Spec.NodeSelector))
		d.waits = d.waits || a.leaving.Load()
	}
	return err
}

// takeUpgradeLock returns nil if the server may stop now. It reads the status between reading and changing the registry, so no
// other server can have had a turn since that status.
func (a *agent) takeUpgradeLock(ctx context.Context, d *departure) error {
	var s client.ClusterStatus
	var obstacle error
	look := func() {
		s, obstacle = a.status(ctx)
		d.silent++
		if obstacle == nil {
			d.silent, obstacle = 0, mayStop(&s)
		}
		if obstacle == nil && a.leaving.Load() {
			obstacle = hasLeft(&s)
		}
	}
	_, err := kubeapi.Update(ctx, a.api.Client, a.api.path("configmaps", registryName), func(data map[string]string) (map[string]any, error) {
		look()
		if obstacle == nil {
			obstacle = d.mayFollow(data[upgradeLockKey], &s, time.Now(), upgradeLockPolls*a.poll)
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

// mayFollow returns an error while the server with the turn may be about to stop. Once that is down, mayStop sees it.
func (d *departure) mayFollow(rival string, s *client.ClusterStatus, now time.Time, lasts time.Duration) error {
	if rival != d.rival {
		d.rival = rival
		d.since = now
	}
	if rival == s.Server || !answers(s, rival) || now.Sub(d.since) >= lasts {
		return nil
	}
	return fmt.Errorf("server %s stops first", rival)
}

// inSlot reports whether the clock gives this server the turn. The servers have one slot after another, and begin to
// stop only in its first third.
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

// hasLeft returns an error until a server that will not return has become a door, or keeps only removed volumes.
func hasLeft(s *client.ClusterStatus) error {
	if slices.ContainsFunc(s.Servers, func(o client.ServerStatus) bool { return o.Server == s.Server && o.Door }) {
		return caughtUp(s) // the others must learn that it has no vote
	}
	err := holdsNothing(s)
	switch {
	case err == nil:
		return errors.New("the server is about to become a door")
	case errors.Is(err, errKeepsRemoved): // so it keeps its vote
		if running, voters := countVoters(s); running-1 <= voters/2 {
			return errors.New("the cluster would lose its majority; retire the servers that are gone: blockrepl server retire ID")
		}
		return nil
	}
	return fmt.Errorf("the chart no longer selects this node, so its copies move away first: %w", err)
}

// releaseUpgradeLock frees a turn that this node's last pod took.
func (a *agent) releaseUpgradeLock(ctx context.Context) error {
	_, err := kubeapi.Update(ctx, a.api.Client, a.api.path("configmaps", registryName), func(data map[string]string) (map[string]any, error) {
		if data[upgradeLockKey] != a.state.ID {
			return nil, nil
		}
		return map[string]any{upgradeLockKey: nil}, nil
	})
	return err
}
