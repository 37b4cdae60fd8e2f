package restorejob

import (
	"context"

	"github.com/blockrepl/blockrepl/blockrepl/backup/settingsync"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: start.go, between the planning of a job and its start. Does: restores the projects, the revocations and the
// audit trail, so that each volume belongs to its project from the beginning. Goes to: package settingsync.

// bringsSettings reports whether the job restores the cluster, and not one volume, or one team's volumes.
func (o *spec) bringsSettings() bool {
	return o.Operator == nil && o.Request.Volume == "" && !o.Request.VolumesOnly
}

// adoptSettings changes nothing if every volume has failed or is left out. Its failure holds up no volume.
func (s *Service) adoptSettings(ctx context.Context, o *spec, p *plan) *client.AdoptedSettings {
	if !o.bringsSettings() {
		return nil
	}
	store, key, err := s.server.OpenArchive(o.Request.ArchivePlace)
	if err != nil {
		return settingsync.Result{Err: err}.Report()
	}
	a := settingsync.NewAdoption(settingsync.Archive{Store: store, Key: key}, o.Request.DryRun)
	a.Restore = true
	for _, v := range p.volumes {
		if !v.isPending() && v.Outcome != client.RestorePresent {
			continue
		}
		a.AddCluster(o.Cluster)
		if e := p.entry(v.SourceUUID); e != nil && e.Cluster == o.Cluster && p.status.VolumeByID(v.SourceUUID) == nil {
			a.AddVolume(e)
		}
	}
	for uuid, has := range p.contents {
		var id record.VolumeID
		_ = id.UnmarshalText([]byte(uuid)) // the directory lists no volume with the zero id
		a.Movable[id] = has.Unused || p.entry(has.SourceUUID) != nil
	}
	return a.Run(ctx, s.server).Report()
}
