package volume

import (
	"context"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
)

// releaseIdentity is the client name under which `volume release` takes a volume over.
const releaseIdentity = "volume release"

// Free takes the volume from the clients that hold it or have arrived, as a takeover does, and leaves it without a
// holder. It returns their names. Unless disconnect is set, it refuses if one of them is connected.
func (v *Volume) Free(ctx context.Context, disconnect, dryRun bool) (names []string, err error) {
	if _, err := v.Confirm(ctx); err != nil {
		return nil, err
	}
	shared, err := v.isShared(ctx)
	if err != nil {
		return nil, err
	}
	clients, err := v.currentClientMap(ctx, true)
	if err != nil {
		return nil, err
	}
	names = clients.Claimants()
	switch {
	case shared:
		return nil, fmt.Errorf("%w: volume %s is shared, so no client keeps another out", replica.ErrRefused, v.Name())
	case slices.ContainsFunc(names, func(name string) bool { return writers.ClientIdentity(name) != name }):
		return nil, fmt.Errorf("%w: a server is writing the content of volume %s; wait until it has finished", replica.ErrRefused, v.Name())
	case len(names) == 0:
		return nil, nil
	}
	if !disconnect {
		if err := v.checkNotConnected(ctx, names); err != nil {
			return nil, err
		}
	}
	if dryRun {
		return names, nil
	}
	return names, v.takeOverAndLeave(ctx, releaseIdentity, 0)
}

func (v *Volume) checkNotConnected(ctx context.Context, names []string) error {
	users, err := v.AwaitUsers(ctx, true)
	if err != nil {
		return err
	}
	for _, name := range names {
		if slices.Contains(users.open, name) {
			return fault.Because(client.CauseInUse, fmt.Errorf("%w: client %s is connected, so its host is not dead; stop that client, or add --disconnect", replica.ErrRefused, name))
		}
	}
	return nil
}
