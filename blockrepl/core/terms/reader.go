package terms

import (
	"slices"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the directory of the cluster that reads an archive. Does: adds what that cluster knows of its own volumes.
// Goes to: copies.go and resolve.go.

// Listed is a living or removed volume in the directory of the cluster that reads an archive.
type Listed struct {
	ID record.VolumeID
	Naming
	Events []Event
}

// ReadBy returns the history for the cluster whose directory lists these volumes. A restore elsewhere never changes what
// the cluster's names mean to itself. The cluster also knows the changes of names that the archive has missed, for
// example because the backups went to another archive by then.
func (h *History) ReadBy(directory []Listed) *History {
	own := map[record.VolumeID][]*Term{}
	missed := map[string][]*Term{}
	for _, l := range directory {
		own[l.ID] = nil
		if last, known := lastNaming(l.Events); known && l.agreesWith(last) { // release 0.4.0 leaves the log behind
			own[l.ID] = (&volume{Volume: Volume{ID: l.ID, Events: l.Events}}).ownTerms(h.words.IsScratch)
		}
		if !h.knows(l) {
			for _, t := range own[l.ID] {
				missed[t.Name] = append(missed[t.Name], t)
			}
		}
	}
	volumes := slices.Clone(h.given)
	for i := range volumes {
		v := &volumes[i]
		v.listedTerms, v.own = own[v.ID]
		if v.own {
			v.missed = missed
		}
	}
	return New(volumes, h.words)
}

// knows reports whether the archive has the last change of a listed volume's name.
func (h *History) knows(l Listed) bool {
	v := h.volumes[l.ID]
	if v == nil {
		return false
	}
	archived, _ := lastNaming(v.Events)
	listed, _ := lastNaming(l.Events)
	return archived.Change >= listed.Change
}

// hasMissedHolder reports whether the reader knows that another of its volumes had q.Name at q.Time, and not t's volume.
func (h *History) hasMissedHolder(t *Term, q Query) bool {
	v := h.volumes[t.Volume]
	hadName := func(o *Term) bool { return o.Name == q.Name && o.covers(q.Time) }
	return !q.Time.IsZero() && slices.ContainsFunc(v.missed[q.Name], hadName) && !slices.ContainsFunc(v.listedTerms, hadName)
}
