package standby

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/backup/backupmeta"
	"github.com/blockrepl/blockrepl/blockrepl/backup/inventory"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/terms"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the archive's catalog and the cluster's volumes. Does: decides, without I/O, which local volume is to
// follow which archived volume. Package terms says which archived volumes currently hold a name. Goes to: names.go and
// provide.go.

// local is a volume of this cluster, as one of its servers reports it.
type local struct {
	ID      record.VolumeID  `json:"id"`
	Name    string           `json:"name"`
	Master  record.ServerID  `json:"master,omitzero"` // zero if none has answered
	Standby *writers.Standby `json:"standby,omitempty"`
	// Uncommitted is set if the reporting server does not know yet whether the state in the field Standby is committed.
	Uncommitted bool `json:"uncommitted,omitempty"`
}

// follows reports whether the volume is a standby of a source in the policy's archive.
func (l *local) follows(policy *backupmeta.Follow) bool {
	return l.Standby.IsStandby() && l.Standby.Source.Archive == policy.ID
}

// site is a view of this cluster's volumes, indexed for matching them with archived volumes.
type site struct {
	metadata *directory.Metadata
	locals   []local // without the volumes whose servers do not answer
	byID     map[record.VolumeID]*local
	// byFamily holds the best local volume of each family (a volume and the standbys that descend from it), and
	// bySource the best standby of each source. There may be further candidates, if a standby was created twice.
	byFamily, bySource map[record.VolumeID]*local
}

func newSite(metadata *directory.Metadata, locals []local) *site {
	here := &site{metadata: metadata, locals: locals, byID: map[record.VolumeID]*local{}, byFamily: map[record.VolumeID]*local{}, bySource: map[record.VolumeID]*local{}}
	choose := func(among map[record.VolumeID]*local, key record.VolumeID, l *local) {
		if other := among[key]; other == nil || slices.Compare(rank(l), rank(other)) > 0 {
			among[key] = l
		}
	}
	for i := range locals {
		l := &locals[i]
		family, _ := lineage(l.ID, l.Standby)
		here.byID[l.ID] = l
		choose(here.byFamily, family, l)
		if l.Standby.IsStandby() {
			choose(here.bySource, l.Standby.Source.Volume, l)
		}
	}
	return here
}

// rank returns the key by which the best of several volumes of one family is chosen; the highest wins. It uses nothing
// that changes as a standby catches up, so that the choice is stable.
func rank(l *local) []int {
	s := cmp.Or(l.Standby, &writers.Standby{})
	ranks := []int{s.Generation}
	for _, better := range []bool{!s.IsStandby(), s.Has != writers.Moment{}, l.Name == s.Source.Name} {
		ranks = append(ranks, map[bool]int{true: 1}[better])
	}
	for _, b := range l.ID {
		ranks = append(ranks, int(b))
	}
	return ranks
}

// isSecond reports whether a standby is a duplicate, because another local volume of the same family ranks higher.
func (here *site) isSecond(l *local) bool { return here.byFamily[l.Standby.Family] != l }

// isSilent reports whether a volume exists, and none of its servers answers.
func (here *site) isSilent(id record.VolumeID) bool {
	v, listed := here.metadata.Volume(id)
	return listed && v.State == directory.Living && here.byID[id] == nil
}

// lineage returns a volume's family, which is the id of the original volume that it descends from, and its generation,
// which counts the activations since.
func lineage(id record.VolumeID, s *writers.Standby) (family record.VolumeID, generation int) {
	if s == nil {
		return id, 0
	}
	return s.Family, s.Generation
}

// matches reports whether one of the patterns matches a name. An empty list matches every name.
func matches(patterns []string, name string) bool {
	return len(patterns) == 0 || slices.ContainsFunc(patterns, func(p string) bool {
		ok, _ := path.Match(p, name) // the command has already refused malformed patterns
		return ok
	})
}

// source is an archived volume of another cluster.
type source struct {
	*inventory.Entry
	// named is set if the volume currently holds its name in the source's cluster, or may hold it because several
	// archived volumes tie for the name. It is not set for a volume that was removed or replaced.
	named bool
}

// sourcesOf returns the volumes of an archive that a standby may follow. Those that currently hold their name come
// first.
func sourcesOf(c *catalog, metadata *directory.Metadata) []source {
	skipped := slices.Clone(c.undescribed) // the loop adds this cluster's own volumes
	for _, e := range c.Entries {
		if _, listed := metadata.Volume(e.Volume); listed {
			skipped = append(skipped, e.Volume)
		}
	}
	history := c.History.Without(skipped...)
	claimants := history.Without(replacedIn(c)...)
	holds := map[record.VolumeID]bool{}
	tied := map[string]bool{}
	for _, h := range claimants.Names(terms.Query{}) {
		if h.Err == nil {
			holds[h.Volume] = true
		} else {
			tied[h.Name] = true
		}
	}
	var named, others []source
	for _, e := range c.Entries {
		by, replaced := history.ReplacedBy(e.Volume)
		switch {
		case slices.Contains(skipped, e.Volume), strings.HasSuffix(e.Name, client.PartialSuffix):
		case replaced && c.Entry(by) != nil && c.Entry(by).Family() == e.Family(): // skip e, because its standby continues with e's successor
		case holds[e.Volume], claimants.InForce(e.Volume) && (tied[e.Name] || !e.Unwritten):
			named = append(named, source{e, true})
		default:
			others = append(others, source{e, false})
		}
	}
	return append(named, others...)
}

