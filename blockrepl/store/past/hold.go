package past

import (
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Only a command that names it removes a held bookmark. It is not dropped to free space (rule B3), does not expire,
// and gives way neither to the schedule nor to a bookmark of the same name.

// NamedMax is the number of named bookmarks that a volume may have.
const NamedMax = bookmarksMax

// snapshotPrefixes begin the names of the snapshots of the CSI driver and the Proxmox plugin. The rule goes by
// name, so that it covers the snapshots that exist, and those of plugins that know nothing of holds.
var snapshotPrefixes = []string{"csi-", "csig-", "pve-"}

// AlwaysHeld reports whether a bookmark of that name is held without a command, and cannot be released.
func AlwaysHeld(name string) bool {
	return slices.ContainsFunc(snapshotPrefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
}

// Held reports whether b stays even if the disk fills up. One that has not arrived yet does not.
func (b Bookmark) Held() bool { return !b.Partial && (b.Hold || AlwaysHeld(b.Name)) }

// holds reports whether the bookmark of that name is held, whether it is here or missing.
func (s *bookmarks) holds(name string) bool {
	b, _ := s.named(name)
	return b.Held()
}

// named returns the bookmark of that name, whether it is here or missing.
func (s *bookmarks) named(name string) (Bookmark, bool) {
	for _, list := range [][]Bookmark{s.List, s.Missing} {
		if i := slices.IndexFunc(list, func(b Bookmark) bool { return b.Name == name && !b.Partial }); i >= 0 {
			return list[i], true
		}
	}
	return Bookmark{}, false
}

// Remove removes a bookmark, held or not, as ordered by record seq.
func (p *Past) Remove(name string, seq record.Seq) error {
	return p.removeIf(name, seq, func(Bookmark) bool { return true })
}

// RemoveUnlessHeld is Remove for a record that spares a held bookmark. The check is made here, in the order of the
// records, because a hold may arrive after the sender's check.
func (p *Past) RemoveUnlessHeld(name string, seq record.Seq) error {
	// A later change of the hold means that this record is a replay, and has spared the bookmark before.
	return p.removeIf(name, seq, func(b Bookmark) bool { return !b.Held() && b.HoldSeq < seq })
}

func (p *Past) removeIf(name string, seq record.Seq, mayGo func(Bookmark) bool) error {
	var b Bookmark
	removed := false
	err := p.update(func() bool {
		b, _ = p.bookmarks.named(name)
		removed = mayGo(b) && p.bookmarks.remove(name, seq)
		return removed
	})
	if removed && p.o.Removed != nil {
		p.o.Removed(&b)
	}
	return err
}

// SetHold holds or releases a bookmark, as ordered by record seq. A replay does not undo a later order.
func (p *Past) SetHold(name string, hold bool, seq record.Seq) error {
	return p.update(func() bool {
		return p.bookmarks.setHold(hold, seq, func(b Bookmark) bool { return b.Name == name && max(b.Seq, b.HoldSeq) < seq })
	})
}

// setHold changes the bookmark that matches, whether it is here or missing, and reports whether there is one.
func (s *bookmarks) setHold(hold bool, seq record.Seq, matches func(Bookmark) bool) bool {
	for _, list := range []*[]Bookmark{&s.List, &s.Missing} {
		if i := slices.IndexFunc(*list, func(b Bookmark) bool { return !b.Partial && matches(b) }); i >= 0 {
			*list = slices.Clone(*list)
			(*list)[i].Hold, (*list)[i].HoldSeq = hold, seq
			return true
		}
	}
	return false
}

// newerHolds returns the bookmarks of another server whose holds this one has missed, as it does while it runs 0.2.0.
func (s *bookmarks) newerHolds(theirs []Bookmark) []Bookmark {
	own := map[record.Seq]Bookmark{}
	for _, b := range slices.Concat(s.List, s.Missing) { // a missing one replaces its hidden entry
		own[b.Seq] = b
	}
	return slices.DeleteFunc(slices.Clone(theirs), func(b Bookmark) bool {
		o := own[b.Seq]
		return !o.Same(b) || b.HoldSeq < o.HoldSeq || b.HoldSeq == o.HoldSeq && (o.Hold || !b.Hold)
	})
}
