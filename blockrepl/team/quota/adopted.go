package quota

import (
	"context"

	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/team/settings"
	"github.com/blockrepl/blockrepl/journal/record"
)

// A quota that has come from an archive must not keep that archive's volumes out. They can exceed it, because the quota
// was lowered, or because the standbys of removed volumes stay.

// FromArchive returns the context in which the server self creates standbys, or restores all volumes for an admin. The
// mark is a part of the identity, because other servers do some of the steps.
func FromArchive(ctx context.Context, self record.ServerID) context.Context {
	id, known := access.From(ctx)
	if !known {
		id = access.OfServer(self.String())
	}
	id.FromArchive = true
	return access.With(ctx, id)
}

// IsExempt reports whether the quota of p does not apply to the work of ctx.
func IsExempt(ctx context.Context, t *directory.Metadata, p directory.Project) bool {
	id, _ := access.From(ctx)
	return id.FromArchive && settings.HasAdoptedQuota(t, p)
}
