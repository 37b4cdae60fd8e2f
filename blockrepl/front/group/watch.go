package group

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/fair"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the step "freeze", or a failed undo. Does: waits for the step "end" and, if the coordinator stays silent,
// undoes an incomplete attempt in its place. Goes to: round.go.
//
// A watcher cannot spoil an attempt that succeeds. It starts to check only after its own freeze is over. Either that
// freeze led to a snapshot, so all masters had frozen, or the attempt has failed. And a master answers the step "check"
// only when its freeze is over and its snapshot is applied, so a snapshot that is missing then will never appear.

// watchKey identifies the watch of one attempt. failed is set in the separate watch that the coordinator starts when it
// cannot undo an attempt. A master's watch would not notice that failure, because it never checks a volume again once
// it has seen the volume's snapshot.
type watchKey struct {
	attempt int64
	failed  bool
}

// watch starts a goroutine that undoes attempt a if some volume lacks its snapshot, or if failed is set. The goroutine
// ends with unwatch, when the attempt is complete or undone, or when the server stops.
func (s *Service) watch(a Attempt, failed bool) error {
	key := watchKey{a.Time, failed}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.watches[key] != nil || len(s.watches) >= watchesMax {
		return fmt.Errorf("%w: server %s takes part in %d unfinished group snapshots", replica.ErrRefused, s.server.ID(), len(s.watches))
	}
	team := s.server.Directory().Metadata().TeamOf(cmp.Or(a.Volumes...))
	release, err := s.teams.Take(fair.Limit{Max: watchesMax, What: "unfinished group snapshots of a server"}, team)
	if err != nil {
		return fmt.Errorf("%w: %w", replica.ErrRefused, err)
	}
	ended := make(chan struct{})
	ids := map[string]record.VolumeID{}
	maps.Copy(ids, a.IDs) // copied, because the watcher adds ids, and a coordinator on this server shares the map
	a.IDs = ids
	if !s.server.Host().Jobs.Go(func(ctx context.Context) {
		defer release()
		s.runWatch(ctx, s.newRound(a), key, ended)
	}) {
		release()
		return volume.ErrStopped
	}
	s.watches[key] = ended
	return nil
}

func (s *Service) unwatch(key watchKey) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if ended := s.watches[key]; ended != nil {
		close(ended)
		delete(s.watches, key)
	}
}

func (s *Service) runWatch(ctx context.Context, r *round, key watchKey, ended <-chan struct{}) {
	defer s.unwatch(key)
	log := s.log.With("snapshot", r.Name, "volumes", strings.Join(r.Volumes, " "))
	unknown := r.Volumes
	incomplete := key.failed
	tick := time.NewTicker(watchEvery)
	defer tick.Stop()
	for began := time.Now(); time.Since(began) < watchFor; {
		select {
		case <-ended:
			return
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		if !incomplete {
			unknown, incomplete = r.poll(ctx, unknown)
		}
		switch {
		case !incomplete && len(unknown) == 0:
			return
		case incomplete && len(r.undo(ctx, 0)) == 0:
			log.Warn("an interrupted group snapshot is undone: its snapshots are removed, because not every volume of the group got one")
			return
		}
	}
	log.Warn("an interrupted group snapshot may be incomplete; remove it with `blockrepl snapshot remove`")
}

// poll sends the step "check" for some volumes. It returns the volumes that did not answer, and whether any other
// volume lacks the attempt's snapshot.
func (r *round) poll(ctx context.Context, volumes []string) (unknown []string, incomplete bool) {
	outcomes := r.run(ctx, stepCheck, stepWait, volumes)
	return failedVolumes(outcomes), slices.ContainsFunc(outcomes, func(o Outcome) bool { return o.Failure == nil && !r.took(o.Snapshot) })
}
