package standby

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/store/archive"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the archive's catalog and the cluster's volumes. Does: decides, without I/O, which volume is to follow
// which. Goes to: discover.go.

// local is a volume of this cluster, as one of its servers reports it.
type local struct {
	ID      record.VolumeID  `json:"id"`
	Name    string           `json:"name"`
	Master  record.ServerID  `json:"master,omitzero"` // zero if none has answered
	Standby *writers.Standby `json:"standby,omitempty"`
}

// lineage returns a volume's family and generation.
func lineage(id record.VolumeID, s *writers.Standby) (family record.VolumeID, generation int) {
	if s == nil {
		return id, 0
	}
	return s.Family, s.Generation
}

// matches reports whether one of the patterns selects a name. None selects all.
func matches(patterns []string, name string) bool {
	return len(patterns) == 0 || slices.ContainsFunc(patterns, func(p string) bool {
		ok, _ := path.Match(p, name) // the command refuses a malformed one
		return ok
	})
}

// asideName returns the name for a standby whose source's name is taken.
func asideName(name string, source record.VolumeID) string {
	return fmt.Sprintf("%.55s-%.8s", name, source)
}

// pairing says what is to be done about one archived volume.
type pairing struct {
	source *archive.Entry
	action client.FollowAction
	name   string // of a new standby
	volume *local // the existing volume; for FollowCreates, an unused namesake that may serve
	// retarget is set if volume is a standby that must change its source or archive.
	retarget bool
	// evict is the standby of an earlier source, which must give up the name first.
	evict *local
	wait  error // why nothing can be done now
}

// tips returns the newest generation of each family in an archive, but for this cluster's own volumes. Those with data
// come first, so that an empty namesake does not take their name.
func tips(c *archive.Catalog, table *directory.Table) (list []*archive.Entry) {
	newest := map[record.VolumeID]*archive.Entry{}
	for _, e := range c.Entries {
		family := e.Family()
		if _, own := table.Volume(e.Volume); own || strings.HasSuffix(e.Name, client.PartialSuffix) {
			continue
		}
		if other := newest[family]; other == nil || e.Generation() > other.Generation() {
			newest[family] = e
		}
	}
	for _, empty := range []bool{false, true} {
		for _, e := range c.Entries {
			if newest[e.Family()] == e && (e.Head == nil) == empty {
				list = append(list, e)
			}
		}
	}
	return list
}

// pair returns the pairings for an order. locals may lack the volumes whose servers are silent.
func pair(order *directory.Follow, c *archive.Catalog, table *directory.Table, locals []local) (list []pairing) {
	find := func(is func(*local) bool) *local {
		for i := range locals {
			if is(&locals[i]) {
				return &locals[i]
			}
		}
		return nil
	}
	isOver := func(e *archive.Entry) bool { return !c.History.InForce(e.Volume) }
	taken := map[string]bool{}
	for _, e := range tips(c, table) {
		family, wanted := e.Family(), matches(order.Patterns, e.Name)
		if kin := find(func(l *local) bool { f, _ := lineage(l.ID, l.Standby); return f == family }); kin != nil {
			if p, ok := pairKin(order, e, table, kin, wanted); ok {
				list = append(list, p)
			}
			continue
		}
		if !wanted || isOver(e) || e.LeftOut() {
			continue
		}
		p := pairing{source: e, action: client.FollowCreates, name: e.Name}
		for _, v := range slices.Concat(table.Holders(e.Name), table.Holders(asideName(e.Name, e.Volume)), living(table, family)) {
			holder := find(func(l *local) bool { return l.ID == v.ID })
			switch {
			case holder == nil: // it may be the standby
				p.wait = fmt.Errorf("no server of volume %s answers", v.Name)
			case v.Name != e.Name:
			case holder.Standby.IsStandby() && slices.ContainsFunc(c.Entries, func(old *archive.Entry) bool { return old.Volume == holder.Standby.Source.Volume && isOver(old) }):
				p.evict = holder
			case holder.Standby == nil && !taken[e.Name]:
				p.volume = holder
			}
		}
		if taken[e.Name] || p.evict == nil && len(table.Holders(e.Name)) > 0 {
			p.name, p.evict = asideName(e.Name, e.Volume), nil
		}
		taken[e.Name], list = true, append(list, p)
	}
	return list
}

func living(table *directory.Table, id record.VolumeID) []directory.Volume {
	if v, ok := table.Volume(id); ok && v.State == directory.Living {
		return []directory.Volume{v}
	}
	return nil
}

// yields reports whether a volume with that state and generation may become the standby of another of its family.
func yields(s *writers.Standby, generation int, to record.VolumeID, theirs int) bool {
	if s == nil || theirs != generation {
		return theirs > generation
	}
	return s.IsStandby() && s.Source.Volume == to || s.Successor != nil && s.Successor.Volume == to
}

// pairKin pairs an archived volume with one of its family, or returns false if that is not to follow it.
func pairKin(order *directory.Follow, e *archive.Entry, table *directory.Table, kin *local, wanted bool) (pairing, bool) {
	p, s := pairing{source: e, action: client.FollowKeeps, volume: kin}, kin.Standby
	_, generation := lineage(kin.ID, s)
	switch {
	case !s.IsStandby():
		p.action = client.FollowConverts
		return p, yields(s, generation, e.Volume, e.Generation()) && (wanted || matches(order.Patterns, kin.Name))
	case s.Source.Volume != e.Volume:
		p.retarget = true
		return p, e.Generation() > generation
	}
	old, known := table.Follow(s.Source.Archive)
	p.retarget = s.Source.Archive != order.ID
	return p, !p.retarget || known && old.Stopped // the archive has moved
}
