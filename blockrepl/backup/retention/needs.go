package retention

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the removal of a volume's backups, and pruning. Does: finds the states of other volumes that can be
// restored only from those backups (rule H4). Goes to: the caller, which then deletes less or nothing.

// Need is a reason to keep one state of an archived volume: a reader has pinned it, or another volume can be
// restored only from that state.
type Need struct {
	// Volume and Name identify the other volume, which needs that state.
	Volume record.VolumeID `json:"volume,omitzero"`
	Name   string          `json:"name"`
	// Snapshot is set if a snapshot of the other volume needs the state. Restoring is set for a reader, and Name is then
	// that of Reader.
	Snapshot  string `json:"snapshot,omitempty"`
	Restoring bool   `json:"restoring,omitempty"`
	// Since is a record number of the other volume. The need ends once that volume has a backup of its own at or after
	// Since.
	Since  record.Seq `json:"since,omitempty"`
	Number record.Seq `json:"number"` // the record number of the needed state; 0 for a recovered volume, which began from no archived state

	// The fields below come from the archive, and are not sent to other servers.
	reader   archive.Reader
	lapses   time.Time  // when the reader's pin ends, unless it is renewed
	cluster  string     // the other volume's cluster
	clone    *cloneNeed // set if the other volume is a clone that shares the state
	replaced bool       // the other volume needs only the record that it was replaced; see Catalog.replacedBy
}

// Needs returns the states of a's volume that other volumes of the catalog are restored from.
func Needs(ctx context.Context, c *inventory.Catalog, a *archive.Archive) ([]Need, error) {
	restored, unread := dependents(ctx, c, a)
	clones, err := cloneNeeds(ctx, c, a)
	return append(restored, clones...), cmp.Or(unread, err)
}

// dependents returns the states of a's volume that living volumes of the catalog fall back on, because they lack backups of
// their own. It ignores volumes with backup=no, which would never get them.
func dependents(ctx context.Context, c *inventory.Catalog, a *archive.Archive) ([]Need, error) {
	var list []Need
	for _, d := range c.History.Dependents(a.Volume) {
		if e := c.Entry(d.State.Volume); !e.LeftOut() && !e.Unwritten {
			list = append(list, Need{Volume: e.Volume, Name: e.Name, Snapshot: d.State.Snapshot, Since: d.State.Least, Number: d.Fallback.Number, cluster: e.Cluster})
		}
	}
	return Unmet(ctx, c, a, list)
}

// Unmet returns the needs of list for which the needing volume has no backup of its own in a's store.
func Unmet(ctx context.Context, c *inventory.Catalog, a *archive.Archive, list []Need) (unmet []Need, err error) {
	overviews := map[record.VolumeID]*archive.Overview{}
	for _, n := range list {
		if overviews[n.Volume] == nil && !n.Restoring {
			if overviews[n.Volume], err = overviewOf(ctx, a, n.Volume); err != nil {
				return nil, err
			}
		}
		if n.Restoring || !meets(overviews[n.Volume], &n, c.Entry(n.Volume)) {
			unmet = append(unmet, n)
		}
	}
	return unmet, nil
}

// overviewOf returns the overview of another volume in a's store. The overview is empty if nothing of that volume can
// be read.
func overviewOf(ctx context.Context, a *archive.Archive, id record.VolumeID) (*archive.Overview, error) {
	s, err := (&archive.Archive{Store: a.Store, Key: a.Key, Volume: id}).Overview(ctx)
	if archive.IsUnreadable(err) {
		return new(archive.Overview), nil
	}
	return s, err
}

// meets reports whether the volume that s describes has a backup of its own that ends need n. The volume's entry e may
// be nil, unless a snapshot has the need.
func meets(s *archive.Overview, n *Need, e *inventory.Entry) bool {
	if n.Snapshot != "" {
		return !slices.ContainsFunc(s.Lacking(e.Snapshots), func(x archive.Snapshot) bool { return x.Name == n.Snapshot })
	}
	return e != nil && e.Unwritten && e.Number >= n.Since || slices.ContainsFunc(s.Spans, func(x archive.Span) bool { return x.Last.Seq >= n.Since })
}

// CheckVersions returns ErrVersion if this program cannot tell whether a's backups are still needed. That is so if a
// later release has described a's volume, or has described a volume without a base, which may depend on the backups of
// any other.
func CheckVersions(ctx context.Context, c *inventory.Catalog, a *archive.Archive) error {
	for _, id := range c.Newer {
		s, err := overviewOf(ctx, a, id)
		if err != nil {
			return err
		}
		if id == a.Volume || len(s.Spans) == 0 {
			return fmt.Errorf("a later release has described volume %.8s, so this program cannot tell whether the backups of %.8s are still needed: %w", id, a.Volume, archive.ErrVersion)
		}
	}
	return nil
}

// needsIn returns the Keep.Needed that goes by the catalog c.
func needsIn(c *inventory.Catalog) func(context.Context, *archive.Archive) ([]Need, error) {
	return func(ctx context.Context, a *archive.Archive) ([]Need, error) { return Needs(ctx, c, a) }
}
