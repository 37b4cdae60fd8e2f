package backup

import (
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
)

const (
	drillsPattern      = "POST /v1/volumes/{name}/drills"
	followsPattern     = "POST /v1/archive/follows"
	activationsPattern = "POST /v1/archive/activations"
)

var (
	drillOp    = operation.RefTo[client.DrillRequest, client.DrillReport]("backup drill")
	followOp   = operation.RefTo[client.FollowRequest, client.FollowReport]("backup follow")
	activateOp = operation.RefTo[client.ActivateRequest, client.ActivateReport]("backup activate")
)

// checkedRoutes replaces the routes that can answer a failure with status 200.
func checkedRoutes() []operation.Route {
	return []operation.Route{{
		Name: "backup drill", Pattern: drillsPattern, Action: access.Restore, Changes: true, Adapter: true, Lookup: operation.NoLookup,
		Summary: "Restore the volume's backup into a temporary volume, and fail unless it passes the check.",
		Handler: operation.Checked(drillOp),
	}, {
		Name: "backup follow", Pattern: followsPattern, Action: access.ManageArchive, Changes: true, Adapter: true,
		Summary: "Keep standbys of the volumes in an archive, or stop that. Fail if any volume fails.",
		Handler: operation.Checked(followOp),
	}, {
		Name: "backup activate", Pattern: activationsPattern, Action: access.ManageArchive, Changes: true, Adapter: true,
		Summary: "Make standbys writable. Fail if any volume fails.",
		Handler: operation.Checked(activateOp),
	}}
}
