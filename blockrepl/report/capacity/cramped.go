package capacity

import (
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/units"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

// cramped warns about each disk of a server that a single thin volume could fill by growing. `volume create` refuses
// that, but a heal, a rebuild or a resize may bring it about. A disk with an overcommit limit gets no warning, because
// the operator has accepted the risk.
func cramped(s *client.ServerStatus, volumes []client.ClusterVolume) (list []client.DiskWarning) {
	for _, d := range s.Disks {
		if d.State == client.DiskFailed || d.SizeBytes <= 0 || d.Overcommit > 0 {
			continue
		}
		name := ""
		most := d.FreeBytes
		for i := range volumes {
			v := &volumes[i]
			at := slices.IndexFunc(v.Disks, func(c client.CopyDisk) bool { return c.Server == s.Server && c.Disk == d.Name })
			if at >= 0 && v.SizeBytes-v.Disks[at].UsedBytes > most {
				name = v.Name
				most = v.SizeBytes - v.Disks[at].UsedBytes
			}
		}
		if name != "" {
			next := finding.Manual("writes wait once the disk is full; add space, or accept the risk with `overcommit` in the server's configuration")
			list = append(list, client.DiskWarning{Server: s.Server, Disk: d.Name, Kind: client.WarnPromised,
				Text: fmt.Sprintf("volume %s can grow by %s, but disk %s/%s has only %s free", name, units.Bytes(most), s.Server, d.Name, units.Bytes(d.FreeBytes)),
				Next: next.Text, Advice: next})
		}
	}
	return list
}
