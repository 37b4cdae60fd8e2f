package pointintime

import (
	"context"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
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
func CheckAdminHolds(ctx context.Context, volume string, list ...client.Bookmark) error {
	i := slices.IndexFunc(list, func(b client.Bookmark) bool { return b.AdminHeld })
	if i < 0 || HoldsAsAdmin(ctx) {
		return nil
	}
	return fault.Because(client.CauseHeld, fmt.Errorf("%w: an admin holds snapshot %s of %s; have an admin type: blockrepl snapshot release %[3]s@%[2]s",
		replica.ErrRefused, list[i].Name, volume))
}
