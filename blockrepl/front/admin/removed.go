package admin

import (
	"context"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the removed volumes and former copies of each server. Does: finds the servers that a restore needs.
// Goes to: the list of volumes, the status of a drained server, and retire.

// removedHere lists this server's removed volumes and former copies.
func (d *API) removedHere() []client.KeptVolume {
	list := []client.KeptVolume{}
	for _, e := range d.server.Lifecycle().Removed() {
		k := client.KeptVolume{Name: e.Aside(e.Name), UUID: e.UUID.String(), SizeBytes: e.Size, KeptSeconds: int64(e.Left.Seconds()),
			Copy: e.IsFormerCopy(), Keepers: client.KeptOn()}
		if d.server.Lifecycle().KeptImage(&e) != "" { // a witness has none
			k.Keepers = client.KeptOn(d.server.ID().String())
		}
		list = append(list, k)
	}
	return list
}

// mergeRemoved returns one entry for each volume in the servers' lists. A former copy is outdated, so it is left
// out if any server can restore the volume.
func mergeRemoved(all []client.KeptVolume, living []client.VolumeLine) []client.KeptVolume {
	merged, at := []client.KeptVolume{}, map[string]int{}
	for _, k := range all {
		k.Copy = k.Copy || slices.ContainsFunc(living, func(v client.VolumeLine) bool { return v.UUID == k.UUID })
		switch i, seen := at[k.UUID]; {
		case !seen:
			at[k.UUID], merged = len(merged), append(merged, k)
		case merged[i].Copy == k.Copy:
			merged[i].Keepers = client.KeptOn(slices.Concat(merged[i].Servers, k.Servers)...)
		case !k.Copy:
			merged[i] = k
		}
	}
	return merged
}

// checkRemoved returns the removed volumes whose data a server keeps. Unless force is set, it fails if that
// server is the last one to keep any of them.
func (d *API) checkRemoved(ctx context.Context, id record.ServerID, force bool) ([]client.KeptVolume, error) {
	if !d.server.Passes(id) {
		return nil, nil // nothing can be restored from it anyway
	}
	list, err := listRoute.Call(ctx, d.server.Relay, id, listQuery{})
	if err != nil && !force {
		return nil, fmt.Errorf("cannot see whether server %s keeps removed volumes: %w; try again", id, err)
	}
	kept := list.RemovedOn(id.String())
	for _, k := range kept {
		if len(k.Servers) == 1 && !force {
			return nil, fmt.Errorf("server %s has the last reachable copy of the removed volume %s: restore it with `blockrepl volume undelete %[2]s`, "+
				"or delete it for good with `blockrepl volume remove %[2]s`", id, k.Name)
		}
	}
	return kept, nil
}
