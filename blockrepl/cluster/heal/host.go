package heal

import (
	"context"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Options are the parts of its server that a Healer uses.
type Options struct {
	*volume.Host
	Servers   Servers
	Storage   Storage
	Lifecycle *lifecycle.Volumes
}

// Settings are the options that can change while the server runs.
type Settings struct {
	Place map[string]string
	Tags  []string
	// MovesPerServer limits the moves that this server sends, and likewise those that it receives.
	// MovesPerCluster applies while this server is the arbiter. Zero selects the default.
	MovesPerServer, MovesPerCluster int
	// Overcommit is the limit of each disk that sets none; see placement.Disk.
	Overcommit float64
}

// Check validates the settings.
func (s Settings) Check() error {
	if s.MovesPerServer < 0 || s.MovesPerCluster < 0 {
		return fmt.Errorf("moves_per_server %d, moves_per_cluster %d: neither may be negative", s.MovesPerServer, s.MovesPerCluster)
	}
	if err := placement.CheckOvercommit(s.Overcommit); err != nil {
		return err
	}
	if err := placement.CheckPlace(s.Place); err != nil {
		return err
	}
	return placement.CheckTags(s.Tags)
}

// Servers is the part of membership.Servers that a Healer uses. No method blocks.
type Servers interface {
	View() directory.View
	Entry(record.ServerID) directory.Server
	Reconsider()
	Remembered(record.ServerID, directory.Profile)
}

// Volume is the part of volume.Volume that a Healer uses, and that its tests replace.
type Volume interface {
	lifecycle.Volume
	DataBytes() int64
	Resyncing() *client.ResyncStatus
	UnreadableFor() record.ServerID
	Pinned() string
	MoveWaits() (why, next string)
	Findings(context.Context, *roster.Roster) (map[record.ServerID]*client.VerifyFinding, error)
	RepairedLately(context.Context, []record.ServerID) []record.ServerID
	Rotting() []record.ServerID
	Vetted() bool
	CommandOnce(context.Context, func(id uint64) replica.Event) (replica.Result, error)
}

// running returns the volumes of the Host.
func (o *Options) running() (list []Volume) {
	for _, v := range o.All() {
		list = append(list, v)
	}
	return list
}
