// Package plugs lists the features that are plugged into a server. It lies above package server, because the features
// use the server.
package plugs

import (
	"github.com/blockrepl/blockrepl/blockrepl/backup"
	"github.com/blockrepl/blockrepl/blockrepl/front/clusterops"
	"github.com/blockrepl/blockrepl/blockrepl/front/volumeops"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
	"github.com/blockrepl/blockrepl/blockrepl/share"
	"github.com/blockrepl/blockrepl/blockrepl/team"
)

// All returns the features of a server, for admin.New.
func All() []operation.Feature {
	return []operation.Feature{volumeops.Plug, clusterops.Plug, team.Plug, share.Plug, backup.Plug}
}
