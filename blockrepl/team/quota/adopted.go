package quota

import (
	"context"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/team/settings"
)

// A quota that has come from an archive must not keep that archive's volumes out. They can exceed it, because the quota
// was lowered, or because the standbys of removed volumes stay.

type fromArchiveKey struct{}

// FromArchive returns the context in which this server creates standbys, or restores all volumes for an admin.
func FromArchive(ctx context.Context) context.Context {
	return context.WithValue(ctx, fromArchiveKey{}, true)
}

func isExempt(ctx context.Context, t *directory.Metadata, p directory.Project) bool {
	return ctx.Value(fromArchiveKey{}) != nil && settings.HasAdoptedQuota(t, p)
}
