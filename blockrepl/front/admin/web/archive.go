package web

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Comes from: the page Backups. Does: lists the backups in the cluster's archive. Goes to: the form that restores one.

// archivePage is the list of backups.
type archivePage struct {
	list[archiveRow]
	Archive string
	Name    string // the filter
}

// archiveRow is an archived volume.
type archiveRow struct {
	*client.ArchiveVolume
	NewName string // the name that the form suggests for the restored volume
}

// Restorable reports whether the archive has any state of the volume.
func (r archiveRow) Restorable() bool {
	return len(r.Spans) > 0 || r.Unwritten || len(r.Snapshots) > 0
}

// showArchive reads the archive for each request. The page does not update itself, because an object store charges for
// each request.
func (p *Pages) showArchive(r *http.Request, now *sample) *frame {
	filter := client.Filter{Name: strings.TrimSpace(r.URL.Query().Get("name"))}
	if err := filter.Check(); err != nil {
		return failure(r, now, http.StatusBadRequest, err.Error())
	}
	ctx, cancel := context.WithTimeout(r.Context(), archiveWait)
	defer cancel()
	archived, err := p.api.at("").Archives(ctx, client.ArchivePlace{}, "")
	var missing []string
	if err != nil {
		missing = append(missing, "The archive cannot be read: "+err.Error())
	}
	if archived.Damaged != "" {
		missing = append(missing, "Some backups cannot be read: "+archived.Damaged)
	}
	taken := map[string]bool{}
	for i := range now.status.ClusterVolumes {
		taken[now.status.ClusterVolumes[i].Name] = true
	}
	var rows []archiveRow
	for i := range archived.Volumes {
		v := &archived.Volumes[i]
		row := archiveRow{v, v.Volume}
		if taken[v.Volume] {
			row.NewName += "-restored"
		}
		for n := 2; taken[row.NewName]; n++ {
			row.NewName = fmt.Sprintf("%s-restored-%d", v.Volume, n)
		}
		if filter.MatchName(v.Volume) {
			rows = append(rows, row)
		}
	}
	slices.SortStableFunc(rows, func(a, b archiveRow) int {
		return cmp.Or(client.ByNumber(a.Volume, b.Volume), b.Written.Compare(a.Written))
	})
	return newFrame(r, now, "archivePage", "Restore a backup", &archivePage{newList(rows, missing), archived.Archive, filter.Name})
}
