package pointintime

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
)

// Comes from: a list of snapshots that some servers did not contribute to. Does: finds out whether they may have
// taken snapshots without this server. Goes to: the operator's list, and the error for an unknown snapshot.

// ErrStale means that this server is cut off, or a copy cannot be read, and so the server cannot
// say that a snapshot does not exist.
var ErrStale = errors.New("cannot know")

// IsStale reports whether list may lack snapshots. It is complete if all copies could be read, or if a master has
// contributed or confirms this server's state.
func (t *Service) IsStale(ctx context.Context, list *client.VolumeSnapshots) bool {
	unread := unreadCopies(list)
	if len(unread) == 0 || list.Complete {
		return false
	}
	_, err := t.v.Command(ctx, func(id uint64) replica.Event { return replica.Confirm{ID: id, Wait: snapshotsWait / 2, Master: true} })
	if e, ok := errors.AsType[*replica.ElsewhereError](err); ok && (t.o.Store == nil || t.v.State().Witness) { // a witness relies on the master's list
		_, silent := unread[e.Server.String()]
		return silent
	}
	return err != nil
}

// unreadCopies returns the servers whose snapshots list lacks, each with the reason.
func unreadCopies(list *client.VolumeSnapshots) map[string]string {
	return merged(maps.Clone(list.Silent), list.Closed)
}

// ListAt returns the list of snapshots for the operator, with the readable state closest to a moment.
func (t *Service) ListAt(ctx context.Context, at client.Moment) client.VolumeSnapshots {
	list := t.SnapshotsAt(ctx, at)
	list.Stale = t.IsStale(ctx, &list)
	list.Silent = unreadCopies(&list)
	list.Closed, list.Complete, list.Reached = nil, false, 0
	return WithMissing(list)
}

// explainIfStale turns a "no such snapshot" error for at into ErrStale if this server is cut off, because the snapshot
// may then exist on another server. It returns any other error unchanged.
func (t *Service) explainIfStale(ctx context.Context, list *client.VolumeSnapshots, at string, err error) error {
	if !errors.Is(err, client.ErrNoSnapshot) || !t.IsStale(ctx, list) {
		return err
	}
	return t.staleError(list, at)
}

func (t *Service) staleError(list *client.VolumeSnapshots, at string) error {
	return finding.Errorf("server %s %w whether volume %s has a snapshot for %q: it reaches no master that serves the volume, and cannot read the copy on %s; see `%v`",
		t.o.Self, ErrStale, list.Volume, at, strings.Join(slices.Sorted(maps.Keys(unreadCopies(list))), " and "), finding.Run("status", list.Volume))
}
