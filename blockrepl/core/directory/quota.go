package directory

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/sizes"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Charge is the part of a volume's entry that counts against its project's quota beside Volume.Size (rule N10). Unlike
// the size it can shrink, so a command that fails gives back what it was granted. The command that creates the volume
// writes it first, and from then on only the volume's master does.
type Charge struct {
	Epoch   record.Epoch `json:"epoch,omitzero"` // of that master; with Version, the version of this part
	Version uint64       `json:"version"`
	// SizeBytes is the size that a running resize may reach, or 0.
	SizeBytes int64 `json:"size,omitempty"`
	// Snapshots counts the named snapshots, including those that running commands may take.
	Snapshots int64 `json:"snapshots,omitempty"`
	// Until is the time until which a volume in the state New counts, by the cluster's clock. A wrong clock cannot let a
	// project exceed its quota, because the volume is checked again when it becomes living.
	Until time.Time `json:"until,omitzero"`
}

func mergeCharges(a, b Charge) Charge {
	if a == b { // the usual case, which needs no encoding to break the tie
		return a
	}
	return Later(cmp.Or(a.Epoch.Compare(b.Epoch), cmp.Compare(a.Version, b.Version)), a, b)
}

// QuotaError is the refusal of a command that would take a project above a quota.
type QuotaError struct {
	Project         string
	client.QuotaUse       // Used is without the command
	Wanted          int64 // what the command would add
	// Advice replaces the usual advice, unless it is "".
	Advice string
}

func (e *QuotaError) Error() string {
	amount := func(n int64) string { return strconv.FormatInt(n, 10) }
	quota := amount(e.Limit) + " " + e.Quota
	free := "remove a volume"
	flag := "--max-" + e.Quota + " N"
	switch e.Quota {
	case client.QuotaSnapshots:
		free = "remove a snapshot"
	case client.QuotaSize:
		amount = func(n int64) string { return sizes.Format(n, sizes.KiB, sizes.PiB, math.Ceil) }
		quota = amount(e.Limit) + " for the sizes of its volumes"
		flag = "--quota SIZE"
	}
	advice := cmp.Or(e.Advice, fmt.Sprintf("%s of the project, or have an admin type: blockrepl project set %s %s", free, e.Project, flag))
	return fmt.Sprintf("project %s has a quota of %s, uses %s, and this command needs %s more; %s", e.Project, quota, amount(e.Used), amount(e.Wanted), advice)
}

// Restricts reports whether one of the project's quotas applies to a growth.
func (p *Project) Restricts(growth client.ProjectUse) bool {
	return slices.ContainsFunc(p.Quota.Beside(growth), func(q client.QuotaUse) bool { return q.Limit > 0 && q.Used > 0 })
}

// CheckGrowth returns a *QuotaError if project p is above a quota to which growth has added. t must include the growth.
// A project that is above one quota may so still use the others.
func (t *Metadata) CheckGrowth(p Project, growth client.ProjectUse, now time.Time) error {
	if !p.Restricts(growth) {
		return nil
	}
	added := p.Quota.Beside(growth)
	for i, q := range p.Quota.Beside(Total(t.Charged(p, now))) {
		if wanted := added[i].Used; wanted > 0 && q.IsExceeded() {
			q.Used = max(0, q.Used-wanted)
			return &QuotaError{Project: p.Name, QuotaUse: q, Wanted: wanted}
		}
	}
	return nil
}

// CheckGrowthOf is CheckGrowth for the project of v. During a rename it also checks the project that v leaves, because
// the rename may still be reverted.
func (t *Metadata) CheckGrowthOf(v *Volume, growth client.ProjectUse, now time.Time) error {
	own, _ := t.ProjectOfVolume(v.ID)
	left, _ := t.projectWhere(func(p Project) bool { return v.Pending && p.ownsPrevious(v) })
	return cmp.Or(t.CheckGrowth(own, growth, now), t.CheckGrowth(left, growth, now))
}

