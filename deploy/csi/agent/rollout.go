package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

// Comes from: a rolling update of the DaemonSet, which replaces a pod when all others are ready. Does: reports a new
// pod as ready once its server has caught up, and judges whether the volumes can do without an old pod's server. Goes
// to: upgrade_lock.go.
//
// Readiness cannot simply follow the volumes' health. The restart of one server would make all other pods unready, and
// Kubernetes replaces unready pods at once, all together.

// countVoters counts the servers that vote, which are all except the doors (proxies), and how many of them answer.
func countVoters(s *client.ClusterStatus) (running, voters int) {
	for _, o := range s.Servers {
		if !o.Door {
			voters++
			if o.Answers {
				running++
			}
		}
	}
	return running, voters
}

// caughtUp returns nil once a restarted server is back in service: a majority of the voters answers, and each volume
// with a copy on this server is healthy, or has a master and has this copy in sync.
func caughtUp(s *client.ClusterStatus) error {
	if running, voters := countVoters(s); running <= voters/2 {
		return fmt.Errorf("%d of %d servers for copies answer; a majority is needed", running, voters)
	}
	for i := range s.ClusterVolumes {
		v := &s.ClusterVolumes[i]
		if m := memberOf(v, s.Server); m != nil && m.Role == client.RoleCopy && v.State != client.StateHealthy && (!m.InSync || v.Master == "") {
			return unhealthy(v)
		}
	}
	return nil
}

// mayStop returns nil if the server's volumes can do without it. It returns an error while one of them has another
// voting member that does not answer, or is unhealthy for any reason other than this server.
func mayStop(s *client.ClusterStatus) error {
	sound := func(m client.MemberStatus) bool {
		return answers(s, m.Server) && (m.InSync || m.Role != client.RoleCopy)
	}
	// Look for voting members that do not answer, because a volume may still look healthy until its master notices that
	// one has stopped.
	justStopped := func(m client.MemberStatus) bool { return m.Votes && !answers(s, m.Server) }
	for i := range s.ClusterVolumes {
		v := &s.ClusterVolumes[i]
		own := memberOf(v, s.Server)
		if own == nil {
			continue
		}
		if v.State == client.StateHealthy {
			if j := slices.IndexFunc(v.Roster, justStopped); j >= 0 {
				return fmt.Errorf("volume %s is without its member %s, which does not answer", v.Name, v.Roster[j].Server)
			}
			continue
		}
		if sound(*own) || slices.ContainsFunc(v.Roster, func(m client.MemberStatus) bool { return m != *own && !sound(m) }) {
			return unhealthy(v)
		}
	}
	return nil
}

func answers(s *client.ClusterStatus, server string) bool {
	return slices.ContainsFunc(s.Servers, func(o client.ServerStatus) bool { return o.Server == server && o.Answers })
}

func memberOf(v *client.ClusterVolume, server string) *client.MemberStatus {
	if i := slices.IndexFunc(v.Roster, func(m client.MemberStatus) bool { return m.Server == server }); i >= 0 {
		return &v.Roster[i]
	}
	return nil
}

func unhealthy(v *client.ClusterVolume) error {
	return fmt.Errorf("volume %s is %s; see `%v`", v.Name, v.State, finding.Run("status", v.Name))
}

// checkReady returns nil if the server has caught up at any time since its start.
func (a *agent) checkReady(ctx context.Context) error {
	server := a.server.Load().running()
	switch {
	case a.standsAside.Load() || server != nil && a.ready.Load() == server:
		return nil
	case server == nil:
		return errors.New("the server does not run; see this pod's log")
	}
	s, err := a.status(ctx)
	if err == nil {
		err = caughtUp(&s)
	}
	if err == nil {
		a.ready.Store(server)
	}
	return err
}

func (a *agent) status(ctx context.Context) (client.ClusterStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, askWait)
	defer cancel()
	return a.admin.ClusterStatus(ctx, "")
}

func (a *agent) answerProbe(w http.ResponseWriter, r *http.Request) {
	err := a.checkReady(r.Context())
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	}
	if r.Context().Err() == nil && a.server.Load() != nil {
		a.report("not ready", err)
	}
}
