package inventory

import (
	"context"
	"errors"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
)

// Try sends the store every kind of request that the servers will send, and checks that the key opens the existing
// volumes. It leaves nothing behind if the keys may delete, which they must if prunes is set. The warnings name the
// shortcomings with which backups still work.
func Try(ctx context.Context, s objstore.Store, k archive.Key, prunes bool) (warnings []string, err error) {
	return try(ctx, s, k, prunes, objstore.LargestObject)
}

func try(ctx context.Context, s objstore.Store, k archive.Key, prunes bool, largeBytes int) (warnings []string, err error) {
	warnings, err = objstore.TryRequests(ctx, s, prunes, largeBytes)
	if err != nil {
		return nil, err
	}
	c, err := ReadCatalog(ctx, s, k)
	if err == nil && errors.Is(c.Damage, archive.ErrKey) {
		err = c.Damage
	}
	return warnings, err
}
