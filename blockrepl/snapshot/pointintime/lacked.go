package pointintime

import (
	"cmp"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

// Comes from: snapshots.go. Does: lists the named snapshots whose content is missing or damaged on a server. Goes to:
// the operator's list, and the choice of a server to read from.

// addMissingAndDamaged adds to list the snapshots whose content is missing or damaged on this server.
func (t *Service) addMissingAndDamaged(list *client.BookmarkList) {
	own := t.o.Store.Inventory()
	for _, b := range own.Missing {
		list.Missing = append(list.Missing, client.Bookmark{Name: b.Name, Seq: uint64(b.Seq), Time: time.Unix(0, b.Time).UTC(),
			SizeBytes: b.Size, LeftSeconds: int64(b.Left.Seconds()), Held: b.Held(), AdminHeld: b.AdminHold, Lost: b.Lost, Servers: []string{}})
	}
	for _, b := range own.Have {
		if b.Damaged {
			list.Damaged = append(list.Damaged, client.Bookmark{Name: b.Name, Seq: uint64(b.Seq), Servers: []string{t.o.Self.String()}})
		}
	}
}

// mergeMissingAndDamaged reduces all.Missing to the snapshots that no server has. It also removes from each snapshot's
// Servers those on which the snapshot is damaged, unless no others remain.
func mergeMissingAndDamaged(all *client.BookmarkList) {
	there := map[string]bool{}
	lost := map[string]bool{}
	damaged := map[uint64][]string{}
	for _, b := range all.Damaged {
		damaged[b.Seq] = append(damaged[b.Seq], b.Servers...)
	}
	for i, b := range all.Bookmarks {
		all.Bookmarks[i].Servers = preferIntact(b.Servers, damaged[b.Seq])
		there[b.Name] = true
	}
	for _, b := range all.Missing {
		lost[b.Name] = lost[b.Name] || b.Lost // only package transfer can tell, because it also asks the former copies
	}
	var missing []client.Bookmark
	for _, b := range all.Missing {
		if !there[b.Name] {
			b.Lost = lost[b.Name]
			there[b.Name] = true
			missing = append(missing, b)
		}
	}
	all.Missing = missing
	all.Damaged = nil
}

// WithMissing returns the list of snapshots as the operator sees it: the snapshots whose content no server has stand
// among the readable ones.
func WithMissing(list client.BookmarkList) client.BookmarkList {
	list.Bookmarks = append(slices.Clip(list.Bookmarks), list.Missing...)
	list.Missing = nil
	slices.SortStableFunc(list.Bookmarks, func(a, b client.Bookmark) int { return cmp.Compare(a.Seq, b.Seq) })
	return list
}