// Entering returns the project that v enters by a creation, a rename or an undeletion, and what v adds to its use. v is
// the entry with the new name. The growth is zero if v enters no project.
func (t *Metadata) Entering(v *Volume) (p Project, growth client.ProjectUse) {
	p, found := t.ProjectOfName(v.Name)
	if !found || p.ownsPrevious(v) {
		return p, growth
	}
	growth = client.ProjectUse{SizeBytes: v.chargedBytes(), Volumes: 1, Snapshots: v.Charge.Snapshots}
	if partial, _ := t.Volume(v.Replaces); partial.State == Living && p.Owns(partial.Name) && v.replaces(&partial) {
		growth.SizeBytes -= partial.chargedBytes()
		growth.Volumes = 0
	}
	return p, growth
}

// CheckEntering returns a *QuotaError if the project that v enters has no room for v. t need not include v.
func (t *Metadata) CheckEntering(v Volume, now time.Time) error {
	p, growth := t.Entering(&v)
	v.State = Living
	v.Pending = true
	with, _ := t.Merge(v.Entry())
	return with.CheckGrowth(p, growth, now)
}

// Charged returns the volumes that count against the quota of project p, sorted by name. A partial volume is left out
// while its final volume counts.
func (t *Metadata) Charged(p Project, now time.Time) []client.ProjectVolume {
	return t.ChargedToEach([]Project{p}, now)[0]
}

// ChargedToEach returns the result of Charged for each of the projects. It reads the directory once, and not at all for
// no project.
func (t *Metadata) ChargedToEach(projects []Project, now time.Time) (lists [][]client.ProjectVolume) {
	if len(projects) == 0 {
		return nil
	}
	var volumes []*Volume
	for e := range t.All() {
		if v := e.Volume; v != nil && (v.State == Living || v.State == New && now.Before(v.Charge.Until) && !t.isSectionDone(v)) {
			volumes = append(volumes, v)
		}
	}
	for _, p := range projects {
		lists = append(lists, p.charged(volumes))
	}
	return lists
}

func (p *Project) charged(volumes []*Volume) []client.ProjectVolume {
	counted := map[record.VolumeID]*Volume{}
	for _, v := range volumes {
		// A pending rename may still be reverted, so the project that the volume leaves must keep room for it.
		if p.Owns(v.Name) || v.Pending && p.ownsPrevious(v) {
			counted[v.ID] = v
		}
	}
	replaced := map[record.VolumeID]bool{}
	for _, v := range counted {
		if partial := counted[v.Replaces]; partial != nil && v.replaces(partial) {
			replaced[partial.ID] = true
		}
	}
	list := make([]client.ProjectVolume, 0, len(counted))
	for id, v := range counted {
		if !replaced[id] {
			list = append(list, client.ProjectVolume{Name: v.Name, UUID: id.String(), SizeBytes: v.chargedBytes(), Snapshots: v.Charge.Snapshots})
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
func (p *Project) ownsPrevious(v *Volume) bool {
	return len(v.Also) > 0 && p.Owns(v.Also[len(v.Also)-1])
}

// isSectionDone reports whether v only reserves the quota for a [[volume]] section, and that section has made its
// volume, which has another id.
func (t *Metadata) isSectionDone(v *Volume) bool {
	return v.SectionName != "" && slices.ContainsFunc(Find[Volume](t, recordsName+v.Name), func(other Volume) bool {
		return other.State != New && other.SectionName == v.SectionName
	})
}

func (v *Volume) chargedBytes() int64 { return max(v.Size, v.Charge.SizeBytes) }

// replaces reports whether v counts in the place of its partial volume. It does not once somebody has put that volume
// to another use.
func (v *Volume) replaces(partial *Volume) bool {
	return v.Replaces == partial.ID && strings.HasSuffix(partial.Name, client.PartialSuffix) &&
		partial.chargedBytes() <= v.chargedBytes() && partial.Charge.Snapshots == 0
}

func laterID(a, b record.VolumeID) record.VolumeID {
	if bytes.Compare(a[:], b[:]) >= 0 {
		return a
	}
	return b
}
