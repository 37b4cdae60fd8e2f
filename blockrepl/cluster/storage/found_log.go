package storage

import (
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/store/stores"
	"github.com/blockrepl/blockrepl/journal/record"
)

// DiscardLog deletes an unexplained log at the operator's request.
func (s *Storage) DiscardLog(st *stores.Store, id record.VolumeID, q client.DiscardRequest) (client.FoundImage, error) {
	if !q.AcceptLoss {
		return client.FoundImage{}, fmt.Errorf("%w: %s may have the last writes of its volume; to delete it, add --accept-loss", lifecycle.ErrInUse, q.Path)
	}
	f := client.FoundImage{Server: s.host.ID.String(), Disk: st.Disk, Path: q.Path, UUID: id.String()}
	var err error
	if closed := st.Run(func() {
		f.UsedBytes = storedBytes(st, id)
		if !q.DryRun {
			err = s.host.Stores.Discard(st, id)
		}
	}); closed != nil {
		return client.FoundImage{}, closed
	}
	return f, err
}
