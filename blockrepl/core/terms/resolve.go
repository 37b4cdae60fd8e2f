package terms

import (
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: restores, drills and checks. Does: finds the volume that a name or an id means at a moment (rule H3).
// Goes to: package archive, which finds the moment among that volume's records.

// Query asks for a state of a disk. Without Time and Snapshot it asks for the newest.
type Query struct {
	// Name is a volume's name, or at least the first idDigitsMin digits of its id.
	Name string
	// Among lists the candidate volumes when the query is not for a name, but for something else that passes from
	// volume to volume, such as a Kubernetes claim.
	Among    []record.VolumeID
	Time     time.Time
	Snapshot string
	// Cluster, if set, ignores the names of other clusters; see History.ofCluster.
	Cluster string
}

const idDigitsMin = 8

// Answer is the state that a query means.
type Answer struct {
	Term
	// Number is the state's record number. It is set for a snapshot and for an origin (see Fallback). Otherwise the
	// caller finds the state among the records of Volume, at the query's time or at the end.
	Number   record.Seq
	Snapshot string // the snapshot with that number, if any
	// Least is the term's first record number. Earlier records are not valid answers, because they were written before
	// the standby was activated.
	Least record.Seq
	// Latest is the volume that has taken the place of Volume by now, or else Volume itself. Cluster is the cluster of
	// Latest.
	Latest  record.VolumeID
	Cluster string
	// Others are the terms of volumes that the user may have meant instead, and Notes say so in English.
	Others []Term
	Notes  []string

	rivals []*Term // terms of volumes that may have had the name instead; see Confirm
	early  bool    // the query's time lies before the period in which the volume had the name
}

// Resolve answers a query. Its error is a *Refusal.
func (h *History) Resolve(q Query) (a Answer, err error) {
	if q.Snapshot != "" {
		q.Time = time.Time{}
	}
	switch byID := h.withID(q); {
	case len(byID) > 1:
		return a, h.several(q, lastTerms(byID))
	case len(byID) == 1:
		a, err = h.ofVolume(byID[0], q, len(h.list))
	case q.Time.IsZero():
		a, err = h.newest(h.candidates(q), q)
	default:
		a, err = h.at(h.candidates(q), q)
	}
	if err != nil || q.Snapshot == "" {
		return a, err
	}
	return h.snapshot(a, q.Snapshot)
}

// withID returns the volumes whose ids begin with q.Name. If q.Name is also a volume's name, only a complete id
// matches.
func (h *History) withID(q Query) (list []*volume) {
	if len(q.Name) < idDigitsMin {
		return nil
	}
	for _, v := range h.list {
		if id := v.ID.String(); id == q.Name || strings.HasPrefix(id, q.Name) && h.named[q.Name] == nil {
			list = append(list, v)
		}
	}
	return list
}

func lastTerms(volumes []*volume) (list []*Term) {
	for _, v := range volumes {
		list = append(list, v.last())
	}
	return list
}

// candidates returns all terms with the query's name, and all terms of the volumes in q.Among.
func (h *History) candidates(q Query) []*Term {
	list := slices.Clone(h.named[q.Name])
	for _, id := range q.Among {
		if v := h.volumes[id]; v != nil {
			list = append(list, v.terms...)
		}
	}
	return h.ofCluster(list, q)
}

// ofCluster returns the terms that belong to q.Cluster: those of the volumes whose place is in that cluster now. If
// none of them covers q.Time, it adds the volumes that the cluster had then. That includes the volumes of its other site
// that were removed since, and so could not follow the rest to this site.
func (h *History) ofCluster(list []*Term, q Query) []*Term {
	isHereNow := func(t *Term) bool { return q.Cluster == "" || h.latest(h.volumes[t.Volume]).Cluster == q.Cluster }
	here := where(list, isHereNow)
	if q.Time.IsZero() || slices.ContainsFunc(here, func(t *Term) bool { return t.covers(q.Time) && h.hasData(t) }) {
		return here
	}
	return where(list, func(t *Term) bool {
		v := h.volumes[t.Volume]
		return isHereNow(t) || v.Cluster == q.Cluster || !h.latest(v).last().Lasts() && h.hasHandedOver(v.Cluster, q.Cluster, q.Time)
	})
}

// hasHandedOver reports whether a volume of one cluster was in force at a time, and has its place in another cluster now.
func (h *History) hasHandedOver(from, to string, at time.Time) bool {
	return slices.ContainsFunc(h.list, func(v *volume) bool {
		return v.Cluster == from && h.latest(v).Cluster == to && slices.ContainsFunc(v.terms, func(t *Term) bool { return t.covers(at) })
	})
}

func where(list []*Term, is func(*Term) bool) []*Term {
	return slices.DeleteFunc(slices.Clone(list), func(t *Term) bool { return !is(t) })
}

// prefer returns the terms that pass a test, or all if none does.
func prefer(list []*Term, is func(*Term) bool) []*Term {
	if better := where(list, is); len(better) > 0 {
		return better
	}
	return list
}

func (h *History) hasData(t *Term) bool { return !h.volumes[t.Volume].Unwritten }

// newest chooses the volume that has a name now, or else the one that had it last.
func (h *History) newest(all []*Term, q Query) (Answer, error) {
	lasting := where(all, (*Term).Lasts)
	ended := where(all, func(t *Term) bool {
		v := h.volumes[t.Volume]
		handedOn := slices.ContainsFunc(all, func(o *Term) bool { return o.Volume == v.replacedBy })
		return t == v.last() && !t.Lasts() && !handedOn
	})
	// A removed volume with data is preferred to an existing empty one, because the empty one was usually made to
	// receive the restore.
	if len(lasting) > 0 && (slices.ContainsFunc(lasting, h.hasData) || !slices.ContainsFunc(ended, h.hasData)) {
		return h.choose(lasting, q)
	}
	ended = prefer(ended, h.hasData)
	if len(ended) == 0 {
		return Answer{}, h.none(q, all)
	}
	t := ended[0]
	tookNameLater := func(o *Term) bool { return o.Volume != t.Volume && !o.isVoid() && o.From.After(t.From) && h.hasData(o) }
	if len(ended) > 1 || slices.ContainsFunc(all, tookNameLater) {
		return Answer{}, h.several(q, all)
	}
	if t.hasHiddenSuccessor(q.Time) {
		return Answer{}, h.hidden(t)
	}
	a := h.answer(t, q)
	for _, empty := range lasting {
		a.mention(empty, h.noteEmpty(empty))
	}
	for _, earlier := range where(all, func(o *Term) bool { return o.endedBy == t.Volume && t.Content.Cause == Restored }) {
		a.mention(earlier, h.noteRestoredAndRemoved(t, earlier))
	}
	return a, nil
}

// at chooses the volume that had a name at q.Time.
func (h *History) at(all []*Term, q Query) (Answer, error) {
	if holders := where(all, func(t *Term) bool { return t.covers(q.Time) }); len(holders) > 0 {
		return h.choose(holders, q)
	}
	// No volume had the name at q.Time. If the name has only ever meant one disk, and still does, answer with that
	// disk's state at q.Time.
	now, err := h.newest(all, Query{Name: q.Name})
	otherDisk := func(t *Term) bool { return h.latest(h.volumes[t.Volume]).ID != now.Latest }
	if err != nil || slices.ContainsFunc(all, otherDisk) {
		return Answer{}, h.none(q, all)
	}
	a, err := h.ofVolume(h.volumes[now.Volume], q, len(h.list))
	if err != nil || a.inDoubt(q.Time) || !a.endedBy.IsZero() && !q.Time.Before(a.Until) {
		return Answer{}, h.none(q, all)
	}
	if h.hasMissedHolder(&a.Term, q) {
		return Answer{}, h.outdated(q, &a.Term)
	}
	if q.Name != "" && a.Name != q.Name {
		a.Notes = append(a.Notes, h.noteOtherName(q, &a.Term))
	}
	if a.removed && !q.Time.Before(a.Until) {
		a.Notes = append(a.Notes, h.noteRemoved(&a.Term))
	}
	return a, nil
}

// choose picks the volume that a query means, when several volumes had the name at the same moment or still have it.
// holders has the term (period with that name) of each.
func (h *History) choose(holders []*Term, q Query) (Answer, error) {
	best := prefer(holders, h.hasData) // prefer volumes with data, because a rebuilt cluster archives its own empty vol0
	if at := q.Time; !at.IsZero() {
		best = prefer(best, func(t *Term) bool { return !t.From.IsZero() || !h.volumes[t.Volume].Began.After(at) })
		sure := where(best, func(t *Term) bool { return !at.Before(t.namedBy) })
		// Drop a term whose name is uncertain if another volume of its cluster certainly had the name then.
		best = where(best, func(t *Term) bool {
			return slices.Contains(sure, t) || !slices.ContainsFunc(sure, func(o *Term) bool { return h.sameCluster(o, t) })
		})
	}
	restored, original := h.ownCopy(best)
	if restored != nil {
		best = []*Term{restored}
	}
	t := best[0]
	if len(best) == 1 {
		best = slices.Concat(best, h.outlivers(t, q), h.endedOriginals(t, q))
	}
	switch {
	case len(best) > 1:
		return Answer{}, h.several(q, best)
	case t.hasHiddenSuccessor(q.Time):
		return Answer{}, h.hidden(t)
	case h.hasMissedHolder(t, q):
		return Answer{}, h.outdated(q, t)
	case !q.Time.IsZero() && t.inDoubt(q.Time):
		return Answer{}, h.doubt(q, t)
	}
	a := h.answer(t, q)
	if original != nil {
		a.mention(original, h.noteOriginal(t, original))
	}
	if copies := h.copiesBeside(t, q); len(copies) > 0 {
		a.Others = append(a.Others, values(copies)...)
		a.Notes = append(a.Notes, h.noteCopies(t, copies))
	}
	if !q.Time.IsZero() && q.Time.Before(t.namedBy) && q.Among == nil {
		a.rivals = h.unnamedAt(q.Time, t)
	}
	return a, nil
}

func (h *History) sameCluster(a, b *Term) bool {
	return h.volumes[a.Volume].Cluster == h.volumes[b.Volume].Cluster
}

// unnamedAt returns the terms of other volumes in t's cluster whose names at a time are unknown.
func (h *History) unnamedAt(at time.Time, t *Term) (list []*Term) {
	for _, v := range h.list {
		for _, o := range v.terms {
			if v.ID != t.Volume && o.covers(at) && at.Before(o.namedBy) && h.sameCluster(o, t) {
				list = append(list, o)
			}
		}
	}
	return list
}

// Confirm checks an answer that rests on a description from release 0.4.0 or older, which has only the volume's last
// name. The parameter then is the name that the volume's backups show shortly before the query's time. If that is not
// the wanted name, Confirm refuses, because some other renamed volume may have had the wanted name.
func (h *History) Confirm(q Query, a *Answer, then string) error {
	if len(a.rivals) == 0 || then == "" || then == a.Name {
		return nil
	}
	return h.unrecorded(q, &a.Term, then, a.rivals)
}

// ofVolume answers a query for one volume. If the volume did not exist yet at the query's time, or was a standby, the
// answer comes from its origin. depth bounds that search, because the origins may form a cycle.
func (h *History) ofVolume(v *volume, q Query, depth int) (Answer, error) {
	if q.Time.IsZero() {
		return h.answer(v.last(), q), nil
	}
	next := slices.IndexFunc(v.terms, func(t *Term) bool { return t.From.After(q.Time) })
	if next < 0 {
		return h.answer(v.last(), q), nil
	}
	own := v.terms[max(0, next-1)]
	i := slices.IndexFunc(v.terms[next:], func(t *Term) bool { return next == 0 || t.How == Activated })
	if i < 0 {
		return h.answer(own, q), nil
	}
	content := v.terms[next+i].Content
	wasStandby := next > 0 && !content.Yielded.IsZero() && content.Origin.Number > 0 && !q.Time.Before(content.Yielded)
	if origin := h.volumes[content.Origin.Volume]; origin != nil && depth > 0 && content.Cause.continues() && (next == 0 || wasStandby) {
		a, err := h.ofVolume(origin, q, depth-1)
		handedOn := !a.endedBy.IsZero() && !q.Time.Before(a.Until) && h.volumes[a.endedBy].family == origin.family
		if err == nil && !a.inDoubt(q.Time) && !handedOn {
			return a, nil
		}
	}
	if wasStandby {
		return Answer{}, h.doubt(q, own)
	}
	return h.answer(own, q), nil
}

// answer returns the answer for a term. It adds notes about volumes that the user may have meant instead, such as a
// replacement, or a source that kept running after its standby was activated.
func (h *History) answer(t *Term, q Query) Answer {
	v := h.volumes[t.Volume]
	a := Answer{Term: *t, Latest: h.latest(v).ID, Cluster: h.latest(v).Cluster}
	newest := q.Time.IsZero()
	a.early = !newest && q.Time.Before(t.From)
	if !a.early {
		a.Least = t.Content.Since
	}
	if by := h.volumes[t.endedBy]; by != nil && by != v && (newest || !q.Time.Before(t.Until)) {
		a.mention(by.last(), h.noteReplaced(t, by))
	}
	if v.absentSuccessor != nil && (newest || !q.Time.Before(v.absentSuccessor.Time)) {
		a.Notes = append(a.Notes, h.noteElsewhere(v))
	}
	if t.Content.Cause != Activated {
		return a
	}
	for _, other := range h.list {
		for _, o := range other.terms {
			if other != v && o.endedBy == v.ID && o.Until.Equal(t.Content.Time) && other.Seen.After(o.Until) && !o.isVoid() {
				a.mention(o, h.noteOtherSide(o))
			}
		}
	}
	return a
}

func (a *Answer) mention(t *Term, note string) {
	a.Others, a.Notes = append(a.Others, *t), append(a.Notes, note)
}

// snapshot finds the named snapshot in a's volume, or else in the nearest volume from which a's volume was restored,
// activated or recovered.
func (h *History) snapshot(a Answer, name string) (Answer, error) {
	for line, i := []*volume{h.volumes[a.Volume]}, 0; i < len(line); i++ {
		v := line[i]
		if found, ok := h.ownSnapshot(v, func(s Snapshot) bool { return s.Name == name }); ok {
			return found, nil
		}
		for _, t := range slices.Backward(v.terms) {
			if origin := h.volumes[t.Content.Origin.Volume]; origin != nil && t.Content.Cause.continues() && !slices.Contains(line, origin) {
				line = append(line, origin)
			}
		}
	}
	return Answer{}, h.noSnapshot(&a.Term, name)
}

func (h *History) ownSnapshot(v *volume, is func(Snapshot) bool) (a Answer, ok bool) {
	a = Answer{Term: *v.last(), Latest: h.latest(v).ID, Cluster: h.latest(v).Cluster}
	i := slices.IndexFunc(v.Snapshots, is)
	if i >= 0 {
		a.Snapshot = v.Snapshots[i].Name
		a.Number = v.Snapshots[i].Number
	}
	return a, i >= 0
}

// Fallback returns the state to read while a's own volume has no backup of a: the state from which its content came.
// For a snapshot that a standby has mirrored, or a restore has brought back, that is the source's snapshot.
func (h *History) Fallback(a *Answer) (Answer, bool) {
	content := a.Content
	origin := h.volumes[content.Origin.Volume]
	switch {
	case origin == nil || !content.Cause.continues() || content.Origin.Number == 0 || a.early:
		return Answer{}, false
	case a.Snapshot != "" && content.Cause == Restored:
		return h.ownSnapshot(origin, func(s Snapshot) bool {
			return s.Name == a.Snapshot && slices.Contains(h.volumes[a.Volume].Snapshots, Snapshot{s.Name, a.Number, s.Taken})
		})
	case a.Snapshot != "":
		mirrored := content.Cause == Activated && a.Number <= content.Since
		return h.ownSnapshot(origin, func(s Snapshot) bool { return mirrored && s.Name == a.Snapshot && s.Number <= content.Origin.Number })
	}
	// Name a snapshot at that record if there is one, because the origin's records may be gone from the archive.
	from, _ := h.ownSnapshot(origin, func(s Snapshot) bool { return s.Number == content.Origin.Number })
	from.Number = content.Origin.Number
	return from, true
}
