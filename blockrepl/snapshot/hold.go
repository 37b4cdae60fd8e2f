package snapshot

import (
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Only a command that names it removes a held snapshot. It is not dropped to free space (rule B3), does not expire,
// and gives way neither to the schedule nor to a snapshot of the same name.

// NamedMax is the number of named snapshots that a volume may have.
const NamedMax = snapshotsMax

// snapshotPrefixes begin the names of the snapshots of the CSI driver and the Proxmox plugin. The rule goes by
// name, so that it covers the snapshots that exist, and those of plugins that know nothing of holds.
var snapshotPrefixes = []string{"csi-", "csig-", "pve-"}

// AlwaysHeld reports whether a snapshot of that name is held without a command, and cannot be released.
func AlwaysHeld(name string) bool {
	return slices.ContainsFunc(snapshotPrefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
}

// Held reports whether b stays even if the disk fills up. One that has not arrived yet does not.
func (b Snapshot) Held() bool { return !b.Partial && (b.Hold || AlwaysHeld(b.Name)) }

// holds reports whether the snapshot of that name is held, whether it is here or missing.
func (s *snapshots) holds(name string) bool {
	b, _ := s.named(name)
	return b.Held()
}

// named returns the snapshot of that name, whether it is here or missing.
func (s *snapshots) named(name string) (Snapshot, bool) {
	for _, list := range [][]Snapshot{s.List, s.Missing} {
		if i := slices.IndexFunc(list, func(b Snapshot) bool { return b.Name == name && !b.Partial }); i >= 0 {
			return list[i], true
		}
	}
	return Snapshot{}, false
}

// Remove removes a snapshot, held or not, as ordered by record seq.
func (p *Store) Remove(name string, seq record.Seq) error {
	return p.removeIf(name, seq, func(Snapshot) bool { return true })
}

// RemoveUnlessHeld is Remove for a record that spares a held snapshot. The check is made here, in the order of the
// records, because a hold may arrive after the sender's check.
func (p *Store) RemoveUnlessHeld(name string, seq record.Seq) error {
	// A later change of the hold means that this record is a replay, and has spared the snapshot before.
	return p.removeIf(name, seq, func(b Snapshot) bool { return !b.Held() && b.HoldSeq < seq })
}

func (p *Store) removeIf(name string, seq record.Seq, mayGo func(Snapshot) bool) error {
	var b Snapshot
	removed := false
	err := p.update(func() bool {
		b, _ = p.snapshots.named(name)
		removed = mayGo(b) && p.snapshots.remove(name, seq)
		return removed
	})
	if removed && p.o.Removed != nil {
		p.o.Removed(&b)
	}
	return err
}

// SetHold holds or releases a snapshot, as ordered by record seq. A replay does not undo a later order.
func (p *Store) SetHold(name string, hold bool, seq record.Seq) error {
	return p.update(func() bool {
		return p.snapshots.setHold(hold, seq, func(b Snapshot) bool { return b.Name == name && max(b.Seq, b.HoldSeq) < seq })
	})
}

// setHold changes the snapshot that matches, whether it is here or missing, and reports whether there is one.
func (s *snapshots) setHold(hold bool, seq record.Seq, matches func(Snapshot) bool) bool {
	for _, list := range []*[]Snapshot{&s.List, &s.Missing} {
		if i := slices.IndexFunc(*list, func(b Snapshot) bool { return !b.Partial && matches(b) }); i >= 0 {
			*list = slices.Clone(*list)
			(*list)[i].Hold = hold
			(*list)[i].HoldSeq = seq
			return true
		}
	}
	return false
}

// newerHolds returns the snapshots of another server whose holds this one has missed, as it does while it runs 0.2.0.
func (s *snapshots) newerHolds(theirs []Snapshot) []Snapshot {
	own := map[record.Seq]Snapshot{}
	for _, b := range slices.Concat(s.List, s.Missing) { // a missing one replaces its hidden entry
		own[b.Seq] = b
	}
	return slices.DeleteFunc(slices.Clone(theirs), func(b Snapshot) bool {
		o := own[b.Seq]
		return !o.Same(b) || b.HoldSeq < o.HoldSeq || b.HoldSeq == o.HoldSeq && (o.Hold || !b.Hold)
	})
}
