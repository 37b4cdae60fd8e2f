package storage

import (
	"github.com/blockrepl/blockrepl/blockrepl/store/reclaim"
	"github.com/blockrepl/blockrepl/blockrepl/store/space"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

// Comes from: package reclaim. Does: offers the volumes' records of changed blocks for deletion, if they lie on the
// journal's disk. Goes to: package changes.

// changeRecords implements reclaim.Source.
type changeRecords struct{ host *volume.Host }

func (c changeRecords) Offers() (list []reclaim.Offer) {
	for _, v := range c.host.All() {
		if r := v.ChangeRecord(); r != nil && r.Bytes() > 0 {
			list = append(list, reclaim.Offer{Class: reclaim.Changes, Bytes: r.Bytes(), Give: func() bool {
				freed := r.Shorten()
				c.host.Reclaim.Freed(freed)
				return freed > 0
			}})
		}
	}
	if len(list) == 0 || !c.onJournalDisk() {
		return nil
	}
	return list
}

func (c changeRecords) onJournalDisk() bool {
	data, err := space.Below(c.host.DataDir)
	journal, _ := space.Below(c.host.JournalHome())
	return err == nil && data.ID == journal.ID
}
