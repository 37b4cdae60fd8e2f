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

// Move is a restore that may have taken the place of a running volume.
type Move struct {
	From Origin
	To   record.VolumeID
}

// PossibleMoves returns the restores about which the caller must find out more: Volume.UnchangedSince of the origin,
// and Volume.Seen of both volumes.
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

// hasMovedTo reports whether the restored volume has taken v's place with the term t. That needs two more facts: the
// restore has got every write of v, and v has not outlived the restored volume, as it would after a rehearsal.
func (v *volume) hasMovedTo(restored *volume, t *Term) bool {
	lived := restored.Seen.Add(seenSlack)
	if last := restored.last(); last.removed {
		lived = last.Until
	}
	hasAllWrites := v.UnchangedSince != 0 && v.UnchangedSince <= t.Content.Origin.Number
	return v.mayHaveMovedTo(restored, t) && hasAllWrites && !v.Seen.After(lived)
}

// outlivers returns the ended terms of restored volumes that had t's name beside t's volume, and still had it after that
// volume fell silent. The clients may have moved to such a volume, so its removal or rename must not give the name back
// to the older data.
func (h *History) outlivers(t *Term, q Query) []*Term {
	return h.ofCluster(where(h.copiesBeside(t, q), func(o *Term) bool {
		hasEnded := !o.Lasts() && (q.Time.IsZero() || !q.Time.Before(o.Until))
		return hasEnded && o.Until.After(h.volumes[t.Volume].Seen.Add(seenSlack))
	}), q)
}

// copiesBeside returns the terms of restored volumes, in any cluster, that got t's name by q.Time while t's volume still
// had it. Each is either a rehearsal or a move.
func (h *History) copiesBeside(t *Term, q Query) []*Term {
	v := h.volumes[t.Volume]
	return where(h.named[t.Name], func(o *Term) bool {
		other := h.volumes[o.Volume]
		ranBeside := other.descent == v.descent && other.family != v.family && o.Content.Cause.continues() && t.covers(o.From)
		return !v.stays && ranBeside && h.hasData(o) && (q.Time.IsZero() || !q.Time.Before(o.From))
	})
}

// SeemsOutlived reports whether a restored namesake has ended after a volume's last known sign of life. The caller must
// then find out the volume's Volume.Seen.
func (h *History) SeemsOutlived(id record.VolumeID) bool {
	v := h.volumes[id]
	return v != nil && len(h.outlivers(v.last(), Query{})) > 0
}

// Staying returns the history in which the volumes that stays selects have not moved. A cluster says that of its own
// volumes, so that a restore elsewhere never changes what its names mean to itself.
func (h *History) Staying(stays func(record.VolumeID) bool) *History {
	volumes := slices.Clone(h.given)
	for i := range volumes {
		if stays(volumes[i].ID) {
			volumes[i].UnchangedSince = 0
			volumes[i].stays = true
		}
	}
	return New(volumes, h.words)
}
