package terms

import (
	"cmp"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/order"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the logs of an archive's volumes. Does: turns them into terms, and ends the terms that other volumes have
// taken over. Goes to: resolve.go and names.go.

// Volume is what an archive knows of one volume.
type Volume struct {
	ID      record.VolumeID
	Family  record.VolumeID // the original from which the volume descends through standbys; zero or ID for an original
	Cluster string
	Events  []Event // the volume's log of events, as Complete returns it
	// Snapshots lists the volume's named snapshots, oldest first.
	Snapshots []Snapshot
	Began     time.Time // the time of the volume's oldest archived record, or zero
	Seen      time.Time // the volume's last sign of life in the archive
	Unwritten bool      // the volume holds only zeroes
	// Absent is set if the archive has only a note of the volume's activation, and none of its content.
	Absent bool

	// ReadBy sets the next three fields for the volumes of the cluster that reads the archive.
	own         bool
	listedTerms []*Term            // the volume's terms according to that cluster's directory
	missed      map[string][]*Term // the same, by name, for all volumes whose last change of name the archive lacks

	hiddenEnds map[int]time.Time // when a volume that Visible has hidden ended a term, by the term's index
}

// Snapshot is a named snapshot.
type Snapshot struct {
	Name   string
	Number record.Seq
	Taken  int64 // in ns since 1970; a snapshot that a restore has brought back has the time of its original
}

// Term is a period in which one volume had one name and was in force, which means that it existed and no other volume
// had taken its place.
type Term struct {
	Volume record.VolumeID
	Name   string
	How    Cause
	// The period is [From, Until). From is zero if it is unknown, and Until is zero while the term lasts. The two are
	// equal if another volume had taken this one's place before it got the name.
	From, Until time.Time
	// Content is the last event that gave the volume its content, or zero. A rename does not change it.
	Content Event

	namedBy time.Time // if set, the volume had this name by that time, but may have had others before
	scratch bool      // the name marks an unfinished volume, or that of a drill; see Words.IsScratch
	removed bool      // the term ended because the volume was removed
	// doubtful is set if a volume that the history lacks may have been in force from doubtFrom on.
	doubtful  bool
	doubtFrom time.Time
	hiddenEnd time.Time       // when a volume that the reader may not see took this one's place, or zero
	endedBy   record.VolumeID // the volume that ended this term by replacing the term's volume, or zero
}

// Lasts reports whether the term has not ended, so that its volume still has the name and has not been replaced.
func (t *Term) Lasts() bool { return t.Until.IsZero() }

func (t *Term) covers(at time.Time) bool {
	return !at.Before(t.From) && (t.Lasts() || at.Before(t.Until))
}

// hasEnded reports whether the term has ended by a time. The zero time means now.
func (t *Term) hasEnded(at time.Time) bool {
	return !t.Lasts() && (at.IsZero() || !at.Before(t.Until))
}

func (t *Term) isVoid() bool { return !t.Lasts() && !t.Until.After(t.From) }

func (t *Term) inDoubt(at time.Time) bool {
	return t.doubtful && !at.Before(t.doubtFrom) || t.hasHiddenSuccessor(at)
}

// hasHiddenSuccessor reports whether a volume that the reader may not see had taken the place of the term's volume by
// a time. The zero time means now.
func (t *Term) hasHiddenSuccessor(at time.Time) bool {
	return !t.hiddenEnd.IsZero() && (at.IsZero() || !at.Before(t.hiddenEnd))
}

// end ends the term at a time, unless it has ended earlier.
func (t *Term) end(at time.Time, by record.VolumeID) {
	if t.Lasts() || at.Before(t.Until) {
		earliest := time.Time{}.Add(1) // the zero time would mean that the term lasts
		t.Until = order.Later(order.Later(at, t.From), earliest)
		t.endedBy = by
	}
}

// Words holds the program's conventions that a History needs: how times are printed, and which names are temporary.
type Words struct {
	FormatTime func(time.Time) string
	// IsScratch reports whether a name marks a volume that is unfinished, or that only a drill uses.
	IsScratch func(name string) bool
}

// History holds the terms of an archive's volumes. It is immutable.
type History struct {
	words   Words
	given   []Volume
	list    []*volume // the given volumes that are not Absent, in the order given
	volumes map[record.VolumeID]*volume
	named   map[string][]*Term
}

type volume struct {
	Volume
	terms           []*Term         // oldest first. Invariant: there is at least one.
	family          record.VolumeID // the same for all volumes that activations connect
	descent         record.VolumeID // the same for all volumes of which one continues another
	replacedBy      record.VolumeID
	absentSuccessor *activation // the activation of the volume's Absent successor, unless a present volume has replaced it
}

func (v *volume) last() *Term { return v.terms[len(v.terms)-1] }

// New returns the history of volumes. It ignores a volume whose log has no name.
func New(volumes []Volume, words Words) *History {
	h := &History{words: words, given: volumes, volumes: map[record.VolumeID]*volume{}, named: map[string][]*Term{}}
	families := connect(volumes, func(c Cause) bool { return c == Activated })
	for _, given := range volumes {
		v := &volume{Volume: given, family: families(given.ID)}
		v.terms = v.ownTerms(words.IsScratch)
		if v.Absent || len(v.terms) == 0 {
			continue
		}
		h.list = append(h.list, v)
		h.volumes[v.ID] = v
		for i, t := range v.terms {
			t.hiddenEnd = v.hiddenEnds[i]
			h.named[t.Name] = append(h.named[t.Name], t)
		}
	}
	activations := activationsByFamily(volumes, families)
	descent := connect(volumes, Cause.continues)
	lines := map[record.VolumeID][]*volume{}
	for _, v := range h.list {
		v.yieldToActivations(activations[v.family])
		v.descent = descent(v.ID)
		lines[v.descent] = append(lines[v.descent], v)
	}
	for _, kin := range lines {
		for _, v := range kin {
			v.yieldToReplacements(kin)
		}
	}
	return h
}

// Without returns the history as if the archive lacked some volumes.
func (h *History) Without(ids ...record.VolumeID) *History {
	return New(slices.DeleteFunc(slices.Clone(h.given), func(v Volume) bool { return slices.Contains(ids, v.ID) }), h.words)
}

// Visible returns the history for a reader who may see only some volumes: those for which sees returns true. The result
// names no hidden volume, and refuses a name for the time in which a hidden volume had replaced a visible one.
func (h *History) Visible(sees func(Volume) bool) *History {
	volumes := slices.DeleteFunc(slices.Clone(h.given), func(v Volume) bool { return !sees(v) })
	for i := range volumes {
		ends := map[int]time.Time{}
		for j, t := range h.Terms(volumes[i].ID) {
			ends[j] = t.hiddenEnd
			if by := h.volumes[t.endedBy]; by != nil && !sees(by.Volume) {
				ends[j] = t.Until
			}
		}
		volumes[i].hiddenEnds = ends
	}
	return New(volumes, h.words)
}

// inOrder returns the volume's events as they happened, with times that never go back. The first one gives a name.
func (v *volume) inOrder() (list []Event) {
	var names, contents []Event
	for _, e := range v.Events {
		if e.Cause.changesName() {
			names = append(names, e)
		} else if e.Cause.continues() || e.Cause == Imported || e.Cause == Cloned {
			contents = append(contents, e)
		}
	}
	if len(names) == 0 {
		return nil
	}
	// The log begins with a removal, because the earlier events were never archived. Assume a creation.
	if first := &names[0]; first.Cause == Removed {
		names = slices.Insert(names, 0, Event{Cause: Created, Name: first.Name, NamedBy: first.Time})
	} else if first.Cause == Created && !v.Began.IsZero() && v.Began.Before(first.Time) { // A creation cannot be later than the first record, so a wrong clock has probably dated it.
		first.Time = v.Began
	}
	list = []Event{names[0]}
	names = names[1:]
	for len(names)+len(contents) > 0 {
		next := &names
		if len(names) == 0 || len(contents) > 0 && contents[0].Time.Before(names[0].Time) {
			next = &contents
		}
		e := (*next)[0]
		e.Time = order.Later(e.Time, list[len(list)-1].Time)
		list = append(list, e)
		*next = (*next)[1:]
	}
	return list
}

// ownTerms returns the terms that the volume's own log shows.
func (v *volume) ownTerms(isScratch func(string) bool) (list []*Term) {
	now := Term{Volume: v.ID}
	exists := false
	for i, e := range v.inOrder() {
		switch {
		case e.Cause == Removed:
			if exists {
				last := list[len(list)-1]
				last.end(e.Time, record.VolumeID{})
				last.removed = true
				exists = false
			}
			continue
		case !e.Cause.changesName():
			if now.Content.Cause == "" && (e.Cause != Activated || cmp.Or(v.Family, v.ID) != v.ID) {
				list = nil // drop the earlier terms, because until now the volume was empty or a standby
			}
			now.How = e.Cause
			now.Content = e
		case exists && e.Name == now.Name:
			continue
		default:
			now.How = e.Cause
			now.Name = e.Name
			now.namedBy = e.NamedBy
			now.scratch = isScratch(e.Name)
			if !exists && i > 0 {
				now.How = Undeleted
			}
			if len(list) > 0 && !now.scratch && !slices.ContainsFunc(list, func(t *Term) bool { return !t.scratch }) {
				// The volume has its first real name, so it is complete now. Drop the terms of its scratch names.
				now.How = cmp.Or(now.Content.Cause, Imported)
				list = nil
			}
		}
		if len(list) > 0 {
			list[len(list)-1].end(e.Time, record.VolumeID{})
		}
		now.From = e.Time
		exists = true
		list = append(list, new(now))
	}
	return list
}

// activation is the event with which a standby volume stopped following its source, and became writable.
type activation struct {
	Event
	of *Volume
}

// compare orders the activations of standbys that descend from one original volume by generation, the count of
// activations so far. Time and id break ties, because two standbys of one source have the same generation.
func (a *activation) compare(b *activation) int {
	return cmp.Or(cmp.Compare(a.Generation, b.Generation), a.Time.Compare(b.Time), slices.Compare(a.of.ID[:], b.of.ID[:]))
}

func activationsByFamily(volumes []Volume, families func(record.VolumeID) record.VolumeID) map[record.VolumeID][]*activation {
	all := map[record.VolumeID][]*activation{}
	for i := range volumes {
		v := &volumes[i]
		for _, e := range v.Events {
			if family := families(v.ID); e.Cause == Activated {
				all[family] = append(all[family], &activation{e, v})
			}
		}
	}
	for _, list := range all {
		slices.SortFunc(list, (*activation).compare)
	}
	return all
}

// yieldToActivations ends each term of v at the next activation in its family, whose activations are in all.
func (v *volume) yieldToActivations(all []*activation) {
	for _, t := range v.terms {
		after := all
		if own := slices.IndexFunc(all, func(a *activation) bool { return a.of.ID == v.ID && a.Generation == t.Content.Generation }); own >= 0 {
			after = all[own+1:]
		}
		if len(after) == 0 {
			continue
		}
		t.noteMissingVolume(after[0])
		present := slices.DeleteFunc(slices.Clone(after), func(a *activation) bool { return a.of.Absent })
		switch {
		case len(present) > 0:
			t.end(present[0].Time, present[0].of.ID)
			if t == v.last() {
				v.replacedBy = present[len(present)-1].of.ID
			}
		case t == v.last():
			v.absentSuccessor = after[len(after)-1]
		}
	}
}

// noteMissingVolume marks the term as doubtful if the next known activation shows that the history lacks the volume
// which followed the term. That volume is archived elsewhere, or a description from release 0.4.0 records only the last
// activation.
func (t *Term) noteMissingVolume(next *activation) {
	own := next.of.ID == t.Volume
	switch {
	case next.of.Absent:
		t.doubtful = true
		t.doubtFrom = next.Time
	// No volume is missing: no generation was skipped, or the volume was activated again with its own content.
	case next.Generation <= t.Content.Generation+1, own && next.Origin.Number == 0:
	case own:
		t.doubtful = true
		t.doubtFrom = next.Yielded
	default:
		t.doubtful = true
	}
}

// connect groups the volumes that belong to one family, or of which one is the origin of another by a cause that counts
// accepts. It returns a function that gives the same id for all volumes of a group.
func connect(volumes []Volume, counts func(Cause) bool) func(record.VolumeID) record.VolumeID {
	parent := map[record.VolumeID]record.VolumeID{}
	root := func(id record.VolumeID) record.VolumeID {
		for !parent[id].IsZero() {
			id = parent[id]
		}
		return id
	}
	join := func(a, b record.VolumeID) {
		a = root(a)
		b = root(b)
		if a != b && !b.IsZero() {
			parent[a] = b
		}
	}
	for _, v := range volumes {
		join(v.ID, v.Family)
		for _, e := range v.Events {
			if counts(e.Cause) {
				join(v.ID, e.Origin.Volume)
			}
		}
	}
	return root
}

// yieldToReplacements ends the last term of v if another volume has replaced v. The replacement is the first restored
// or recovered volume among kin that took v's name after v was removed or fell silent.
func (v *volume) yieldToReplacements(kin []*volume) {
	last := v.last()
	if !v.replacedBy.IsZero() {
		return
	}
	var first *Term
	for _, replacement := range kin {
		for _, t := range replacement.terms {
			takesName := t.Name == last.Name || t.Content.SameName && t.Content.Origin.Volume == v.ID
			seemsLost := v.Seen.Before(t.From) && (!v.own || replacement.own) // v's own cluster knows that only the backups have paused
			wasGone := last.Lasts() && seemsLost || !last.Lasts() && !last.Until.After(t.From)
			if replacement.family != v.family && t.Content.Cause.continues() && !t.scratch && takesName && wasGone && t.From.After(last.From) &&
				(first == nil || t.From.Before(first.From)) {
				first = t
			}
		}
	}
	if first != nil {
		last.end(first.From, first.Volume)
		v.replacedBy = first.Volume
	}
}

// Terms returns a volume's terms, oldest first, or nil if the history lacks the volume.
func (h *History) Terms(id record.VolumeID) []Term {
	if v := h.volumes[id]; v != nil {
		return values(v.terms)
	}
	return nil
}

func values(terms []*Term) (list []Term) {
	for _, t := range terms {
		list = append(list, *t)
	}
	return list
}

// InForce reports whether a volume exists, and no other has taken its place.
func (h *History) InForce(id record.VolumeID) bool {
	v := h.volumes[id]
	return v != nil && v.last().Lasts()
}

// ReplacedBy returns the volume that has taken another's place: by an activation, or by a restore or a recovery under
// its name.
func (h *History) ReplacedBy(id record.VolumeID) (by record.VolumeID, replaced bool) {
	if v := h.volumes[id]; v != nil {
		by = v.replacedBy
	}
	return by, !by.IsZero()
}

// latest follows ReplacedBy from v to the newest replacement. The loop is bounded, because wrong clocks could make the
// replacements form a cycle.
func (h *History) latest(v *volume) *volume {
	for range h.list {
		if v.replacedBy.IsZero() {
			break
		}
		v = h.volumes[v.replacedBy]
	}
	return v
}
