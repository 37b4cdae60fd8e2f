package creation

import (
	"context"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// CreateRecovered creates a volume from a found image, one that another data directory left on a disk of this server.
// The image must already be marked as recovered under the id o.UUID. This server must be the first of o.Servers. It is
// the only initial member, and the other members get the data by a resync.
func (c *Creator) CreateRecovered(ctx context.Context, o volume.Options, noMajority bool) error {
	chooseFollow(&o, false)
	o = o.WithDefaults(c.Host.DataDir)
	e := c.Host.EntryOf(&o)
	e.Placement = o.Placement
	e.Template = o.Template
	e.Template.Recovered = true
	if o.History > 0 {
		e.Template.Settings = e.Template.Settings.With(roster.KeyHistory, o.History.String())
	}
	for _, id := range o.All()[1:] {
		e.Absent = append(e.Absent, roster.Server{ID: id})
	}
	return c.Lifecycle.Create(ctx, e, true, noMajority) // skip the free-space check, because the image is already on the disk
}
