package past

import (
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/journal/record"
)

// A held bookmark is never dropped to free space (rule B3).

// snapshotPrefixes begin the names of the snapshots of the CSI driver and the Proxmox plugin. The rule goes by
// name, so that it covers the snapshots that exist, and those of plugins that know nothing of holds.
var snapshotPrefixes = []string{"csi-", "csig-", "pve-"}

// AlwaysHeld reports whether a bookmark of that name is held without a command, and cannot be released.
func AlwaysHeld(name string) bool {
	return slices.ContainsFunc(snapshotPrefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
}

// Held reports whether b stays even if the disk fills up. One that has not arrived yet does not.
func (b Bookmark) Held() bool { return !b.Partial && (b.Hold || AlwaysHeld(b.Name)) }

// SetHold holds or releases a bookmark, as ordered by record seq.
func (p *Past) SetHold(name string, hold bool, seq record.Seq) error {
	return p.update(func() bool {
		for _, list := range []*[]Bookmark{&p.marks.List, &p.marks.Missing} {
			if i := slices.IndexFunc(*list, func(b Bookmark) bool { return b.Name == name && b.Seq < seq && b.Hold != hold && !b.Partial }); i >= 0 {
				*list = slices.Clone(*list)
				(*list)[i].Hold = hold
				return true
			}
		}
		return false
	})
}
