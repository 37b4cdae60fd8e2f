package tenancy

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: grant.go, and a timer. Does: keeps the charge of each volume that this server leads equal to the
// volume's size and snapshots, plus its grants. Goes to: the directory.
//
// A new master has applied all records of earlier epochs, so its first charge gives back the grants of its predecessor.
// Volumes outside the projects get a charge too, because a rename or a new pattern may bring them in.

const (
	// chargeEvery is how soon a master notices a snapshot that has expired, or a grant of an earlier master.
	chargeEvery = 5 * time.Second
	// appliedPoll is the interval at which publish checks whether the volume's loop has seen a record applied.
	appliedPoll = time.Millisecond
)

func errNotMaster(v *volume.Volume) error {
	return fault.Because(client.CauseUnavailable, fmt.Errorf("%w: the master of volume %s is changing, so its project's quota cannot be checked; try again", replica.ErrRefused, v.Name()))
}

// publishAll is the job that publishes the charges of the volumes that this server leads.
func (s *Service) publishAll(ctx context.Context) error {
	t := s.dir.Metadata()
	s.mu.Lock()
	maps.DeleteFunc(s.grants, func(id record.VolumeID, _ []*Grant) bool { return s.host.ByID(id) == nil })
	idle := len(t.Projects()) == 0 && len(s.grants) == 0
	s.mu.Unlock()
	if idle {
		return nil
	}
	for _, v := range s.host.All() {
		if !v.State().Serving && len(s.grantsOf(v)) == 0 {
			continue
		}
		soon, cancel := context.WithTimeout(ctx, s.host.PeerTimeout)
		_, _ = s.publish(soon, v) // after an error the charge stays as it is, which is safe
		cancel()
	}
	s.chargeJob.Pause(chargeEvery)
	return nil
}

// publish puts the present charge of v into the directory, and returns the volume's entry. It fails unless this server
// is the master.
func (s *Service) publish(ctx context.Context, v *volume.Volume) (directory.Volume, error) {
	s.dropEnded(ctx, v)
	unlock, err := s.publishing.Lock(ctx, v.ID())
	if err != nil {
		return directory.Volume{}, err
	}
	defer unlock()
	d, changed, err := s.entryOf(s.dir.Metadata(), v, s.grantsOf(v))
	if err == nil && changed {
		err = s.dir.Put(d.Entry())
	}
	return d, err
}

// grantsOf returns the grants of v. The caller must get them before it reads the volume's size and snapshots, because a
// grant is dropped only once those show its effect.
func (s *Service) grantsOf(v *volume.Volume) []*Grant {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.grants[v.ID()])
}

// dropEnded forgets the grants whose commands have ended, once their records are applied or can no longer commit.
func (s *Service) dropEnded(ctx context.Context, v *volume.Volume) {
	id := v.ID()
	s.mu.Lock()
	ended := slices.DeleteFunc(slices.Clone(s.grants[id]), func(g *Grant) bool {
		return !g.ended && (g.Attempt == 0 || s.host.Clock().Sub(g.began) < attemptKept)
	})
	s.mu.Unlock()
	if len(ended) == 0 || !awaitApplied(ctx, v) {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.grants[id] = slices.DeleteFunc(s.grants[id], func(g *Grant) bool { return slices.Contains(ended, g) })
	if len(s.grants[id]) == 0 {
		delete(s.grants, id)
	}
}

// awaitApplied waits until the state of v shows every record that this server has numbered so far. It also succeeds if
// this server no longer leads, because it serves again only after it has applied the records of earlier epochs.
func awaitApplied(ctx context.Context, v *volume.Volume) bool {
	first, err := v.StatusSoon(ctx)
	for now := first; err == nil; now, err = v.StatusSoon(ctx) {
		if now.Role != wire.RoleMaster || now.Epoch != first.Epoch || now.Applied >= first.Last && v.State().Size >= now.Size {
			return true
		}
		if v.Applier.Reach(ctx, first.Last) != nil || !clock.Sleep(ctx, appliedPoll) {
			return false
		}
	}
	return false
}

// entryOf returns the entry of v with the charge that the volume's state and the grants call for, and whether that
// differs from the entry in t. It fails unless this server is the master.
func (s *Service) entryOf(t *directory.Metadata, v *volume.Volume, grants []*Grant) (d directory.Volume, changed bool, err error) {
	st := v.State()
	d, listed := t.Volume(v.ID())
	if !listed || !st.Serving || !st.Leads || st.Epoch.Less(d.Charge.Epoch) {
		return d, false, errNotMaster(v)
	}
	charge := directory.Charge{Epoch: st.Epoch, Version: d.Charge.Version + 1}
	snapshots := snapshotsOf(v)
	for _, g := range grants {
		charge.SizeBytes = max(charge.SizeBytes, g.SizeBytes)
		if g.Snapshot != "" {
			snapshots[g.Snapshot] = true
		}
	}
	charge.Snapshots = int64(len(snapshots))
	// A grant needs this master's epoch even if the figures stay the same, so that an earlier master cannot lower them.
	changed = st.Size > d.Size || charge.SizeBytes != d.Charge.SizeBytes || charge.Snapshots != d.Charge.Snapshots || len(grants) > 0 && d.Charge.Epoch != st.Epoch
	if changed {
		d.Size = max(d.Size, st.Size)
		d.Charge = charge
	}
	return d, changed, nil
}

// snapshotsOf returns the names of the snapshots of v that count against a quota. That includes those which only other
// copies have, but not the one that a standby takes and removes by itself.
func snapshotsOf(v *volume.Volume) map[string]bool {
	names := map[string]bool{}
	if v.SnapshotStore == nil {
		return names
	}
	own := v.SnapshotStore.Inventory()
	for _, b := range slices.Concat(own.Have, own.Missing) {
		names[b.Name] = true
	}
	if v.Standby().IsStandby() {
		delete(names, writers.ConsistentSnapshot)
	}
	return names
}
