package travel

import (
	"context"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/store/past"
	"github.com/blockrepl/blockrepl/journal/record"
)

// reportOfOld builds the report of a server of 0.2.0 from its list of snapshots.
func (k *Keeper) reportOfOld(ctx context.Context, id record.ServerID, reach record.Seq) (*Report, error) {
	list, err := relay.Get[client.BookmarkList](ctx, k.o.Relay, id, k.path(fmt.Sprintf("bookmarks?own&behind=%d", reach)))
	r := &Report{Applied: reach, old: true}
	for _, b := range list.Bookmarks {
		if !b.Automatic {
			r.Have = append(r.Have, past.Snapshot{Name: b.Name, Seq: record.Seq(b.Seq), Time: b.Time.UnixNano(), Size: b.SizeBytes})
		}
	}
	return r, err
}
