package standby

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/backup/backupmeta"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the pairings, or the last findings if the archive cannot be read. Does: decides, without I/O, what each
// standby is to be called, by which renames, and what is still wrong (rule H5). Goes to: arrange.go.

// asideName returns the fallback name NAME-ID for a standby that cannot have its source's name.
func asideName(name string, id record.VolumeID) string { return fmt.Sprintf("%.55s-%.8s", name, id) }

// naming lists the standbys that a follow policy requires, and their names.
type naming struct {
	wishes []backupmeta.Wish // one for each source that should have a standby, sorted by name
	// spare holds the standbys that are not entitled to a source's name, although their source was not removed: it was
	// replaced, or has another standby.
	spare []record.VolumeID
	// omitted counts further missing or misnamed standbys, whose details were dropped because the stored findings had
	// no room.
	omitted int
}

// wishesOfArchive returns the standbys and names that the policy requires, according to the archive's catalog.
func wishesOfArchive(policy *backupmeta.Follow, sources []source, pairings []pairing, here *site) naming {
	var n naming
	known := map[record.VolumeID]bool{}
	paired := map[record.VolumeID]bool{}
	for _, e := range sources {
		known[e.Volume] = true
	}
	for _, p := range pairings {
		e := p.source
		l := p.volume
		switch {
		case p.action == client.FollowCreates:
			w := backupmeta.Wish{Name: e.Name, Source: e.Volume}
			if i := slices.IndexFunc(policy.Findings.Unmet, func(w backupmeta.Wish) bool { return w.Source == e.Volume && here.isSilent(w.Standby) }); i >= 0 {
				w.Standby = policy.Findings.Unmet[i].Standby
			}
			n.wishes = append(n.wishes, w)
		case !l.follows(policy):
		// Under a stopped policy, keep a name that the operator may have given the standby.
		case e.named && policy.Stopped && l.Standby.Source.Name == e.Name:
			paired[l.ID], n.wishes = true, append(n.wishes, backupmeta.Wish{Name: l.Name, Source: e.Volume, Standby: l.ID})
		case e.named:
			paired[l.ID], n.wishes = true, append(n.wishes, backupmeta.Wish{Name: e.Name, Source: e.Volume, Standby: l.ID})
		case !e.Removed.IsZero():
			paired[l.ID] = true
		}
	}
	for i := range here.locals {
		switch l := &here.locals[i]; {
		case !l.follows(policy) || paired[l.ID]:
		case known[l.Standby.Source.Volume] || here.isSecond(l):
			n.spare = append(n.spare, l.ID)
		default: // the standby's source is deleted or damaged, or the store does not list it
			n.addAsFound(policy, l, here)
		}
	}
	return n.sorted()
}

// wishesAsFound returns the required standbys and names when the archive cannot be read. It assumes that each standby
// has the right name, unless the policy's stored findings or the standby's own state give another. renamed holds newer
// names of sources, by standby.
func wishesAsFound(policy *backupmeta.Follow, here *site, renamed map[record.VolumeID]string) naming {
	var n naming
	for i := range here.locals {
		l := &here.locals[i]
		if name := renamed[l.ID]; l.follows(policy) && name != "" {
			n.wishes = append(n.wishes, backupmeta.Wish{Name: name, Source: l.Standby.Source.Volume, Standby: l.ID})
		} else if l.follows(policy) {
			n.addAsFound(policy, l, here)
		}
	}
	if policy.Stopped {
		return n.sorted()
	}
	for _, w := range policy.Findings.Unmet {
		switch {
		case here.isSilent(w.Standby):
		case here.byID[w.Standby] != nil, slices.ContainsFunc(here.locals, func(l local) bool { return l.Standby != nil && l.Standby.Source.Volume == w.Source }):
			continue // the source has a standby, or its standby was activated since
		default:
			w.Standby = record.VolumeID{}
		}
		n.wishes = append(n.wishes, w)
	}
	n.omitted = policy.Findings.Omitted
	return n.sorted()
}

// addAsFound adds the standby l to n without the archive's help. The wanted name comes from the policy's stored
// findings, or else from l's own state.
func (n *naming) addAsFound(policy *backupmeta.Follow, l *local, here *site) {
	from := l.Standby.Source
	switch {
	case from.Removed:
	case here.isSecond(l) || slices.Contains(policy.Findings.Spare, l.ID):
		n.spare = append(n.spare, l.ID)
	default:
		w := backupmeta.Wish{Name: l.Name, Source: from.Volume, Standby: l.ID}
		if l.Name == from.Name { // if they differ, the acting server has renamed the standby since, and may know a newer name
			w.Name = cmp.Or(from.Renamed, l.Name)
		}
		if i := slices.IndexFunc(policy.Findings.Unmet, func(u backupmeta.Wish) bool { return u.Standby == l.ID || u.Source == from.Volume }); i >= 0 {
			w.Name = cmp.Or(policy.Findings.Unmet[i].Name, w.Name)
		}
		n.wishes = append(n.wishes, w)
	}
}

func (n naming) sorted() naming {
	slices.SortFunc(n.wishes, func(a, b backupmeta.Wish) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), slices.Compare(a.Source[:], b.Source[:]))
	})
	slices.SortFunc(n.spare, func(a, b record.VolumeID) int { return slices.Compare(a[:], b[:]) })
	return n
}

// claims groups the wishes by the name that they ask for. If several sources have the same name, no standby is renamed
// to it.
func (n *naming) claims() map[string][]backupmeta.Wish {
	all := map[string][]backupmeta.Wish{}
	for _, w := range n.wishes {
		if w.Name != "" {
			all[w.Name] = append(all[w.Name], w)
		}
	}
	return all
}

