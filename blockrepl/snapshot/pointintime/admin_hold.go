package pointintime

import (
	"context"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
)

// Comes from: a command that would end a hold, or delete a held snapshot or its volume. Does: keeps operators away from
// the holds of admins. Goes to: the command's refusal.

// HoldsAsAdmin reports whether the sender in ctx sets an admin's holds, and may end them.
func HoldsAsAdmin(ctx context.Context) bool {
	sender, _ := access.From(ctx)
	return !sender.Limited()
}

// CheckAdminHolds refuses an operator if an admin holds one of these snapshots of a volume.
func CheckAdminHolds(ctx context.Context, volume string, list ...client.Snapshot) error {
	i := slices.IndexFunc(list, func(b client.Snapshot) bool { return b.AdminHeld })
	if i < 0 || HoldsAsAdmin(ctx) {
		return nil
	}
	return fault.Because(client.CauseHeld, finding.Errorf("%w: an admin holds snapshot %s of %s; have an admin type: %v",
		replica.ErrRefused, list[i].Name, volume, finding.Run("snapshot release", volume+"@"+list[i].Name)))
}
