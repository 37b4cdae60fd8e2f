package web

import (
	"cmp"
	"net/http"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/report/wording"
)

// Comes from: the links Jobs, Backups and Removed. Does: lists one aspect of the whole cluster. Goes to: lists.html.

// listMax bounds the rows in a list of jobs, backups or removed volumes. The command line shows all rows.
const listMax = 500

// list is a table of at most listMax rows. More counts the omitted rows, and Missing explains each request for rows
// that failed.
type list[Row any] struct {
	Rows    []Row
	More    int
	Missing []string
}

func newList[Row any](rows []Row, missing []string) list[Row] {
	return list[Row]{rows[:min(len(rows), listMax)], max(0, len(rows)-listMax), missing}
}

// jobsWhere returns the background jobs for which wanted is true. Jobs that are stuck on an obstacle come first.
func (p *Pages) jobsWhere(r *http.Request, now *sample, wanted func(client.Job) bool) list[client.Job] {
	d := p.jobs(r.Context(), now)
	var stuck, others []client.Job
	for _, j := range d.jobs {
		switch {
		case !wanted(j):
		case j.Obstacle != "":
			stuck = append(stuck, j)
		default:
			others = append(others, j)
		}
	}
	return newList(append(stuck, others...), d.missing)
}

func (p *Pages) showJobs(r *http.Request, now *sample) *frame {
	return newFrame(r, now, "jobsPage", "Jobs", p.jobsWhere(r, now, func(client.Job) bool { return true }))
}

func (p *Pages) showRemoved(r *http.Request, now *sample) *frame {
	d := p.removed(r.Context(), now, "")
	return newFrame(r, now, "removedPage", "Removed volumes", newList(d.removed, d.missing))
}

// backupRow is a volume's line in the list of backups.
type backupRow struct {
	Volume                string
	State                 backupState
	Standby               *client.StandbyStatus // nil unless the volume is a standby, or was superseded by its standby
	*client.ServerArchive                       // nil unless a server that sends the backups has reported
}

// IsStandby reports whether the volume can be activated without an override.
func (b backupRow) IsStandby() bool { return wording.StandbyRole(b.Standby.StateOrNone()) == "standby" }

// backupsPage is the list of the volumes' backup states.
type backupsPage struct {
	list[backupRow]
	HasStandbys bool
}

// backupState sums up the condition of a volume's backups. The worst state has the lowest value, so that it sorts
// first.
type backupState int

const (
	backupSuperseded backupState = iota
	backupLate
	backupFailing
	backupUnreported
	backupNotYet
	backupCurrent
	backupStandby
	backupLeftOut
)

func (s backupState) String() string {
	return [...]string{"superseded", "late", "failing", "no report", "not yet", "current", "standby", "left out"}[s]
}

// Class returns the state's CSS class.
func (s backupState) Class() string {
	return [...]string{"failed", "failed", "degraded", "degraded", "planned", "healthy", "healthy", "planned"}[s]
}

func backupStateOf(v *client.ClusterVolume) backupState {
	switch a, s := v.Archive, v.Standby; {
	case s != nil && s.State == client.StandbySuperseded:
		return backupSuperseded
	case v.ArchiveLate || s != nil && s.Late:
		return backupLate
	case s != nil && (s.Failure != "" || s.State == client.StandbyStopped):
		return backupFailing
	case s != nil && s.Time.IsZero():
		return backupNotYet
	case s != nil:
		return backupStandby
	case a == nil:
		return backupUnreported
	case a.LeftOut != "":
		return backupLeftOut
	case a.Failure != "" || a.BehindGap:
		return backupFailing
	case !a.Unused && (a.Unseen || a.Oldest.IsZero()):
		return backupNotYet
	}
	return backupCurrent
}

// showBackups returns the page that lists every volume's backup state, the worst first. The list is empty if no volume
// reports an archive.
func showBackups(r *http.Request, now *sample) *frame {
	var rows []backupRow
	for i := range now.status.ClusterVolumes {
		v := &now.status.ClusterVolumes[i]
		rows = append(rows, backupRow{v.Name, backupStateOf(v), v.Standby, v.Archive})
	}
	if !slices.ContainsFunc(rows, func(b backupRow) bool { return b.State != backupUnreported }) {
		rows = nil
	}
	slices.SortFunc(rows, func(a, b backupRow) int {
		return cmp.Or(cmp.Compare(a.State, b.State), client.ByNumber(a.Volume, b.Volume))
	})
	return newFrame(r, now, "backupsPage", "Backups", &backupsPage{newList(rows, nil), slices.ContainsFunc(rows, backupRow.IsStandby)})
}
