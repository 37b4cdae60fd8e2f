package archive

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the Pruner's own earlier runs. Does: tells a Pruner, which has no cluster to ask, which snapshots are
// still needed. Goes to: pruner_plan.go. The pins of readers lie in the same directory; see readers.go.
// Servers store the same pins for the state that a clone has shared; see clones_old.go.
//
//	volumes/UUID/pins/NUMBER-TIME.listed      the description has listed that snapshot
//	volumes/UUID/pins/NUMBER-TIME.gone        the description no longer lists it, since the pin was stored
//
// A thief can rewrite the description without its snapshots. So a snapshot is given up only when its pin "gone" is as
// old as the backups that expire. The store sets the time of a pin, so a thief can only make a pin younger.

const (
	pinsDir   = "pins"
	listedPin = "listed"
	gonePin   = "gone"
)

func pinName(number record.Seq, detail uint64, kind string) string {
	return hex16(uint64(number)) + "-" + hex16(detail) + "." + kind
}

// pinned is what a volume's pins say, and how they must change.
type pinned struct {
	snapshots []BaseName // the snapshots that must stay restorable, by the names that their own bases would have
	add, drop []string   // names of pins
}

// judgePins compares the pins with the snapshots that the description lists, and with those that have bases of their
// own. A snapshot that has been gone since cutoff is given up.
func judgePins(pins []Object, listed []Snapshot, ownBases []storedBase, cutoff time.Time) (p pinned) {
	isListed := map[BaseName]bool{}
	for _, b := range ownBases {
		isListed[b.BaseName] = false
	}
	stored := map[string]time.Time{}
	for _, o := range pins {
		stem, kind, _ := strings.Cut(o.Name, ".")
		switch n, ok := parseHex(stem, 2); {
		case !ok:
		case kind == listedPin, kind == gonePin:
			stored[o.Name] = o.Time
			isListed[Snapshot{Number: record.Seq(n[0]), Time: time.Unix(0, int64(n[1]))}.baseName()] = false
		}
	}
	for _, s := range listed {
		isListed[s.baseName()] = true
	}
	byName := func(a, b BaseName) int { return strings.Compare(a.name(), b.name()) }
	for _, b := range slices.SortedFunc(maps.Keys(isListed), byName) {
		listedName := pinName(b.snapshotNumber(), b.From.Sum, listedPin)
		goneName := pinName(b.snapshotNumber(), b.From.Sum, gonePin)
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
		p.snapshots = append(p.snapshots, b)
	}
	return p
}

// snapshotNumber returns the record number of the snapshot whose own base has the name b.
func (b BaseName) snapshotNumber() record.Seq { return record.Seq(b.At.Sum) }
