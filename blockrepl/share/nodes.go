package share

import (
	"context"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/share/nodelist"
)

// nodeRoutes returns the route by which the CSI driver changes the nodes of a share.
func (s *service) nodeRoutes() []operation.Route {
	return []operation.Route{{
		Name:    "share set",
		Pattern: "POST " + sharePath + "/nodes", Action: access.Share, Changes: true, Adapter: true, Internal: true,
		Summary: "Add a node to a share, or take nodes off it. The share exists while it has nodes.",
		Handler: operation.Resource(s.changeNodes),
	}}
}

func (s *service) changeNodes(ctx context.Context, in *operation.Input, q client.ShareNodesRequest) (r client.ShareNodesReport, err error) {
	if err := nodelist.Check(q); err != nil {
		return r, fmt.Errorf("%w: %w", server.ErrBadRequest, err)
	}
	id, err := s.sharedVolume(ctx, in.Target)
	if err != nil {
		return r, err
	}
	defer s.host.Server.Directory().Lock(ctx, "change the nodes of "+id.String())()
	return nodelist.Apply(ctx, caller{s.host, id}, in.Target.Name, q)
}
