// Package retained holds each project to its bound for retained data: the disk space that its snapshots, history and
// removed volumes take on one server.
//
//	what exceeds the bound     at any time                            only while a disk is short
//	all retained data                                                 its oldest history and removed volumes are deleted
//	the named snapshots alone  new snapshots and volumes are refused  the writes to their volumes wait
//	all, with the backlogs                                            the records for lagging servers and the archive are dropped
//
// A server deletes only its own copies, and never a named snapshot.
//
//	decide.go  the decisions; pure
//	keeper.go  Keeper, which measures and reports
//	shed.go    deletes history and removed volumes
//	stop.go    makes writes wait
//	backlog.go drops the records for lagging servers and the archive
package retained

import (
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/store/reclaim"
)

// account is the bound and the use of one project on this server.
type account struct {
	client.ProjectRetained
	quotaBytes int64 // the project's quota for sizes
}

func (a *account) exceeds(bytes int64) bool { return a.BoundBytes > 0 && bytes > a.BoundBytes }

// claim returns the most that the project may still put on a disk of that size, within its quota and its bound.
func (a *account) claim(diskBytes int64) int64 {
	return min(a.quotaBytes, diskBytes) + min(max(0, a.BoundBytes-a.Bytes()), diskBytes)
}

// stops reports whether the project's volumes with named snapshots on disk d must stop. claims is the sum of the other
// projects' claims.
func (a *account) stops(d reclaim.Disk, claims int64) bool {
	return a.IsExceeded() && isShort(d, claims)
}

// backlogMax returns how large the backlog of a volume on disk d may be, if so many volumes of the project
// share the rest of its bound. It leaves no room for claims, because a backlog can be dropped at any time.
func (a *account) backlogMax(d reclaim.Disk, volumes int) (bytes int64, limited bool) {
	if a.BoundBytes <= 0 || !isShort(d, 0) {
		return 0, false
	}
	return max(0, a.BoundBytes-a.Bytes()) / int64(volumes), true
}

// catchUpBytes is how far a server that is catching up may lag, although the project has used up its bound. Without it,
// every short delay would restart a resync. A healthy volume may keep as much between two checkpoints.
const catchUpBytes = 32 << 20

// joinedBacklogMax returns the limit that replaces share, a result of backlogMax, for a server that is catching up, or 0
// for none. To drop its records restarts its resync, so they stay until other data on disk d is about to be deleted.
func joinedBacklogMax(d reclaim.Disk, share int64) int64 {
	switch {
	case d.Free < d.Scarce()+d.Reserve: // removed volumes are next
		return max(share, 1)
	case d.Free < beforeHistory(d):
		return max(share, catchUpBytes)
	}
	return 0
}

// beforeHistory returns the free space below which disk d is about to lose history.
func beforeHistory(d reclaim.Disk) int64 { return d.Ample() + 2*d.Reserve }

// isShort reports whether disk d is too full for a project's excess. That is so before anybody's history is deleted.
// It is also so if the disk is more than half full, and less than the claims or a tenth is free.
func isShort(d reclaim.Disk, claims int64) bool {
	level := beforeHistory(d)
	return !d.Stale && d.Free < max(level, min(level+max(claims, d.Total/10), d.Total/2))
}
