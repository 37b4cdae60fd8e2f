package snapshot

import (
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/journal/record"
)

// A held snapshot is removed only by a command that names it. It does not expire.
// Neither the snapshot schedule nor a new snapshot of the same name removes it.

// NamedMax is the number of named snapshots that a volume may have.
const NamedMax = snapshotsMax

// snapshotPrefixes are the prefixes of the snapshot names that the CSI driver and the Proxmox plugin use. Such
// snapshots are always held. The rule goes by name, so that it covers existing snapshots, and those of plugins that
// know nothing of holds.
var snapshotPrefixes = []string{"csi-", "csig-", "pve-"}

// AlwaysHeld reports whether a snapshot of that name is held without a command, and cannot be released.
func AlwaysHeld(name string) bool {
	return slices.ContainsFunc(snapshotPrefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
}

// Held reports whether b is held. The entry of a snapshot that is still
// being fetched is not held.
func (b Snapshot) Held() bool { return !b.Partial && (b.Hold || AlwaysHeld(b.Name)) }

// holds reports whether the snapshot of that name is held, even if its content is missing on this server.
func (s *snapshots) holds(name string) bool {
	b, _ := s.named(name)
	return b.Held()
}

// named returns the snapshot of that name, even if its content is missing on this server.
func (s *snapshots) named(name string) (Snapshot, bool) {
	for _, list := range [][]Snapshot{s.List, s.Missing} {
		if i := slices.IndexFunc(list, func(b Snapshot) bool { return b.Name == name && !b.Partial }); i >= 0 {
			return list[i], true
		}
	}
	return Snapshot{}, false
}

// Remove removes the named snapshot, even if it is held (protected from expiry). seq is the number of the journal
// record that asks for the removal.
func (p *Store) Remove(name string, seq record.Seq) error {
	return p.removeIf(name, seq, func(Snapshot) bool { return true })
}

// RemoveUnlessHeld is like Remove, but leaves a held snapshot alone. The hold is checked here, in the order of the
// records, because a hold may be set after the sender of the record has checked.
func (p *Store) RemoveUnlessHeld(name string, seq record.Seq) error {
	// If a later record has changed the hold, this record is a replay. It spared the snapshot the first time, and must
	// do so again.
	return p.removeIf(name, seq, func(b Snapshot) bool { return !b.Held() && b.HoldSeq < seq })
}

func (p *Store) removeIf(name string, seq record.Seq, mayGo func(Snapshot) bool) error {
	var b Snapshot
	removed := false
	err := p.update(func() bool {
		b, _ = p.snapshots.named(name)
		hadContent := slices.Contains(p.snapshots.List, b)
		removed = mayGo(b) && p.snapshots.remove(name, seq)
		if removed && hadContent {
			p.snapshots.rememberRemoved(b)
		}
		return removed
	})
	if removed && p.o.Removed != nil {
		p.o.Removed(&b)
	}
	return err
}

// SetHold holds or releases the named snapshot, as record seq commands. A replayed record does not undo a later change
// of the hold.
func (p *Store) SetHold(name string, hold, byAdmin bool, seq record.Seq) error {
	return p.update(func() bool {
		return p.snapshots.setHold(hold, byAdmin, seq, func(b Snapshot) bool { return b.Name == name && max(b.Seq, b.HoldSeq) < seq })
	})
}

// setHold sets or clears the hold of the first snapshot that matches, even if its content is missing on this server. It
// reports whether a snapshot matched.
func (s *snapshots) setHold(hold, byAdmin bool, seq record.Seq, matches func(Snapshot) bool) bool {
	for _, list := range []*[]Snapshot{&s.List, &s.Missing} {
		if i := slices.IndexFunc(*list, func(b Snapshot) bool { return !b.Partial && matches(b) }); i >= 0 {
			*list = slices.Clone(*list)
			(*list)[i].Hold = hold
			(*list)[i].AdminHold = byAdmin
			(*list)[i].HoldSeq = seq
			return true
		}
	}
	return false
}

// newerHolds returns the snapshots in theirs, another server's list, whose hold has changed without this server's
// knowledge. A list that release 0.2.0 has stored lacks such changes, and one from before 0.6.0 lacks AdminHold.
func (s *snapshots) newerHolds(theirs []Snapshot) []Snapshot {
	own := map[record.Seq]Snapshot{}
	for _, b := range slices.Concat(s.List, s.Missing) { // A snapshot that is being fetched is in both lists, and its entry in Missing wins.
		own[b.Seq] = b
	}
	return slices.DeleteFunc(slices.Clone(theirs), func(b Snapshot) bool {
		o := own[b.Seq]
		return !o.Same(b) || b.HoldSeq < o.HoldSeq || b.HoldSeq == o.HoldSeq && (o.Hold || !b.Hold) && (o.AdminHold || !b.AdminHold)
	})
}
