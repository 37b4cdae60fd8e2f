package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

// Comes from: a change of the node's labels, taints or cordon. Does: drains a server before it becomes a door (a
// proxy without copies), restarts a door that is to hold copies, and cordons the server with its node. Goes to: the
// server's configuration.

// followRole takes one step to give the server the role that its node should have: a server with copies if stores is
// set, and otherwise a door (proxy).
func (a *agent) followRole(ctx context.Context, stores bool) error {
	ctx, cancel := context.WithTimeout(ctx, askWait)
	defer cancel()
	switch s := &a.state; {
	case s.Drained && (stores || s.Door):
		if _, err := a.admin.Drain(ctx, client.DrainRequest{Server: s.ID, Undo: true}); err != nil {
			return fmt.Errorf("end the drain: %w", err)
		}
		s.Drained = false
		return a.saveState()
	case stores && s.Door:
		a.log.Info("this node is to hold copies, so its door (proxy) restarts as a server")
		return a.restartAs(false)
	case !stores && !s.Door:
		return a.drain(ctx)
	}
	return nil
}

func (a *agent) drain(ctx context.Context) error {
	if !a.state.Drained {
		a.log.Info("this node is no longer to hold copies, so they move away")
		a.state.Drained = true
		if err := a.saveState(); err != nil {
			return err
		}
	}
	if _, err := a.admin.Drain(ctx, client.DrainRequest{Server: a.state.ID}); err != nil {
		return fmt.Errorf("drain: %w", err)
	}
	s, err := a.status(ctx)
	if err == nil {
		err = holdsNothing(&s)
	}
	if err != nil {
		return err
	}
	a.log.Info("the server holds nothing, and restarts as a door (a proxy without copies)")
	return a.restartAs(true)
}

var errKeepsRemoved = fmt.Errorf("the server keeps removed volumes until they expire; see `%v`", finding.Run("volume list"))

// holdsNothing returns nil once a server that is being drained certainly has no volumes left, not even removed ones.
func holdsNothing(s *client.ClusterStatus) error {
	if err := caughtUp(s); err != nil { // a server that has not caught up may not know all its volumes
		return err
	}
	member := func(v client.ClusterVolume) bool { return memberOf(&v, s.Server) != nil }
	if len(s.Volumes) > 0 || slices.ContainsFunc(s.ClusterVolumes, member) {
		return fmt.Errorf("the server still has volumes; `%v` shows their moves", finding.Run("server drain", s.Server))
	}
	// The status counts a server's removed volumes only while that server is being drained.
	own := slices.IndexFunc(s.Servers, func(o client.ServerStatus) bool { return o.Server == s.Server && o.Draining })
	if own < 0 {
		return errors.New("the drain has not begun")
	}
	if s.Servers[own].Removed > 0 {
		return errKeepsRemoved
	}
	return nil
}

// followCordon closes the server to new copies while its node is cordoned. It leaves an operator's own cordon alone.
func (a *agent) followCordon(ctx context.Context, cordoned bool) error {
	if !cordoned && !a.state.Cordoned || a.state.Door && !a.state.Cordoned {
		return nil
	}
	s, err := a.status(ctx)
	i := slices.IndexFunc(s.Servers, func(o client.ServerStatus) bool { return o.Server == s.Server })
	if err != nil || i < 0 {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, askWait)
	defer cancel()
	switch own := s.Servers[i]; {
	case cordoned && !own.Cordoned:
		a.state.Cordoned = true
		if err := a.saveState(); err != nil {
			return err
		}
		_, err = a.admin.Cordon(ctx, client.CordonRequest{Servers: []string{s.Server}})
	case !cordoned && !own.InMaintenance(): // wait during maintenance, because Undo would also end the maintenance
		_, err = a.admin.Cordon(ctx, client.CordonRequest{Servers: []string{s.Server}, Undo: true})
		a.state.Cordoned = err != nil
		err = errors.Join(err, a.saveState())
	}
	return err
}

// restartAs saves the server's new role and stops the server. The agent's loop starts it again in the same round.
func (a *agent) restartAs(door bool) error {
	a.state.Door = door
	a.stopServer()
	return a.saveState()
}
