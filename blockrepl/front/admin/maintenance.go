package admin

import (
	"github.com/blockrepl/blockrepl/blockrepl/cluster/membership"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
)

// Comes from: the cordons in the directory. Does: describes them. Goes to: the metrics.

func (d *API) exportCordons(out exporter) {
	now := d.server.Wall()
	for _, e := range d.server.Directory().Metadata().Servers() {
		c := membership.CordonAt(e, now)
		if c.Closed() || e.ID == d.server.ID() {
			out := out.with("server", e.ID.String())
			out.Gauge("server_cordoned", operation.OneIf(c.Closed()), "1 for each server that is cordoned or in maintenance, even if it is down; otherwise 0, only for the server that reports.")
			out.Gauge("server_maintenance_end_timestamp_seconds", operation.Timestamp(c.MaintenanceUntil), "When the maintenance of a cordoned server ends; 0: the server is not in maintenance.")
		}
	}
}
