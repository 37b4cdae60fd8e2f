package creation

import (
	"context"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/journal/record"
)

// CheckNamed refuses a cordoned server among those that a request names for a new volume, unless the sender may
// override a check.
func (c *Creator) CheckNamed(ctx context.Context, servers []record.ServerID) error {
	sender, _ := access.From(ctx)
	if !sender.Limited() {
		return nil
	}
	for _, id := range servers {
		if c.Healer.Profile(id).Cordoned {
			return fault.Because(client.CauseState, fmt.Errorf("%w: server %s is cordoned, so only an admin may put a volume on it; name other servers, or none", replica.ErrRefused, id))
		}
	}
	return nil
}
