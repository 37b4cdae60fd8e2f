package restorejob

import (
	"context"
	"errors"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/settingsync"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/operation"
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
	a := settingsync.NewAdoption(settingsync.Archive{Store: p.store, Key: p.key}, o.Request.DryRun)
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
		id := directory.ParseUUID(uuid) // the directory lists no volume with the zero id
		a.Movable[id] = has.Unused || p.entry(has.SourceUUID) != nil
	}
	return a.Run(ctx, s.server).Report()
}

// adoptTemplates publishes the snapshots of a restored volume again, and notes those that it cannot.
func (r *run) adoptTemplates(ctx context.Context, at *attempt) {
	if !r.spec.bringsSettings() || at.RestoredSnapshots+len(at.Snapshots) == 0 {
		return
	}
	var source archive.Archive
	var d *archive.Description
	var err error
	restored := operation.At{Volume: at.Volume}
	source.Store, source.Key, err = r.server.OpenArchive(r.spec.Request.ArchivePlace)
	err = errors.Join(err, source.Volume.UnmarshalText([]byte(at.plan.SourceUUID)), restored.ID.UnmarshalText([]byte(at.UUID)))
	if err == nil {
		d, err = source.Description(ctx)
	}
	switch {
	case err != nil:
		at.note("if the volume had templates, publish them again, because its description cannot be read: " + err.Error())
	case r.spec.Request.WithSnapshots:
		at.note(settingsync.AdoptTemplates(ctx, r.host, restored, d).Report().Troubles()...)
	case len(d.Templates) > 0:
		at.note("the volume had templates, which only --with-snapshots brings back")
	}
}
