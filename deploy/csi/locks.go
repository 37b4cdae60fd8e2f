package main

import (
	"context"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// locks serializes the calls for each volume. The zero value is ready to use.
type locks struct{ clock.Locks[string] }

// acquire is Lock with the error that the CSI specification asks for.
func (l *locks) acquire(ctx context.Context, keys ...string) (release func(), err error) {
	if release, err = l.Lock(ctx, keys...); err != nil {
		held := keys[max(0, slices.IndexFunc(keys, l.IsHeld))]
		return nil, status.Errorf(codes.Aborted, "an earlier call for %s is still running; try again when it has ended", held)
	}
	return release, nil
}
