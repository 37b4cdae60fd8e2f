package retained

import (
	"context"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: each measurement. Does: has all members of a volume pause its writes, while its named snapshots exceed the
// bound on a disk of this server that is getting short. Goes to: volume.Volume.PauseWrites.
//
// The copy does not call itself full, because the master would exclude it, and it would then miss the record that
// removes the snapshot.

// stopKept is how long a member obeys a stop that is not repeated.
const stopKept = 5 * every

var stopRoute = relay.Route[[]record.VolumeID, relay.None]{Path: "/peer/projects/stop"}

func (k *Keeper) stopExcess(ctx context.Context) {
	stopped := map[string][]string{}
	var ids []record.VolumeID
	var members []record.ServerID
	for _, v := range k.host.All() {
		if project, stops := k.mustStop(v); stops {
			stopped[project] = append(stopped[project], v.Name())
			ids = append(ids, v.ID())
			members = append(members, new(v.State()).Roster.MemberIDs()...)
		}
	}
	k.mu.Lock()
	k.stopped = stopped
	k.mu.Unlock()
	if len(ids) > 0 {
		slices.SortFunc(members, record.ServerID.Compare)
		stopRoute.Within(every).All(ctx, k.host.Relay, slices.Compact(members), ids) // the next round repeats a failed call
	}
}

func (k *Keeper) mustStop(v *volume.Volume) (project string, stops bool) {
	k.mu.Lock()
	part := k.living[v]
	k.mu.Unlock()
	a := k.accountOf(part.project)
	// A former member gets no writes, and never learns that the snapshot was removed.
	if listed, _ := k.dir.Metadata().Volume(v.ID()); part.Named == 0 || !a.IsExceeded() || !listed.Has(k.host.ID) {
		return "", false
	}
	d := v.SnapshotStore.Disk()
	k.mu.Lock()
	defer k.mu.Unlock()
	var claims int64
	for id, other := range k.accounts {
		if id != part.project {
			claims += other.claim(d.Total)
		}
	}
	return part.project, a.stops(d, claims)
}

func (k *Keeper) serveStop(_ context.Context, ids []record.VolumeID) (relay.None, error) {
	for _, id := range ids {
		if v := k.host.ByID(id); v != nil {
			v.PauseWrites(stopKept)
		}
	}
	return relay.None{}, nil
}
