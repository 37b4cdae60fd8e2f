package retention

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
)

// Comes from: pruning, and the search for holds. Does: keeps the bases from which an abandoned history is restored, until
// its own end has expired. Goes to: the caller, which then deletes less.
//
// The volume's bases do not tell when that is. A base has the time of its last record, and the other side of a fork may
// have written for days after that.

// keepBasesForAbandoned moves the expired bases that a recent abandoned history needs from old to kept.
func (k Keep) keepBasesForAbandoned(ctx context.Context, a *archive.Archive, old, kept []archive.BaseName, now time.Time) (_, _ []archive.BaseName, _ error) {
	recent := slices.DeleteFunc(slices.Clone(k.abandoned), func(p archive.TimedPos) bool {
		return now.Sub(time.Unix(0, p.Time)).Abs() >= k.Age // a clock that was years ahead must not stop the pruning
	})
	if len(old) == 0 || len(recent) == 0 {
		return old, kept, nil
	}
	inv, err := a.Inventory(ctx)
	if err != nil {
		return nil, nil, fmt.Errorf("find the backups that an abandoned history needs: %w", err)
	}
	for _, end := range recent {
		if split, ok := inv.Manifest.SplitOf(inv.Segments, end.Pos); ok && len(old) > 0 {
			// A history that begins before all bases of the volume may have bases of its own.
			old, kept = keepBasesFor(max(split, old[0].At.Seq), old, kept)
		}
	}
	return old, kept, nil
}
