// Package retained holds each project to its bound for retained data: the disk space that its snapshots, history and
// removed volumes take on one server.
//
//	what exceeds the bound     what happens
//	all retained data          the oldest history and removed volumes are deleted
//	the named snapshots alone  new snapshots and volumes are refused, and package reclaim takes these snapshots first
//	the held snapshots alone   the writes to their volumes wait, once the disk is getting short
//
// A lenient bound, which has come with an upgrade, refuses nothing and acts only on a disk that is nearly full.
//
//	decide.go  the decisions; pure
//	fit.go     says whether a volume could be undeleted
//	keeper.go  Keeper, which measures and reports
//	shed.go    deletes history and removed volumes
//	stop.go    makes writes wait
package retained

import (
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/store/reclaim"
)

// account is the bound and the use of one project on this server.
type account struct {
	client.ProjectRetained
	heldBytes  int64 // the part of SnapshotBytes that holds keep
	quotaBytes int64 // the project's quota for sizes
}

func (a *account) exceeds(bytes int64) bool { return a.BoundBytes > 0 && bytes > a.BoundBytes }

// excess judges the project's data of one class, after a growth by more bytes. Named snapshots are excess only if they
// exceed the bound by themselves, because the rest goes before them.
func (a *account) excess(class reclaim.Class, more int64) reclaim.Excess {
	bytes := a.Bytes()
	if class == reclaim.Named {
		bytes = a.SnapshotBytes
	}
	switch {
	case !a.exceeds(bytes + more):
		return reclaim.Within
	case a.Lenient:
		return reclaim.Tolerated
	}
	return reclaim.Beyond
}

// claim returns the most that the project may still put on a disk of that size, within its quota and its bound.
func (a *account) claim(diskBytes int64) int64 {
	return min(a.quotaBytes, diskBytes) + min(max(0, a.BoundBytes-a.Bytes()), diskBytes)
}

// stops reports whether the project's volumes with held snapshots on disk d must stop. claims is the sum of the other
// projects' claims.
//
// They stop before anybody's history is deleted. Unless the bound is lenient, they also leave room for the claims, or for
// a tenth of the disk, but for that reason never stop on a disk that is half empty.
func (a *account) stops(d reclaim.Disk, claims int64) bool {
	level := d.Ample() + 2*d.Reserve
	if !a.Lenient {
		level = max(level, min(level+max(claims, d.Total/10), d.Total/2))
	}
	return a.exceeds(a.heldBytes) && d.Free < level
}
