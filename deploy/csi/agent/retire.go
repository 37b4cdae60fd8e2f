package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

// Comes from: a server that is down, and whose Node is deleted. Does: rebuilds that server's copies on other servers
// (heal), and then retires it. It forces nothing, so a server with the only copy of a volume stays. Goes to: the
// registry, which marks the id as retired.

// retireDeleted marks retired servers in the registry, and takes the next step to retire each server whose Node is
// deleted. All agents call it, but only the leading agent takes those steps.
func (a *agent) retireDeleted(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, askWait)
	defer cancel()
	members, err := a.admin.Membership(ctx)
	if err != nil {
		return nil // the server's own log says why it does not answer
	}
	if slices.ContainsFunc(members.Retired, func(id string) bool { return a.state.Servers[id].Node != "" }) {
		_, err := a.api.editRegistry(ctx, func(r registry) error { r.markRetired(members.Retired, time.Now()); return nil })
		if err != nil {
			return err
		}
	}
	if len(members.Unlinked) > 0 && !a.leads(ctx, members.Linked) {
		members.Unlinked = nil
	}
	maps.DeleteFunc(a.deleted, func(id string, _ time.Time) bool { return !slices.Contains(members.Unlinked, id) })
	var problems []error
	for _, id := range members.Unlinked {
		if name := a.state.Servers[id].Node; name != "" {
			problems = append(problems, a.retire(ctx, id, name))
		}
	}
	return errors.Join(problems...)
}

// leads reports whether this agent is the one that retires servers: its server has the lowest id among the connected
// servers whose Node exists. A deleted node is skipped because its agent does nothing, although its server runs until
// the machine is switched off.
func (a *agent) leads(ctx context.Context, linked []string) bool {
	for _, id := range linked {
		if id == a.state.ID {
			return true
		}
		if name := a.state.Servers[id].Node; name != "" {
			if n, err := a.api.node(ctx, name); err != nil || n != nil {
				return false
			}
		}
	}
	return false
}

// retire heals and retires the unreachable server id, once its Node name has been deleted for retireAfter.
func (a *agent) retire(ctx context.Context, id, name string) error {
	if n, err := a.api.node(ctx, name); err != nil || n != nil {
		delete(a.deleted, id)
		return err
	}
	if a.deleted[id].IsZero() {
		a.deleted[id] = time.Now()
		a.log.Info("a node is deleted; its server is healed and retired unless it returns", "node", name, "peer", id, "within", a.retireAfter)
	}
	if time.Since(a.deleted[id]) < a.retireAfter {
		return nil
	}
	if _, err := a.admin.Heal(ctx, client.HealRequest{Servers: []string{id}, AllVolumes: true}); err != nil {
		return fmt.Errorf("heal server %s: %w", id, err)
	}
	if _, err := a.admin.Retire(ctx, client.RetireRequest{Server: id}); err != nil {
		return fmt.Errorf("server %s stays until its copies are healed; see `%v`: %w", id, finding.Run("status"), err)
	}
	a.log.Info("retired the server of a deleted node", "node", name, "peer", id)
	return nil
}
