package retention

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the Pruner's own earlier runs. Does: tells a Pruner, which has no cluster to ask, which snapshots are
// still needed. Goes to: pruner_trust.go. The pins of readers lie in the same directory; see readers.go.
// Servers of 0.6.0 have stored the same pins for the state that a clone has shared.
//
//	volumes/UUID/pins/NUMBER-TIME.listed      the description has listed that snapshot
//	volumes/UUID/pins/NUMBER-TIME.gone        the description no longer lists it, since the pin was stored
//
// A thief can rewrite the description without its snapshots. So a snapshot is given up only when its pin "gone" is as
// old as the backups that expire. The store sets the time of a pin, so a thief can only make a pin younger.

// pinned is what a volume's pins say, and how they must change.
type pinned struct {
	snapshots []archive.Snapshot // those that must stay restorable; only their numbers and times are set
	add, drop []string           // names of pins
}

// judgePins compares the pins with the snapshots that the description lists, and with those that have bases of their
// own. A snapshot that has been gone since cutoff is given up.
func judgePins(pins []objstore.Object, listed []archive.Snapshot, ownBases []archive.BaseName, cutoff time.Time) (p pinned) {
	isListed := map[archive.BaseName]bool{}
	for _, b := range ownBases {
		isListed[b] = false
	}
	stored := map[string]time.Time{}
	for _, o := range pins {
		stem, kind, _ := strings.Cut(o.Name, ".")
		switch n, ok := archive.ParseHex(stem, 2); {
		case !ok:
		case kind == archive.ListedPin, kind == archive.GonePin:
			stored[o.Name] = o.Time
			isListed[archive.Snapshot{Number: record.Seq(n[0]), Time: time.Unix(0, int64(n[1]))}.BaseName()] = false
		}
	}
	for _, s := range listed {
		isListed[s.BaseName()] = true
	}
	byName := func(a, b archive.BaseName) int { return strings.Compare(a.ObjectName(), b.ObjectName()) }
	for _, b := range slices.SortedFunc(maps.Keys(isListed), byName) {
		listedName := archive.PinName(b.SnapshotNumber(), b.From.Sum, archive.ListedPin)
		goneName := archive.PinName(b.SnapshotNumber(), b.From.Sum, archive.GonePin)
		_, wasListed := stored[listedName]
		goneSince, wasGone := stored[goneName]
		switch {
		case isListed[b] && wasGone:
			p.drop = append(p.drop, goneName)
		case !isListed[b] && !wasGone:
			p.add = append(p.add, goneName)
		case !isListed[b] && !goneSince.After(cutoff):
			p.drop = append(p.drop, listedName, goneName)
			continue
		}
		if isListed[b] && !wasListed {
			p.add = append(p.add, listedName)
		}
		p.snapshots = append(p.snapshots, archive.Snapshot{Number: b.SnapshotNumber(), Time: time.Unix(0, int64(b.From.Sum))})
	}
	return p
}

// store changes the pins in the archive.
func (p *pinned) store(ctx context.Context, a *archive.Archive) error {
	for _, name := range p.add {
		if err := a.PutNote(ctx, objstore.PinsDir, name, true); err != nil {
			return err
		}
	}
	for _, name := range p.drop {
		if err := objstore.DeleteBackup(ctx, a.Store, objstore.Join(a.Dir(objstore.PinsDir), name)); err != nil {
			return err
		}
	}
	return nil
}
