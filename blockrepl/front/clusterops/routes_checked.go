package clusterops

import (
	"context"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
)

const (
	promotionsPattern = "POST /v1/volumes/{name}/promotions"
	healsPattern      = "POST /v1/heals"
)

var healOp = operation.RefTo[client.HealRequest, client.HealReport]("server heal")

// checkedRoutes replaces the routes that can answer a failure with status 200.
func checkedRoutes() []operation.Route {
	return []operation.Route{{
		Name: "volume promote", Pattern: promotionsPattern, Action: access.ManageCopies, Changes: true, Adapter: true, Lookup: operation.NoLookup,
		Summary: "Make a server the volume's master, or fail.",
		Query:   []operation.Parameter{{Name: "server", Type: operation.Text, Summary: "The new master. By default, the server that is asked."}},
		Handler: operation.Resource(postPromotion),
	}, {
		Name: "server heal", Pattern: healsPattern, Action: access.ManageServers, Changes: true, Adapter: true,
		Summary: "Replace the copies of servers that are away. Fail unless every connected server accepts that.",
		Handler: operation.Checked(healOp),
	}}
}

func postPromotion(ctx context.Context, in *operation.Input, q client.PromoteRequest) (none client.PromoteReport, err error) {
	at := in.At()
	if in.Query.Has("server") {
		at.Server, err = operation.ParseServer(in.Query.Get("server"))
		if err != nil {
			return none, err
		}
	}
	return operation.CallChecked(ctx, in.Host, promoteOp, at, q)
}
