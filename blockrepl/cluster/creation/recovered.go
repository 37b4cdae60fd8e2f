package creation

import (
	"cmp"
	"context"

	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// CreateRecovered creates a volume from this server's found image that has o.UUID as its heir. This server must be the
// first of o.Servers. It founds the volume alone, and the other members get a resync.
func (c *Creator) CreateRecovered(ctx context.Context, o volume.Options, noMajority bool) error {
	chooseFollow(&o, false)
	o.OnDegraded = cmp.Or(o.OnDegraded, policyFor(&o))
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
	return c.Lifecycle.Create(ctx, e, true, noMajority) // the image has its space already
}
