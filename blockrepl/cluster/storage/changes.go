package storage

import (
	"github.com/blockrepl/blockrepl/blockrepl/store/reclaim"
	"github.com/blockrepl/blockrepl/blockrepl/store/stores"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: package reclaim. Does: offers the volumes' records of changed blocks for deletion, if they lie on the
// disk of their store's old contents. Goes to: package changes.

// changeRecords implements reclaim.Source.
type changeRecords struct {
	host *volume.Host
	in   *stores.Store
}

func (c changeRecords) Offers() (list []reclaim.Offer) {
	for _, v := range c.host.All() {
		if r := v.ChangeRecord(); v.Store() == c.in && r != nil && r.Bytes() > 0 {
			list = append(list, reclaim.Offer{Class: reclaim.Changes, Bytes: r.Bytes(), Give: func() bool {
				freed := r.Shorten()
				c.in.Reclaim.Freed(freed)
				return freed > 0
			}})
		}
	}
	if len(list) == 0 || c.in.IsData() && !isBeside(c.in.Dir, c.in) {
		return nil
	}
	return list
}