// rename is one planned rename of a standby.
type rename struct {
	volume   record.VolumeID
	from, to string
}

// layout holds the cluster's names as they will be after some renames and creations.
type layout struct {
	here    *site
	holders map[string]record.VolumeID // by name, the volume that will have it, where the metadata differs; zero if the name becomes free
	names   map[record.VolumeID]string // the new name of each renamed volume
	renames []rename
}

func newLayout(here *site) *layout {
	return &layout{here: here, holders: map[string]record.VolumeID{}, names: map[record.VolumeID]string{}}
}

func (y *layout) nameOf(l *local) string { return cmp.Or(y.names[l.ID], l.Name) }

// holder returns a volume other than except that occupies name, as its current or a former name. It returns zero if
// there is none.
func (y *layout) holder(name string, except record.VolumeID) record.VolumeID {
	if id, changed := y.holders[name]; changed && id != except {
		return id
	} else if !changed {
		for _, v := range y.here.metadata.Holders(name) {
			if v.ID != except {
				return v.ID
			}
		}
	}
	return record.VolumeID{}
}

func (y *layout) rename(l *local, to string) {
	from := y.nameOf(l)
	y.renames = append(y.renames, rename{l.ID, from, to})
	y.holders[from] = record.VolumeID{}
	y.holders[to] = l.ID
	y.names[l.ID] = to
}

// moveAside plans to rename a standby to a fallback name, which frees its current name for another source. It does
// nothing if both fallback names are taken.
func (y *layout) moveAside(l *local, name string) {
	for _, id := range []record.VolumeID{l.Standby.Source.Volume, l.ID} {
		if to := asideName(name, id); to != y.nameOf(l) && y.holder(to, l.ID).IsZero() {
			y.rename(l, to)
			return
		}
	}
}

// reserve picks the name for a new standby of e and marks it as taken. That is the source's name if it is free, and
// otherwise a fallback name.
func (y *layout) reserve(e source) string {
	name := e.Name
	if !y.holder(name, record.VolumeID{}).IsZero() {
		name = asideName(name, e.Volume)
	}
	y.holders[name] = e.Volume
	return name
}

// planRenames returns the layout in which each standby has its source's name if that is possible, and no standby has the
// name of another source. It breaks a cycle by moving one standby aside first.
func (n *naming) planRenames(policy *backupmeta.Follow, here *site) *layout {
	y := newLayout(here)
	claims := n.claims()
	wanted := map[record.VolumeID]string{}
	pending := map[record.VolumeID]bool{}
	for _, w := range n.wishes {
		if l := here.byID[w.Standby]; l != nil {
			wanted[l.ID] = w.Name
			if l.Name != w.Name && len(claims[w.Name]) == 1 {
				pending[l.ID] = true
			}
		}
	}
	renameToFreeNames := func() {
		for more := true; more; {
			more = false
			for _, id := range slices.SortedFunc(maps.Keys(pending), func(a, b record.VolumeID) int { return cmp.Compare(wanted[a], wanted[b]) }) {
				if y.holder(wanted[id], id).IsZero() {
					y.rename(here.byID[id], wanted[id])
					delete(pending, id)
					more = true
				}
			}
		}
	}
	renameToFreeNames()
	for i := range here.locals {
		l := &here.locals[i]
		if name := y.nameOf(l); l.follows(policy) && name != wanted[l.ID] && len(claims[name]) > 0 {
			y.moveAside(l, cmp.Or(wanted[l.ID], name))
			renameToFreeNames()
		}
	}
	return y
}

// findings lists the sources that have no standby under their name in the layout y, each with a reason, and the spare
// standbys. why holds the failures of renames and creations, by standby or else by source.
func (n *naming) findings(policy *backupmeta.Follow, y *layout, why map[record.VolumeID]string) backupmeta.Findings {
	found := backupmeta.Findings{Spare: n.spare, Omitted: n.omitted}
	claims := n.claims()
	earlier := map[record.VolumeID]string{}
	for _, w := range policy.Findings.Unmet {
		earlier[w.Source] = w.Why
	}
	for _, w := range n.wishes {
		l := y.here.byID[w.Standby]
		rivals := claims[w.Name]
		holder := y.holder(w.Name, w.Standby)
		failure := cmp.Or(why[w.Standby], why[w.Source], w.Why)
		switch {
		case l == nil:
			w.Why = cmp.Or(failure, earlier[w.Source], "it is being created")
		case len(rivals) > 1:
			w.Why = fmt.Sprintf("the archived volumes %.8s and %.8s both have that name; rename or remove one where it lives, or remove its backups", rivals[0].Source, rivals[1].Source)
		case y.nameOf(l) == w.Name:
			continue
		case !holder.IsZero() && failure == "":
			w.Why = y.whyHeld(w.Name, holder, policy)
		default:
			w.Why = cmp.Or(failure, earlier[w.Source], whyRenaming)
		}
		found.Unmet = append(found.Unmet, w)
	}
	return found
}

const (
	whyRenaming = "the rename is under way"
	whyTaken    = "another volume has that name here; rename or remove that one"
)

// whyHeld returns the message for a standby that cannot take name because the volume holder occupies it.
func (y *layout) whyHeld(name string, holder record.VolumeID, policy *backupmeta.Follow) string {
	v, _ := y.here.metadata.Volume(holder)
	if slices.Contains(v.Also, name) {
		return fmt.Sprintf("clients still use that name for volume %s; detach them", v.Name)
	}
	if l := y.here.byID[holder]; l != nil && l.follows(policy) {
		return "another standby has that name, and is being renamed"
	}
	return whyTaken
}
