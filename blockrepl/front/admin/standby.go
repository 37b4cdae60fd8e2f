package admin

import (
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/report/overview"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: the table of routes, and report.go. Does: keeps commands off standbys, and adds their state to the
// status. Goes to: package standby.

// addStandby adds the standby's state and problems to a volume's status st, and to away, the explanation that is worded
// for other servers.
func (d *API) addStandby(v *volume.Volume, st *client.VolumeStatus, away *overview.Words) {
	status, why, next := d.standby.Status(v)
	st.Standby = status
	for _, text := range why {
		overview.AddFindings(st, away, finding.New(finding.KindOfStandby(status), text, finding.Quote(next)))
	}
}
