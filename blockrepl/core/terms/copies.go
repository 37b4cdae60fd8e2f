package terms

import (
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: resolve.go. Does: finds the restored copies that ran beside their originals under the same name. Nothing in
// the archive tells a move to new machines from a rehearsal, so both volumes are candidates. Goes to: a refusal, unless the
// copy lives in the reader's own cluster.

// seenSlack is how far apart the last signs of life of two running volumes may lie.
const seenSlack = 2 * time.Minute

// ownCopy returns the one of two holders of a name that is a restored copy of the other, and lives in the reader's own
// cluster under the original's cluster name. Otherwise it returns nil.
func (h *History) ownCopy(holders []*Term) (restored, original *Term) {
	if len(holders) != 2 {
		return nil, nil
	}
	for i, t := range holders {
		v, o := h.volumes[t.Volume], holders[1-i]
		lives := v.own && v.last().Lasts() && (len(v.listedTerms) == 0 || v.listedTerms[len(v.listedTerms)-1].Lasts())
		if lives && !h.volumes[o.Volume].own && t.Content.Cause == Restored && t.Content.Origin.Volume == o.Volume && h.sameCluster(t, o) {
			return t, o
		}
	}
	return nil, nil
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

// SeemsOutlived reports whether a volume's restored namesake has ended after the volume's last known sign of
// life. The caller must then find out the volume's Volume.Seen.
func (h *History) SeemsOutlived(id record.VolumeID) bool {
	v := h.volumes[id]
	return v != nil && len(h.outlivers(v.last(), Query{})) > 0
}
