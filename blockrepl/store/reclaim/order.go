// Package reclaim frees space on the disk of a store, in one order for all volumes there (rule B3):
//
//	free space     what goes
//	below Ample    unused journal files; former copies; history; automatic snapshots
//	               records for absent servers, then for those catching up: the master drops them (replica/space.go)
//	below Scarce   this server's copies of removed volumes; commands refuse new snapshots
//	below Need     nothing: clients wait, and the disk counts as full
//
// A named snapshot is never deleted for space. Within a class, the volume that can free the most space goes first. Data
// whose deletion would free almost nothing is kept.
//
// Records for absent servers are kept longer than history, because a history that fills its disk holds the free space
// at Ample for good. Every reboot of a peer would otherwise cost a resync.
package reclaim

// Class is a kind of data that a server can delete to free space. Lower classes are deleted first.
type Class int

// The classes of data, in the order of their deletion.
const (
	Former    Class = iota + 1 // the copy of a healthy volume that has moved away
	History                    // the records between automatic snapshots
	Automatic                  // automatic snapshots
	Removed                    // this server's copies of removed volumes
)

// Offer describes the data of one class that one volume could delete to free space.
type Offer struct {
	Class Class
	Bytes int64 // the space that deleting all of the data would free
	InLog bool  // the data is records, which may lie on another disk than the rest of the store
	// Give deletes the oldest part of the data, and reports whether it could. It may wait for a few seconds.
	Give func() bool
}

// Disk is the state of a journal's file system, in bytes.
type Disk struct {
	Free    int64
	Total   int64 // 0 if unknown
	Reserve int64 // the journal's reserve, which grows with the disk's size
	Need    int64 // the free space below which clients wait
	Stale   bool  // the disk did not answer, so these are earlier figures
}

const (
	// ampleReserves is the free space below which history is deleted, in multiples of the journal's reserve. That space
	// is left for client writes and for the records that absent servers need.
	ampleReserves = 8
	// scarceMargin is how far Scarce lies above Need. It puts Scarce between two levels of free space that a master
	// uses: the level at which it readmits a full server, and the level at which it drops the records for a server
	// that is catching up.
	scarceMargin = 80 << 20
)

// Scarce returns the free space below which removed volumes are deleted, and new snapshots are refused.
func (d Disk) Scarce() int64 { return d.Need + scarceMargin }

// Ample returns the free space below which history is deleted.
func (d Disk) Ample() int64 { return max(ampleReserves*d.Reserve, d.Scarce()) }

// worthDeleting reports whether an offer frees enough space to be worth deleting its data.
func (d Disk) worthDeleting(o Offer) bool {
	if o.Class == Removed {
		return o.Bytes > d.Reserve/16
	}
	return o.Bytes > d.Reserve/256
}

// next returns the index of the offer to accept first: the largest of the lowest class, up to the class last. It returns
// -1 if there is none.
func (d Disk) next(offers []Offer, last Class) int {
	best := -1
	for i, o := range offers {
		if o.Class > last || !d.worthDeleting(o) {
			continue
		}
		if best < 0 || o.Class < offers[best].Class || o.Class == offers[best].Class && o.Bytes > offers[best].Bytes {
			best = i
		}
	}
	return best
}

// within returns the bytes that the offers of all classes up to and including last could free.
func (d Disk) within(offers []Offer, last Class) (bytes int64) {
	for _, o := range offers {
		if o.Class <= last && d.worthDeleting(o) {
			bytes += o.Bytes
		}
	}
	return bytes
}