// replacedIn returns the archived volumes that another volume has replaced, even if the replacement belongs to this
// cluster. If two standbys of one source were both activated, it returns neither, because the operator chooses between
// them.
func replacedIn(c *catalog) (ids []record.VolumeID) {
	for _, e := range c.Entries {
		id, replaced := c.History.ReplacedBy(e.Volume)
		if by := c.Entry(id); replaced && by != nil && (by.Family() != e.Family() || by.Generation() > e.Generation()) {
			ids = append(ids, e.Volume)
		}
	}
	return ids
}

// pairing is the plan for one archived volume: create a standby, keep the existing one, or convert a local volume.
type pairing struct {
	source source
	action client.FollowAction
	volume *local // the existing volume; for FollowCreates, an ordinary volume of the same name, which can serve if it is unused
	// retarget is set if volume is a standby that must change its source or archive.
	retarget bool
	wait     error // why nothing can be done now
}

// pair returns the plan for each archived volume that the policy covers. command is set for the operator's follow
// command, which alone may take standbys away from another running policy.
func pair(policy *backupmeta.Follow, sources []source, here *site, command bool) (list []pairing) {
	paired := map[record.VolumeID]bool{}
	for _, e := range sources {
		kin := cmp.Or(here.byFamily[e.Family()], here.bySource[e.Volume])
		switch {
		case kin != nil && paired[kin.ID]:
		case kin != nil:
			if p, ok := pairKin(policy, e, here, kin, command); ok {
				paired[kin.ID] = true
				list = append(list, p)
			}
		case e.named && !e.LeftOut() && !policy.Stopped && matches(policy.Patterns, e.Name):
			list = append(list, pairNew(policy, e, here))
		}
	}
	slices.SortStableFunc(list, func(a, b pairing) int { return cmp.Compare(a.source.Name, b.source.Name) })
	return list
}

// pairNew plans a standby for an archived volume that seems to have none. It sets the field wait if a volume without an
// answering server or without a master might already be that standby.
func pairNew(policy *backupmeta.Follow, e source, here *site) pairing {
	p := pairing{source: e, action: client.FollowCreates}
	suspects := []record.VolumeID{e.Family()}
	for _, v := range slices.Concat(here.metadata.Holders(e.Name), here.metadata.Holders(asideName(e.Name, e.Volume))) {
		suspects = append(suspects, v.ID)
	}
	for _, w := range policy.Findings.Unmet {
		if w.Source == e.Volume {
			suspects = append(suspects, w.Standby)
		}
	}
	for _, id := range suspects {
		switch l := here.byID[id]; {
		case here.isSilent(id):
			v, _ := here.metadata.Volume(id)
			p.wait = fmt.Errorf("no server of volume %s answers", v.Name)
		case l == nil || l.Name != e.Name || l.Standby != nil:
		case l.Master.IsZero(): // a record that makes l the standby may still be committed
			p.wait = errNoMaster(l)
		default:
			p.volume = l
		}
	}
	return p
}

// yields reports whether a local volume, with the state s and the given generation, may become a standby of the related
// volume to, whose generation is theirs. The later generation wins. In a tie, the volume must already follow to, or be
// superseded by it.
func yields(s *writers.Standby, generation int, to record.VolumeID, theirs int) bool {
	if s == nil || theirs != generation {
		return theirs > generation
	}
	return s.IsStandby() && s.Source.Volume == to || s.Successor != nil && s.Successor.Volume == to
}

// pairKin returns the plan for an archived volume e and the local volume kin of the same family. It returns false if
// kin is not to follow e.
func pairKin(policy *backupmeta.Follow, e source, here *site, kin *local, command bool) (pairing, bool) {
	p := pairing{source: e, action: client.FollowKeeps, volume: kin}
	s := kin.Standby
	_, generation := lineage(kin.ID, s)
	wanted := matches(policy.Patterns, e.Name) || matches(policy.Patterns, kin.Name)
	switch {
	case !s.IsStandby():
		p.action = client.FollowConverts
		return p, wanted && yields(s, generation, e.Volume, e.Generation())
	case s.Source.Volume != e.Volume && e.Generation() == generation && e.named && kin.follows(policy):
		p.action = client.FollowCreates
		p.volume = nil
		p.wait = finding.Errorf("two clusters have activated the volume, and the standby %s follows the other cluster; to get a new standby, %v", kin.Name,
			finding.If("nobody needs the old one's content", finding.Run("volume remove", kin.Name)))
		return p, wanted && !policy.Stopped
	case s.Source.Volume != e.Volume:
		p.retarget = true
		return p, e.Generation() > generation
	}
	old, known := backupmeta.FollowIn(here.metadata, s.Source.Archive)
	p.retarget = !kin.follows(policy) // the same source under another policy means that the archive has a new address
	return p, !p.retarget || !policy.Stopped && (known && old.Stopped || command && wanted)
}
