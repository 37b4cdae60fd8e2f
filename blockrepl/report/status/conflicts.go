package status

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a poll of the cluster. Does: marks the volumes that share a name (rule N4). Goes to: the status.

// markConflicts adds a reason and advice to each volume in s that shares a name with another volume. It takes the names
// from the directory, or from the servers' reports for a volume that the directory does not list.
func (d *Reporter) markConflicts(s *client.ClusterStatus) {
	metadata := d.server.Directory().Metadata()
	holders := map[string][]record.VolumeID{}
	namesOf := make([][]string, len(s.ClusterVolumes))
	for i := range s.ClusterVolumes {
		var id record.VolumeID
		if id.UnmarshalText([]byte(s.ClusterVolumes[i].UUID)) != nil || id.IsZero() {
			continue
		}
		v, listed := metadata.Volume(id)
		if !listed {
			v.ID = id
			v.Name = s.ClusterVolumes[i].Name
			v.State = directory.Living
		}
		for _, name := range v.Names() {
			if !v.Opens(name) {
				continue
			}
			namesOf[i] = append(namesOf[i], name)
			// Include the directory's volumes, because the poll misses the volumes behind links without TLS.
			for _, h := range append(metadata.Holders(name), v) {
				if h.Opens(name) && !slices.Contains(holders[name], h.ID) {
					holders[name] = append(holders[name], h.ID)
				}
			}
		}
	}
	for i, names := range namesOf {
		for _, name := range names {
			if v := &s.ClusterVolumes[i]; len(holders[name]) > 1 {
				c := lifecycle.ConflictError{Name: name, IDs: holders[name]}
				next := finding.Advise("rename one: %v", finding.Run("volume rename", name+"~"+v.UUID[:8], "NAME"))
				if v.State == client.StateHealthy {
					v.State = client.StateDegraded
				}
				finding.SetVolume(v, append(finding.List{finding.New(finding.NameConflict, c.Reason(), next)}, v.Findings...))
			}
		}
	}
}
