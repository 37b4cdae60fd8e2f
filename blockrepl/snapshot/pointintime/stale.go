package pointintime

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
)

// Comes from: a list of snapshots that some servers did not contribute to. Does: finds out whether they may have
// taken snapshots without this server. Goes to: the operator's list, and the error for an unknown snapshot.

// ErrStale means that this server is cut off, and so cannot say that a snapshot does not exist.
var ErrStale = errors.New("cannot know")

// IsStale reports whether list may lack snapshots. It is complete if all copies answered, or if a master confirms
// this server's state.
func (t *Service) IsStale(ctx context.Context, list *client.BookmarkList) bool {
	if len(list.Silent) == 0 {
		return false
	}
	_, err := t.v.Command(ctx, func(id uint64) replica.Event { return replica.Confirm{ID: id, Wait: snapshotsWait / 2, Master: true} })
	if e, ok := errors.AsType[*replica.ElsewhereError](err); ok && (t.o.Store == nil || t.v.State().Witness) { // a witness relies on the master's list
		_, silent := list.Silent[e.Server.String()]
		return silent
	}
	return err != nil
}

// explainIfStale turns a "no such snapshot" error for at into ErrStale if this server is cut off, because the snapshot
// may then exist on another server. It returns any other error unchanged.
func (t *Service) explainIfStale(ctx context.Context, list *client.BookmarkList, at string, err error) error {
	if !errors.Is(err, client.ErrNoBookmark) || !t.IsStale(ctx, list) {
		return err
	}
	return fmt.Errorf("server %s %w whether volume %s has a snapshot for %q: it reaches no master that serves the volume, and gets no answer from %s; ask there, or repair the network",
		t.o.Self, ErrStale, list.Volume, at, strings.Join(slices.Sorted(maps.Keys(list.Silent)), " and "))
}
