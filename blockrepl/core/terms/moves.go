package terms

import (
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: history.go. Does: recognizes a cluster that was moved to new machines by a restore, while the old machines
// were still running. Goes to: the end of the old volume's term.

// seenSlack is how far apart the last signs of life of two running volumes may lie.
const seenSlack = 2 * time.Minute

// switchOffSlack is how long the old machines may run on after a move without making it look like a rehearsal.
const switchOffSlack = 10 * time.Minute

// Move is a restore that may have taken the place of a running volume.
type Move struct {
	From Origin
	To   record.VolumeID
}

// PossibleMoves returns the restores about which the caller must find out more: Volume.UnchangedSince of the origin,
// Volume.ClusterWrote of the restored volume, and Volume.Seen of both volumes.
func (h *History) PossibleMoves() (list []Move) {
	for _, v := range h.list {
		for _, t := range v.terms {
			old := h.volumes[t.Content.Origin.Volume]
			move := Move{t.Content.Origin, v.ID}
			if old != nil && old.mayHaveMovedTo(v, t) && !slices.Contains(list, move) {
				list = append(list, move)
			}
		}
	}
	return list
}

// mayHaveMovedTo reports whether the term t belongs to a restore of v that had v's name beside v, in a cluster of the
// same name. A cluster with another name may only hold a copy for tests.
func (v *volume) mayHaveMovedTo(restored *volume, t *Term) bool {
	last := v.last()
	return t.Content.Cause == Restored && t.Content.Origin.Volume == v.ID && restored.Cluster == v.Cluster && t.Name == last.Name &&
		last.covers(t.From) && !v.Seen.Before(t.From)
}

// hasMovedTo reports whether the restored volume has taken v's place with the term t. The restore must have got every
// write of v, and v must not have outlived the restored volume. That is enough for the restored volume's own cluster.
// But it is also true of a rehearsal beside an idle volume, so other readers need signs that v was switched off: the
// restored volume has gone on without v, and for about as long as the two had run side by side.
func (v *volume) hasMovedTo(restored *volume, t *Term) bool {
	alone := restored.Seen.Sub(v.Seen)
	wasOutlived := alone < -seenSlack
	if last := restored.last(); last.removed {
		alone = last.Until.Sub(v.Seen)
		wasOutlived = alone < 0
	}
	hasAllWrites := v.UnchangedSince != 0 && v.UnchangedSince <= t.Content.Origin.Number
	wentOn := alone > seenSlack || restored.ClusterWrote.After(v.Seen)
	switchedOff := wentOn && v.Seen.Sub(t.From) <= alone+switchOffSlack
	return v.mayHaveMovedTo(restored, t) && hasAllWrites && !wasOutlived && (restored.own || switchedOff)
}

// endedOriginals returns the terms in which the origin of t's restored volume, or a standby of that origin, kept the name
// beside t, and which a removal or a rename has ended by q.Time.
func (h *History) endedOriginals(t *Term, q Query) []*Term {
	v, origin := h.volumes[t.Volume], h.volumes[t.Content.Origin.Volume]
	if origin == nil || t.Content.Cause != Restored || v.own {
		return nil
	}
	return h.ofCluster(where(h.named[t.Name], func(o *Term) bool {
		return h.volumes[o.Volume].family == origin.family && h.hasData(o) && o.endedBy.IsZero() && o.Until.After(t.From) && o.hasEnded(q.Time)
	}), q)
}

// rehearsedOriginals returns the endedOriginals whose name must not pass to t's volume, because that volume may be a
// rehearsal: it fell silent before the original ended, or the original's own cluster asks.
func (h *History) rehearsedOriginals(t *Term, q Query) []*Term {
	return where(h.endedOriginals(t, q), func(o *Term) bool {
		return h.volumes[o.Volume].own || o.Until.After(h.volumes[t.Volume].Seen)
	})
}

// outlivers returns the ended terms of restored volumes that had t's name beside t's volume, and still had it after that
// volume fell silent. The clients may have moved to such a volume, so its removal or rename must not give the name back
// to the older data.
func (h *History) outlivers(t *Term, q Query) []*Term {
	return h.ofCluster(where(h.copiesBeside(t, q), func(o *Term) bool {
		return o.hasEnded(q.Time) && o.Until.After(h.volumes[t.Volume].Seen.Add(seenSlack))
	}), q)
}

// copiesBeside returns the terms of restored volumes, in any cluster, that got t's name by q.Time while t's volume still
// had it. Each is either a rehearsal or a move.
func (h *History) copiesBeside(t *Term, q Query) []*Term {
	v := h.volumes[t.Volume]
	return where(h.named[t.Name], func(o *Term) bool {
		other := h.volumes[o.Volume]
		ranBeside := other.descent == v.descent && other.family != v.family && o.Content.Cause.continues() && t.covers(o.From)
		return !v.own && ranBeside && h.hasData(o) && (q.Time.IsZero() || !q.Time.Before(o.From))
	})
}

// SeemsOutlived reports whether a volume's original or restored namesake has ended after the volume's last known sign of
// life. The caller must then find out the volume's Volume.Seen.
func (h *History) SeemsOutlived(id record.VolumeID) bool {
	v := h.volumes[id]
	return v != nil && len(h.outlivers(v.last(), Query{}))+len(h.rehearsedOriginals(v.last(), Query{})) > 0
}
