package backup

import (
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
)

// withinScope returns an archived volume without its past in other projects. visible has the backups that the sender may see.
func withinScope(scope directory.Scope, metadata *directory.Metadata, v client.ArchiveVolume, visible *inventory.Catalog) client.ArchiveVolume {
	if !scope.Limited() {
		return v
	}
	isForeign := func(uuid string) bool {
		return visible.Entry(directory.ParseUUID(uuid)) == nil && !scope.HasVolume("", directory.ParseUUID(uuid))
	}
	project, _ := metadata.ProjectOfBackup(directory.ParseUUID(v.UUID), v.ProjectID) // the description may lag behind a move
	v.Project = project.Name
	v.ProjectID = project.ID
	if v.Continues != nil && isForeign(v.Continues.UUID) {
		v.Continues = nil
	}
	v.Terms = slices.DeleteFunc(v.Terms, func(t client.ArchiveTerm) bool { return t.Name != v.Volume && !scope.HasName(t.Name) })
	for i := range v.Terms {
		if isForeign(v.Terms[i].OriginUUID) {
			v.Terms[i].OriginUUID = ""
		}
	}
	// The archive may not have heard of the rename that has brought the volume into the project.
	if now, listed := metadata.Volume(directory.ParseUUID(v.UUID)); listed && now.Name != v.Volume && !scope.HasName(v.Volume) {
		v.Terms = slices.DeleteFunc(v.Terms, func(t client.ArchiveTerm) bool { return t.Name == v.Volume })
		v.Volume = now.Name
	}
	if v.Share != nil {
		v.Share = new(*v.Share)
		v.Share.Volume = v.Volume
	}
	return v
}
