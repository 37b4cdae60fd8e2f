package main

import (
	"context"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"google.golang.org/grpc/codes"
)

// listPage answers a CSI call that lists volumes or snapshots. It reads the cluster's volumes page by page, and only
// until it has the entries that the caller wants. The function entries returns the list entries for the volumes in a
// state; the id of each entry must begin with the uuid of its volume. The other arguments and the results are those of
// the function page.
func listPage[T any](ctx context.Context, c cluster, entries func(*clusterState) ([]T, error), id func(T) string, token string, limit int32) ([]T, string, error) {
	if _, _, err := page(nil, id, token, limit); err != nil {
		return nil, "", err
	}
	q := client.ListQuery{Limit: client.PageMax / 2}
	if limit > 0 {
		q.Limit = min(max(int(limit)+1, pageVolumesMin), q.Limit)
	}
	ids := volumeUUIDs(strings.TrimPrefix(token, tokenPrefix)) // read the token's own volume again, because it may have further snapshots
	if len(ids) > 0 {
		q.After = ids[0]
	}
	var all []T
	seen := map[string]bool{}
	for {
		list, err := c.admin.VolumePage(ctx, q)
		if err != nil {
			return nil, "", rpcError(err, codes.Unavailable)
		}
		for _, v := range list.Volumes {
			ids = append(ids, v.UUID)
		}
		s, err := c.readVolumes(ctx, ids...)
		if err != nil {
			return nil, "", err
		}
		found, err := entries(s)
		if err != nil {
			return nil, "", err
		}
		for _, entry := range found {
			if !seen[id(entry)] {
				seen[id(entry)] = true
				all = append(all, entry)
			}
		}
		result, next, err := page(append([]T(nil), all...), id, token, limit)
		if err != nil || next != "" || list.Next == "" {
			return result, next, err
		}
		q.After = list.Next
		ids = nil
	}
}
