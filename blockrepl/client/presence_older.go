package client

import (
	"context"
	"slices"
)

// A server of 0.2.0 has neither a directory nor the route for Presence, so the cluster's status decides.

// presenceByStatus counts a volume as gone if no server has it, and either a server keeps it as removed or all
// that may hold volumes answer.
func (c *Client) presenceByStatus(ctx context.Context, name, uuid string) (Presence, error) {
	status, err := c.ClusterStatus(ctx, "")
	if err != nil {
		return Presence{}, err
	}
	var p Presence
	for _, s := range status.Servers {
		if !s.Answers && !s.Door {
			p.Silent = append(p.Silent, s.Server)
		}
	}
	if status.Servers == nil || slices.ContainsFunc(status.ClusterVolumes, func(v ClusterVolume) bool {
		byName := uuid == "" || v.UUID == "" || v.State == StateFailed // a failed copy may not know its uuid
		return byName && v.Name == name || uuid != "" && v.UUID == uuid
	}) {
		return p, nil
	}
	p.Gone = len(p.Silent) == 0
	if p.Gone || uuid == "" {
		return p, nil
	}
	list, err := c.Volumes(ctx)
	p.Gone = slices.ContainsFunc(list.Removed, func(k KeptVolume) bool { return k.UUID == uuid && !k.Copy })
	return p, err
}
