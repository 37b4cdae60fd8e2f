// Package balance automatically spreads the masters of volumes over the servers after one returns.
//
// A server that was down leads no volumes when it returns. It should get some back, but not while volumes are
// catching up, not if it keeps failing, and not against an operator who moved a master on purpose. So masters
// move only after the cluster has been healthy for a while, and only once per return.
package balance

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Cluster is a Balancer's view of the cluster.
type Cluster interface {
	View() directory.View
	PollStatus(ctx context.Context) client.ClusterStatus
	Promote(ctx context.Context, server, volume string, q client.PromoteRequest) (client.PromoteReport, error)
}

// moveWait bounds one move.
const moveWait = 30 * time.Second

// Balancer rebalances masters. Every server runs a Balancer, but only the acting server (directory.View.Acting) moves
// masters. Doors (proxies) hold no volumes, so it does not matter whether they run.
type Balancer struct {
	cluster Cluster
	log     *slog.Logger
	calm    time.Duration
	on      atomic.Bool

	// Only the balancing job uses these fields, so they need no lock.
	plan     *schedule                  // nil while the Balancer is disabled
	sessions map[record.ServerID]uint64 // each server's link session at the job's last run; a change means that it reconnected
}

// New returns a disabled Balancer. calm is how long the cluster must be healthy before it moves anything.
func New(c Cluster, calm time.Duration, runner *jobs.Runner, log *slog.Logger) *Balancer {
	k := &Balancer{cluster: c, log: log, calm: calm, sessions: map[record.ServerID]uint64{}}
	runner.Add(jobs.Kind{Name: "balance masters", Routine: true, Every: calm / 8}, k.rebalanceIfDue)
	return k
}

// Set enables or disables the Balancer. Enabling it schedules one rebalance.
func (k *Balancer) Set(on bool) { k.on.Store(on) }

// rebalanceIfDue is the periodic job. It notes whether any server is down or has reconnected, and moves the masters once a
// rebalance is due.
func (k *Balancer) rebalanceIfDue(ctx context.Context) error {
	now := time.Now()
	if !k.on.Load() {
		k.plan = nil
		return nil
	}
	if k.plan == nil {
		k.plan = &schedule{calm: k.calm}
		k.plan.noteDisruption(now)
	}
	view := k.cluster.View()
	for _, s := range view {
		if !s.Door && (!s.Linked() || s.Session != k.sessions[s.ID]) {
			k.plan.noteDisruption(now)
		}
		k.sessions[s.ID] = s.Session
	}
	if !k.plan.due || !view.Acting().Self {
		return nil
	}
	if st := k.cluster.PollStatus(ctx); k.plan.now(now, allHealthy(&st)) {
		k.spread(ctx, Moves(&st))
	}
	return nil
}

// allHealthy reports whether all servers but doors respond, none is in maintenance, and all volumes are healthy.
func allHealthy(st *client.ClusterStatus) bool {
	return !slices.ContainsFunc(st.Servers, func(s client.ServerStatus) bool { return !s.Door && (!s.Answers || s.InMaintenance()) }) &&
		!slices.ContainsFunc(st.ClusterVolumes, func(v client.ClusterVolume) bool { return v.State != client.StateHealthy })
}

// spread performs the moves in order and stops at the first error.
func (k *Balancer) spread(ctx context.Context, moves []client.Move) {
	for _, m := range moves {
		bounded, cancel := context.WithTimeout(ctx, moveWait)
		err := Carry(bounded, m, k.cluster.Promote)
		cancel()
		if err != nil {
			k.log.Warn("a master could not be moved, so the other masters stay as they are; `blockrepl server balance` would spread them", "err", err)
			return
		}
		k.log.Info("master moved, to spread them over the servers", "volume", m.Volume, "from", m.From, "to", m.To)
	}
}

// schedule decides when to rebalance.
type schedule struct {
	calm time.Duration
	due  bool          // a server has been down since the last rebalance
	well time.Time     // since when the cluster has been healthy, or zero
	wait time.Duration // how long it must stay healthy
	last time.Time     // the last rebalance, or zero
}

const (
	// If a server fails again shortly after a rebalance, within relapseFactor times the last wait, the wait before the next
	// rebalance doubles, up to waitMax.
	relapseFactor = 20
	waitMax       = time.Hour
)

// noteDisruption records that a server is down or has just returned, which makes a rebalance due once the cluster has
// stayed healthy.
func (p *schedule) noteDisruption(now time.Time) {
	p.well = time.Time{}
	if p.due {
		return
	}
	p.due = true
	if wait := cmp.Or(p.wait, p.calm); !p.last.IsZero() && now.Sub(p.last) < relapseFactor*wait {
		p.wait = backoff.Between(p.calm, max(waitMax, p.calm)).Next(wait)
		return
	}
	p.wait = p.calm
}

// now takes the cluster's current health and reports whether to rebalance. If so, it records the rebalance as
// done.
func (p *schedule) now(now time.Time, well bool) bool {
	switch {
	case !well:
		p.well = time.Time{}
	case p.well.IsZero():
		p.well = now
	case p.due && now.Sub(p.well) >= p.wait:
		p.due = false
		p.last = now
		return true
	}
	return false
}
