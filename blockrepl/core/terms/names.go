package terms

import (
	"maps"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: restores of all volumes, standbys, and commands that delete backups. Does: answers for all names at once
// (rule H3), and says which states need a volume's backups (rule H4). Goes to: the caller.

// Holder is the volume that has a name. If Err is set, Answer is zero and Err is a *Refusal.
type Holder struct {
	Name string
	Answer
	Err error
}

// Names returns, sorted, the volume names that were in use at q.Time, each with the volume that had it. A zero q.Time
// means now. Names uses only q.Time and q.Cluster, and omits unfinished volumes and those of drills.
func (h *History) Names(q Query) (list []Holder) {
	for _, name := range slices.Sorted(maps.Keys(h.named)) {
		one := Query{Name: name, Time: q.Time, Cluster: q.Cluster}
		all := where(h.candidates(one), func(t *Term) bool { return !t.scratch })
		holders := where(all, func(t *Term) bool { return t.holds(q.Time) })
		holder := Holder{Name: name}
		switch {
		case len(holders) > 0:
			holder.Answer, holder.Err = h.choose(holders, one)
		case slices.ContainsFunc(all, func(t *Term) bool { return h.continuesAbsent(t, q.Time) }):
			holder.Err = h.none(one, all)
		default:
			continue
		}
		list = append(list, holder)
	}
	return list
}

// holds reports whether the term, the period in which a volume had one name, covers the time at. The zero time means
// now.
func (t *Term) holds(at time.Time) bool {
	if at.IsZero() {
		return t.Lasts()
	}
	return t.covers(at)
}

// continuesAbsent reports whether the time at precedes the first term t of a restored, activated or recovered volume
// whose origin the history lacks. The missing origin may have had the name at that time.
func (h *History) continuesAbsent(t *Term, at time.Time) bool {
	v := h.volumes[t.Volume]
	return !at.IsZero() && t == v.terms[0] && at.Before(t.From) && h.latest(v).last().Lasts() &&
		t.Content.Cause.continues() && h.volumes[t.Content.Origin.Volume] == nil
}

// WhyNot explains why Names omits a volume at the time at, where the zero time means now. It returns "" if the volume
// holds its name then, or competes for the name with other volumes.
func (h *History) WhyNot(id record.VolumeID, at time.Time) string {
	v := h.volumes[id]
	if v == nil {
		return "the archive does not describe the volume: the volume's backups lack the description that holds its names and options, so the restore cannot select the volume by name"
	}
	t := v.last()
	if next := slices.IndexFunc(v.terms, func(t *Term) bool { return !at.IsZero() && t.From.After(at) }); next == 0 {
		return h.whyTooYoung(v.terms[0], at)
	} else if next > 0 {
		t = v.terms[next-1]
	}
	switch {
	case t.scratch:
		return "the volume is an unfinished clone, import or restore, or the scratch volume of a drill"
	case !t.holds(at):
		return h.whyEnded(t, at)
	case v.Unwritten && slices.ContainsFunc(h.named[t.Name], func(o *Term) bool { return o.holds(at) && h.hasData(o) }):
		return "the volume is empty, and another volume has its name"
	}
	return ""
}

// Only returns the one volume that a name or an id can mean, for a command that deletes. Unlike Resolve it does not
// choose among volumes of the same name, unless all but one are empty and still exist.
func (h *History) Only(name string) (record.VolumeID, error) {
	q := Query{Name: name}
	found := lastTerms(h.withID(q))
	if found == nil {
		found = where(h.named[name], func(t *Term) bool { return t == h.volumes[t.Volume].last() })
	}
	found = prefer(found, func(t *Term) bool { return h.hasData(t) || t.removed })
	switch len(found) {
	case 0:
		return record.VolumeID{}, h.none(q, h.named[name])
	case 1:
		return found[0].Volume, nil
	}
	return record.VolumeID{}, h.several(q, found)
}

// Dependent is a state of a living volume that depends on another volume's backups. A restore reads Fallback as long as
// the living volume has no backup of State.
type Dependent struct{ State, Fallback Answer }

// Dependents returns the newest states and the snapshots of living volumes whose Fallback is in the backups of volume
// id. It includes the newest state of a volume that was recovered from the image of volume id. That image is not an
// archived state, so the Fallback has no record number, but the backups of id are all that is left if the image is lost
// too.
func (h *History) Dependents(id record.VolumeID) (list []Dependent) {
	for _, v := range h.list {
		if t := v.last(); v.ID == id || !t.Lasts() || t.Content.Origin.Volume != id {
			continue
		}
		states := []Answer{h.answer(v.last(), Query{})}
		if origin := h.volumes[id]; origin != nil && v.last().Content.Cause == Recovered {
			list = append(list, Dependent{states[0], h.answer(origin.last(), Query{})})
			continue
		}
		for _, s := range v.Snapshots {
			state, _ := h.ownSnapshot(v, func(o Snapshot) bool { return o == s })
			states = append(states, state)
		}
		for _, state := range states {
			if fallback, ok := h.Fallback(&state); ok {
				list = append(list, Dependent{state, fallback})
			}
		}
	}
	return list
}
