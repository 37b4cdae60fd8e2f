package retained

import (
	"context"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: each measurement. Does: holds a project's backlogs, the records that its volumes keep for lagging servers or for
// the archive, to the unused part of its bound, on a disk that is getting short. Goes to: volume.Volume.LimitTail, and
// volume.Volume.Shed on each volume's master, which decides for all copies what they keep for lagging servers.

// backlogLimit is the largest backlog of a volume that a server accepts.
type backlogLimit struct {
	Volume record.VolumeID `json:"volume"`
	Server record.ServerID `json:"server"`
	Bytes  int64           `json:"bytes"`
	// JoinedBytes replaces Bytes for a server that is catching up. 0 means no limit.
	JoinedBytes int64 `json:"joined_bytes,omitempty"`
}

var backlogRoute = relay.Route[[]backlogLimit, relay.None]{Path: "/peer/projects/backlogs"}

func (k *Keeper) limitBacklogs(ctx context.Context) {
	var volumes []*volume.Volume
	var projects []string // of each of the volumes
	count := map[string]int{}
	for _, v := range k.host.All() {
		if p, found := k.dir.Metadata().ProjectOfVolume(v.ID()); found && (k.mayKeepBacklog(v) || awaitsArchive(v)) {
			volumes, projects = append(volumes, v), append(projects, p.ID)
			count[p.ID]++
		} else {
			v.LimitTail(0)
		}
	}
	var limits []backlogLimit
	var masters []record.ServerID
	for i, v := range volumes {
		a := k.accountOf(projects[i])
		d := v.Store().Reclaim.Log().Disk()
		bytes, limited := a.backlogMax(d, count[projects[i]])
		if !limited {
			v.LimitTail(0)
			continue
		}
		v.LimitTail(max(1, bytes))
		if k.mayKeepBacklog(v) {
			limits = append(limits, backlogLimit{Volume: v.ID(), Server: k.host.ID, Bytes: bytes, JoinedBytes: joinedBacklogMax(d, bytes)})
			masters = append(masters, v.State().Accepted.Master())
		}
	}
	if len(limits) > 0 {
		slices.SortFunc(masters, record.ServerID.Compare)
		backlogRoute.Within(every).All(ctx, k.host.Relay, slices.Compact(masters), limits) // the next round repeats a failed call
	}
}

func awaitsArchive(v *volume.Volume) bool { return v.Tailer() != nil && v.Tailer().DeferredTrim() != 0 }

// mayKeepBacklog reports whether this server's copy of v is in sync, and another is not. A former member's roster is
// outdated, so the directory must agree.
func (k *Keeper) mayKeepBacklog(v *volume.Volume) bool {
	st := v.State()
	listed, _ := k.dir.Metadata().Volume(v.ID())
	r := st.Accepted
	return st.Serves && listed.Has(k.host.ID) && r != nil && r.HasInSync(k.host.ID) && len(r.OutOfSync())+r.Count(roster.Async) > 0
}

func (k *Keeper) serveBacklogs(_ context.Context, limits []backlogLimit) (relay.None, error) {
	for _, l := range limits {
		if v := k.host.ByID(l.Volume); v != nil {
			v.Shed(replica.Shed{Full: l.Server, AllowedBytes: l.Bytes, JoinedBytes: l.JoinedBytes})
		}
	}
	return relay.None{}, nil
}
