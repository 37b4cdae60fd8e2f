package operation

import (
	"context"
	"errors"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/server"
)

// UnlessIgnorant runs do, which looks for an object in this server's directory. It lets "not found" stand only if half
// of the servers confirm the entries with these keys. If the directory has changed meanwhile, it runs do once more. what
// is the fact in question, such as "there is a project shop".
func UnlessIgnorant[Report any](ctx context.Context, h *Host, what string, keys []directory.Key, do func() (Report, error)) (Report, error) {
	dir := h.Server.Directory()
	before := dir.Metadata()
	report, err := do()
	if !errors.Is(err, server.ErrNotFound) {
		return report, err
	}
	if stale := dir.Refresh(ctx, keys); stale != nil {
		why := stale.Error()
		if few, ok := errors.AsType[*directory.NoMajorityError](stale); ok { // its own text advises a flag that would not help
			why = few.Reason() + "; " + few.Next()
		}
		return report, Unavailable(fmt.Errorf("%w: server %s cannot know whether %s: %s", replica.ErrRefused, h.Server.ID(), what, why))
	}
	if dir.Metadata() != before {
		return do()
	}
	return report, err
}
