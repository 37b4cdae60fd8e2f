package server

import (
	"context"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/terms"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: work that is done for the sender of a request. Does: says which volumes and backups that sender may know
// of. Goes to: the lists, the status and the restores.

// Scope returns the volumes that the identity in ctx may know of. Without an identity, ctx belongs to the server's own
// work, whose scope has every volume.
func (s *Server) Scope(ctx context.Context) directory.Scope {
	id, _ := access.From(ctx)
	if !id.Limited() {
		return directory.Scope{} // also before the start, when the server has no directory
	}
	return s.Directory().Metadata().ScopeOf(id)
}

// ReadCatalog returns the catalog of an archive, as if the archive had only the backups in the scope of ctx.
func (s *Server) ReadCatalog(ctx context.Context, store objstore.Store, key archive.Key) (*inventory.Catalog, error) {
	c, err := inventory.ReadCatalog(ctx, store, key)
	if err != nil {
		return nil, err
	}
	var listed []terms.Listed
	for _, v := range s.Directory().Metadata().VolumesWhere(func(v *directory.Volume) bool { return v.State == directory.Living || v.IsRemoved() }) {
		listed = append(listed, terms.Listed{ID: v.ID, Naming: v.ForTerms(), Events: v.Terms})
	}
	c.History = c.History.ReadBy(listed)
	if scope := s.Scope(ctx); scope.Limited() {
		return c.Where(scope.HasBackup), nil
	}
	return c, nil
}

// TamperingHint is inventory.TamperingHint for the backups in the scope of ctx, to which the suspects must belong.
func (s *Server) TamperingHint(ctx context.Context, store objstore.Store, key archive.Key, suspects ...record.VolumeID) string {
	scope := s.Scope(ctx)
	return inventory.TamperingHint(ctx, store, key, func(id record.VolumeID) bool { return scope.HasBackup(id, "") }, suspects...)
}
