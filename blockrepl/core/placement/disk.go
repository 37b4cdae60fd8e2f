package placement

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/core/sizes"
)

// DefaultDisk is the name of the only disk of a server that lists none.
const DefaultDisk = "data"

// Disk is one of a server's disks for images. Servers exchange it as JSON.
type Disk struct {
	Name       string   `json:"name"`
	Tags       []string `json:"tags,omitempty"` // in addition to those of its server
	TotalBytes int64    `json:"total_bytes"`    // 0: unknown, which ranks as full
	FreeBytes  int64    `json:"free_bytes"`     // free space, minus the reserve and what incoming copies will take
	SizeBytes  int64    `json:"size_bytes"`     // promised space: the full sizes of its copies, with shared blocks counted once
	// FormerBytes is the space of the copies that have left the server, which go when space is needed. It does not count as
	// used, or balancing would go on emptying the disk. Only the planner of Level fills it in.
	FormerBytes int64 `json:"-"`
	// Overcommit limits SizeBytes, as a multiple of TotalBytes. Zero means no limit.
	Overcommit float64 `json:"overcommit,omitempty"`
	// Unfit is why the disk accepts nothing, such as "failed disk", or "".
	Unfit    string `json:"unfit,omitempty"`
	Draining bool   `json:"draining,omitempty"`
}

// Excess returns the bytes by which a further copy of that full size would exceed the disk's overcommit limit, or 0.
func (d *Disk) Excess(sizeBytes int64) int64 {
	limit := d.Overcommit * float64(d.TotalBytes)
	if d.Overcommit <= 0 || sizeBytes <= 0 || limit >= math.MaxInt64 {
		return 0
	}
	return max(0, d.SizeBytes+sizeBytes-int64(limit))
}

// Cramped reports whether a thin volume of that size would fill the disk before it is written in full.
func (d *Disk) Cramped(sizeBytes int64) bool { return d.TotalBytes > 0 && sizeBytes > d.FreeBytes }

// tooSmall reports whether a volume of that size could not be written in full even on the empty disk. It returns false
// if the disk has an overcommit limit, because the operator has then accepted that risk.
func (d *Disk) tooSmall(sizeBytes int64) bool {
	return d.Overcommit <= 0 && d.TotalBytes > 0 && sizeBytes > d.TotalBytes
}

// strain ranks the risk that a further copy of that size fills the disk, from 0 (it fits) to strains-1.
func (d *Disk) strain(sizeBytes int64) int {
	switch {
	case d.Excess(sizeBytes) > 0 || d.tooSmall(sizeBytes):
		return 2
	case d.Cramped(sizeBytes):
		return 1
	}
	return 0
}

const strains = 3

// overcommitMax bounds Disk.Overcommit, so that a percentage or a size that was typed in place of a factor is refused.
const overcommitMax = 100

// CheckOvercommit validates a value of Disk.Overcommit.
func CheckOvercommit(limit float64) error {
	if !(limit >= 0 && limit <= overcommitMax) { // also for NaN
		return fmt.Errorf("overcommit %g: want a multiple of the disk's size up to %d, such as 1.5, or 0 for no limit", limit, overcommitMax)
	}
	return nil
}

// AllDisks returns the server's disks. For a server that lists none, it returns one default disk of unknown size.
func (s *Server) AllDisks() []Disk {
	if len(s.Disks) > 0 {
		return s.Disks
	}
	return []Disk{{Name: DefaultDisk, Tags: s.DiskTags}}
}

// FindDisk returns the disk with that name, or nil.
func FindDisk(disks []Disk, name string) *Disk {
	if i := slices.IndexFunc(disks, func(d Disk) bool { return d.Name == name }); i >= 0 {
		return &disks[i]
	}
	return nil
}

