// Package quota counts what a project uses, and decides whether it has room for more (rule N10 of package
// core/directory, which stores the projects and the charges).
//
//	use.go     the count and the decisions; pure
//	ledger.go  Ledger, which admits a volume to a project by a majority
//	adopted.go the exception for a quota that has come from an archive
package quota

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Restricts reports whether one of the project's quotas applies to a growth.
func Restricts(p directory.Project, growth client.ProjectUse) bool {
	return slices.ContainsFunc(p.Quota.Beside(growth), func(q client.QuotaUse) bool { return q.Limit > 0 && q.Used > 0 })
}

// CheckGrowth returns a *directory.QuotaError if project p is above a quota to which growth has added. t must include the growth.
// A project that is above one quota may so still use the others.
func CheckGrowth(t *directory.Metadata, p directory.Project, growth client.ProjectUse, now time.Time) error {
	if !Restricts(p, growth) {
		return nil
	}
	added := p.Quota.Beside(growth)
	for i, q := range p.Quota.Beside(Total(Charged(t, p, now))) {
		if wanted := added[i].Used; wanted > 0 && q.IsExceeded() {
			q.Used = max(0, q.Used-wanted)
			return &directory.QuotaError{Project: p.Name, QuotaUse: q, Wanted: wanted}
		}
	}
	return nil
}

// CheckGrowthOf is CheckGrowth for the project of v. During a rename it also checks the project that v leaves, because
// the rename may still be reverted.
func CheckGrowthOf(t *directory.Metadata, v *directory.Volume, growth client.ProjectUse, now time.Time) error {
	own, _ := t.ProjectOfVolume(v.ID)
	left, _ := t.ProjectWhere(func(p directory.Project) bool { return v.Pending && ownsPrevious(&p, v) })
	return cmp.Or(CheckGrowth(t, own, growth, now), CheckGrowth(t, left, growth, now))
}

// entering returns the project that v enters by a creation, a rename or an undeletion, and what v adds to its use. v is
// the entry with the new name. The growth is zero if v enters no project.
func entering(t *directory.Metadata, v *directory.Volume) (p directory.Project, growth client.ProjectUse) {
	p, found := t.ProjectOfName(v.Name)
	if !found || ownsPrevious(&p, v) {
		return p, growth
	}
	growth = client.ProjectUse{SizeBytes: chargedBytes(v), Volumes: 1, Snapshots: v.Charge.Snapshots}
	if partial, _ := t.Volume(v.Replaces); partial.State == directory.Living && p.Owns(partial.Name) && replaces(v, &partial) {
		growth.SizeBytes -= chargedBytes(&partial)
		growth.Volumes = 0
	}
	return p, growth
}

// checkRoom returns a *directory.QuotaError if the project that v enters has no room for v. t need not include v.
func checkRoom(t *directory.Metadata, v directory.Volume, now time.Time) error {
	p, growth := entering(t, &v)
	v.State = directory.Living
	v.Pending = true
	with, _ := t.Merge(v.Entry())
	return CheckGrowth(with, p, growth, now)
}

// Charged returns the volumes that count against the quota of project p, sorted by name. A partial volume is left out
// while its final volume counts.
func Charged(t *directory.Metadata, p directory.Project, now time.Time) []client.ProjectVolume {
	return ChargedToEach(t, []directory.Project{p}, now)[0]
}

// ChargedToEach returns the result of Charged for each of the projects. It reads the directory once, and not at all for
// no project.
func ChargedToEach(t *directory.Metadata, projects []directory.Project, now time.Time) (lists [][]client.ProjectVolume) {
	if len(projects) == 0 {
		return nil
	}
	var volumes []*directory.Volume
	for e := range t.All() {
		if v := e.Volume; v != nil && (v.State == directory.Living || v.State == directory.New && now.Before(v.Charge.Until) && !isSectionDone(t, v)) {
			volumes = append(volumes, v)
		}
	}
	for _, p := range projects {
		lists = append(lists, charged(&p, volumes))
	}
	return lists
}

func charged(p *directory.Project, volumes []*directory.Volume) []client.ProjectVolume {
	counted := map[record.VolumeID]*directory.Volume{}
	for _, v := range volumes {
		// A pending rename may still be reverted, so the project that the volume leaves must keep room for it.
		if p.Owns(v.Name) || v.Pending && ownsPrevious(p, v) {
			counted[v.ID] = v
		}
	}
	replaced := map[record.VolumeID]bool{}
	for _, v := range counted {
		if partial := counted[v.Replaces]; partial != nil && replaces(v, partial) {
			replaced[partial.ID] = true
		}
	}
	list := make([]client.ProjectVolume, 0, len(counted))
	for id, v := range counted {
		if !replaced[id] {
			list = append(list, client.ProjectVolume{Name: v.Name, UUID: id.String(), SizeBytes: chargedBytes(v), Snapshots: v.Charge.Snapshots})
		}
	}
	slices.SortFunc(list, func(a, b client.ProjectVolume) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.UUID, b.UUID))
	})
	return list
}

// Total returns the use of a project with these volumes.
func Total(volumes []client.ProjectVolume) (use client.ProjectUse) {
	for _, v := range volumes {
		use.SizeBytes += min(v.SizeBytes, math.MaxInt64-use.SizeBytes)
		use.Volumes++
		use.Snapshots += v.Snapshots
	}
	return use
}

// ownsPrevious reports whether v, which is taking a name, is being renamed from a name of the project.
func ownsPrevious(p *directory.Project, v *directory.Volume) bool {
	return len(v.Also) > 0 && p.Owns(v.Also[len(v.Also)-1])
}

// isSectionDone reports whether v only reserves the quota for a [[volume]] section, and that section has made its
// volume, which has another id.
func isSectionDone(t *directory.Metadata, v *directory.Volume) bool {
	return v.SectionName != "" && slices.ContainsFunc(t.Recorded(v.Name), func(other directory.Volume) bool {
		return other.State != directory.New && other.SectionName == v.SectionName
	})
}

func chargedBytes(v *directory.Volume) int64 { return max(v.Size, v.Charge.SizeBytes) }

// replaces reports whether v counts in the place of its partial volume. It does not once somebody has put that volume
// to another use.
func replaces(v, partial *directory.Volume) bool {
	return v.Replaces == partial.ID && strings.HasSuffix(partial.Name, client.PartialSuffix) &&
		chargedBytes(partial) <= chargedBytes(v) && partial.Charge.Snapshots == 0
}
