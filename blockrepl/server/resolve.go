package server

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
)

// Resolve keeps this server's side of a split brain. Unless forced, it fails while clients are attached on
// the other side, because the disk would change under their file systems.
func (v *Volume) Resolve(ctx context.Context, q client.ResolveRequest) (replica.Result, error) {
	if !q.Force && v.split.Load() {
		there, err := askLoop(ctx, v, v.rep.OtherSide)
		if err != nil {
			return replica.Result{}, err
		}
		var attached []string
		all, _ := v.timeline.AllBookmarks(ctx)
		for _, id := range there {
			if why, silent := all.Silent[id.String()]; silent && v.s.links.To(id) != nil { // a server without a link may be gone for good
				return replica.Result{}, fmt.Errorf("%w: server %v has a link, but did not say which clients are attached there (%s): type the same command again; or, if no client is attached there, add --force", replica.ErrRefused, id, why)
			}
			for _, name := range all.Clients[id.String()] {
				attached = append(attached, name+" at "+id.String())
			}
		}
		if len(attached) > 0 {
			slices.Sort(attached)
			return replica.Result{}, fmt.Errorf("%w: clients are attached on the side that is given up: %s; unmount and detach there; or, if these clients are gone for good, add --force",
				replica.ErrRefused, strings.Join(attached, ", "))
		}
	}
	return v.Command(ctx, func(id uint64) replica.Event { return replica.Resolve{ID: id, AcceptLoss: q.AcceptLoss} })
}