// ChooseDisk returns the disk for a copy, among those of one server. Of the request it reads Tags, Bytes, SizeBytes,
// Heal, NearDisk and ReservedDisk. The error is a *NoDiskError.
//
// The disk must be fit, have the tags that the server lacks, have space for the data, and stay within its overcommit
// limit. A disk without a limit must be as large as the volume. A heal may break these last two rules if no disk keeps
// them; Disk.Excess then says by how much. NearDisk comes first, then a disk with free space for the whole volume, then
// the disk that is least full afterwards (fill.go). The choice is deterministic, so the server that creates the image picks the
// same disk that the cluster assumed when it chose that server.
func ChooseDisk(disks []Disk, serverTags []string, q Request) (Disk, error) {
	if d := FindDisk(disks, q.ReservedDisk); q.ReservedDisk != "" && d != nil && d.Unfit == "" && !d.Draining {
		return *d, nil
	}
	var best *Disk
	var none NoDiskError
	for i := range disks {
		d := &disks[i]
		if lack := q.lack(d, serverTags); lack.Why != "" {
			none.Lacks = append(none.Lacks, lack)
		} else if best == nil || q.compareDisks(d, best) < 0 {
			best = d
		}
	}
	if best == nil {
		return Disk{}, &none
	}
	return *best, nil
}

func (q *Request) compareDisks(a, b *Disk) int {
	rank := func(d *Disk) int {
		if d.Name == q.NearDisk && d.Excess(q.SizeBytes) == 0 {
			return -1
		}
		return d.strain(q.SizeBytes)
	}
	return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a.Excess(q.SizeBytes), b.Excess(q.SizeBytes)), compareFill(q.onto(a), q.onto(b)))
}

// Lack is the reason why a disk cannot take a copy.
type Lack struct {
	Disk  string
	Kind  LackKind
	Why   string
	Bytes int64 // how much is missing, with LacksSpace and LacksOvercommit
}

// LackKind classifies why a disk cannot take a copy. A higher value means that the disk is closer to fitting.
type LackKind uint8

// The kinds of Lack.
const (
	LacksTag     LackKind = iota + 1
	LacksFitness          // it is unfit or draining
	LacksSpace
	LacksOvercommit
)

func (q *Request) lack(d *Disk, serverTags []string) Lack {
	switch tag := q.missingTag(serverTags, d); {
	case tag != "":
		return Lack{d.Name, LacksTag, "no tag " + tag, 0}
	case d.Draining:
		return Lack{d.Name, LacksFitness, "draining disk", 0}
	case d.Unfit != "":
		return Lack{d.Name, LacksFitness, d.Unfit, 0}
	case d.FreeBytes < q.Bytes:
		return Lack{d.Name, LacksSpace, "too little space", q.Bytes - d.FreeBytes}
	case !q.Heal && d.Excess(q.SizeBytes) > 0:
		return Lack{d.Name, LacksOvercommit, "over the overcommit limit", d.Excess(q.SizeBytes)}
	case !q.Heal && d.tooSmall(q.SizeBytes):
		return Lack{d.Name, LacksOvercommit, "disk smaller than the volume, and no overcommit set for it", q.SizeBytes - d.TotalBytes}
	}
	return Lack{}
}

// missingTag returns a tag of the request that neither the server nor its disk has, or "".
func (q *Request) missingTag(serverTags []string, d *Disk) string {
	for _, tag := range q.Tags {
		if !slices.Contains(serverTags, tag) && !slices.Contains(d.Tags, tag) {
			return tag
		}
	}
	return ""
}

// NoDiskError is returned if no disk of a server can take the copy.
type NoDiskError struct {
	Lacks []Lack // one for each disk
}

// Closest returns the reason for rejecting the disk that came closest to fitting.
func (e *NoDiskError) Closest() Lack {
	if len(e.Lacks) == 0 {
		return Lack{Kind: LacksFitness, Why: "no disk"}
	}
	return slices.MaxFunc(e.Lacks, func(a, b Lack) int { return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(b.Bytes, a.Bytes)) })
}

func (e *NoDiskError) Error() string {
	if len(e.Lacks) == 0 {
		return "the server has no other disk"
	}
	var list rejections
	for _, l := range e.Lacks {
		list.add(l.Why, l.amount(l.Disk))
	}
	return "no disk fits: " + list.String()
}

// amount returns name followed by the missing bytes, as in "n2/data lacks 3 GiB". If no bytes are missing, it returns
// name alone.
func (l Lack) amount(name string) string {
	if l.Bytes == 0 {
		return name
	}
	return name + " lacks " + sizes.Format(l.Bytes, sizes.KiB, sizes.PiB, math.Ceil) // round up, so as not to understate
}
