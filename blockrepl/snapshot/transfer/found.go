package transfer

import (
	"context"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
)

// Comes from: a poll that found no server with a snapshot. Does: takes the snapshot from a found image, which another data
// directory has left on a disk of this server. Goes to: fetch.go; the other copies then fetch it from this one.

// FoundImages gives access to the volume's found images on this server.
type FoundImages interface {
	// Snapshots returns their named snapshots.
	Snapshots() []snapshot.Snapshot
	// Read calls use with a view of b. The bytes that were read from it are right if verified then returns nil.
	Read(b snapshot.Snapshot, use func(v *snapshot.View, verified func() error) error) error
}

// markFound marks the missing snapshots that only a found image can supply.
func (k *Manager) markFound(wants []want) {
	hasNoSource := func(w want) bool { return len(w.sources) == 0 && !w.Damaged }
	if !slices.ContainsFunc(wants, hasNoSource) {
		return
	}
	found := k.o.Found.Snapshots()
	for i, w := range wants {
		wants[i].found = hasNoSource(w) && slices.ContainsFunc(found, w.Same)
	}
}

// fromFound stores the blocks in which the snapshot of a found image differs from its base here.
func (x *fetchAttempt) fromFound(ctx context.Context) error {
	err := x.o.Found.Read(x.want.Snapshot, func(v *snapshot.View, verified func() error) error {
		x.readFound = func(q *Query) (page, error) {
			p, err := comparedPage(v, q, verified)
			if err != nil {
				return p, err
			}
			return p, verified()
		}
		if err := x.begin(); err != nil {
			return err
		}
		return x.compare(ctx, x.o.Self)
	})
	if !endsFetch(err) && ctx.Err() == nil && x.tries.failures == 0 {
		x.o.Logger.Warn("a snapshot cannot be copied from a found image; the server keeps the image, and tries again", "snapshot", x.want.Name, "err", err)
	}
	return err
}

// NeededOf returns those snapshots of a found image that no server in reports has intact, unless they were removed. Only a
// master that knows its list can show a removal. master is nil if none has answered.
func NeededOf(found []snapshot.Snapshot, master *Report, reports []*Report) []snapshot.Snapshot {
	return slices.DeleteFunc(slices.Clone(found), func(b snapshot.Snapshot) bool {
		listed := slices.ContainsFunc(reports, func(r *Report) bool { return r.lists(b) })
		removed := !listed && master != nil && !master.ListUnknown && !master.Resyncing
		return removed || slices.ContainsFunc(reports, func(r *Report) bool { return r.has(b, true) })
	})
}
