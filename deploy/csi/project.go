package main

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// checkAdminHolds refuses to delete the snapshots of a project's volume if an admin holds one. The servers would allow
// that, because the driver is an admin, but it acts for a team.
func checkAdminHolds(v *client.ClusterVolume, list ...client.Bookmark) error {
	i := slices.IndexFunc(list, func(b client.Bookmark) bool { return b.AdminHeld })
	if i < 0 || v.Project == "" {
		return nil
	}
	return status.Errorf(codes.FailedPrecondition, "an admin holds snapshot %s of %s; have an admin type: blockrepl snapshot release %[2]s@%[1]s", list[i].Name, v.Name)
}
