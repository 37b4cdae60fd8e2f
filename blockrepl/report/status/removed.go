package status

import (
	"context"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the removed volumes and former copies of each server. Does: finds the servers that a restore needs.
// Goes to: the list of volumes, the status of a drained server, and retire.

// removedHere lists the removed volumes and former copies that this server keeps and that s selects.
func (d *Reporter) removedHere(s *selection) []client.KeptVolume {
	list := []client.KeptVolume{}
	for _, e := range d.removedEntries(s) {
		k := d.server.Lifecycle().DescribeKept(&e)
		if d.server.Lifecycle().KeptImage(&e) != "" { // a witness keeps no image
			k.Keepers = client.KeptOn(d.server.ID().String())
		}
		list = append(list, k)
	}
	return list
}

func (d *Reporter) removedEntries(s *selection) (list []datadir.Entry) {
	volumes := d.server.Lifecycle()
	if !s.Only {
		return slices.DeleteFunc(volumes.Removed(), func(e datadir.Entry) bool { return !s.has(e.Aside(e.Name), e.UUID.String()) })
	}
	for _, key := range s.Keys {
		if e, _ := volumes.Entry(directory.ParseUUID(key)); lifecycle.IsRestorable(&e) && key == e.UUID.String() {
			list = append(list, e)
		}
	}
	return list
}

// mergeRemoved returns one entry for each volume in the servers' lists. A former copy is outdated, so it is left
// out if any server can restore the volume.
func mergeRemoved(all []client.KeptVolume, living []client.VolumeLine) []client.KeptVolume {
	merged := []client.KeptVolume{}
	at := map[string]int{}
	lives := map[string]bool{}
	for i := range living {
		lives[living[i].UUID] = true
	}
	for _, k := range all {
		k.Copy = k.Copy || lives[k.UUID]
		switch i, seen := at[k.UUID]; {
		case !seen:
			at[k.UUID] = len(merged)
			merged = append(merged, k)
		case merged[i].Copy == k.Copy:
			merged[i].Keepers = client.KeptOn(slices.Concat(merged[i].Servers, k.Servers)...)
		case !k.Copy:
			merged[i] = k
		}
	}
	return merged
}

// keptHere lists the cluster's volumes, and returns only the removed volumes whose data this server keeps. The whole
// list of a large cluster would not fit into one answer on a link.
func (d *Reporter) keptHere(ctx context.Context) client.VolumeList {
	list := d.List(ctx, false)
	return client.VolumeList{Removed: list.RemovedOn(d.server.ID().String())}
}

// KeptBy implements operation.Front.
func (d *Reporter) KeptBy(ctx context.Context, id record.ServerID) ([]client.KeptVolume, error) {
	list, err := removedRoute.Call(ctx, d.server.Relay, id, relay.None{})
	return list.RemovedOn(id.String()), err
}
