// Package reclaim frees space on the disk of a store, in one order for all volumes there (rule B3):
//
//	free space     what goes
//	below Ample    unused journal files; former copies; history; automatic snapshots
//	               records for absent servers, then for those catching up: the master drops them (replica/space.go)
//	below Scarce   the contents of removed snapshots, if a compaction fits; then the records of changed blocks;
//	               then removed volumes, if that may save a named snapshot; then named snapshots that are not held
//	below Need     nothing: clients wait, and the disk counts as full
//
// Within a class, the volume that can free the most space goes first. Data whose deletion would free almost nothing
// is kept. Before a volume loses anything, the projects that are beyond their bound give up their excess.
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
	Changes                    // the record of changed blocks, without which a resync or a full backup reads the whole image
	Removed                    // removed volumes, which can then no longer be undeleted
	Named                      // named snapshots that are not held
	// Coming is space that a volume is about to free without losing data. The Reclaimer cannot accept such an offer,
	// but it deletes no named snapshot while one exists.
	Coming
)

// Excess says whether data lies beyond the bound of its project.
type Excess int

// The degrees of excess.
const (
	Within Excess = iota
	// Tolerated data exceeds a bound that has come with an upgrade. It goes first, but only once its class is due.
	Tolerated
	// Beyond data goes in the place of any other volume's data, whatever its class.
	Beyond
)

// Offer describes the data of one class that one volume could delete to free space.
type Offer struct {
	Class  Class
	Excess Excess
	Bytes  int64 // the space that deleting all of the data would free
	InLog  bool  // the data is records, which may lie on another disk than the rest of the store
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

// Scarce returns the free space below which named snapshots are deleted.
func (d Disk) Scarce() int64 { return d.Need + scarceMargin }

// Ample returns the free space below which history is deleted.
func (d Disk) Ample() int64 { return max(ampleReserves*d.Reserve, d.Scarce()) }

// worthDeleting reports whether an offer frees enough space to be worth deleting its data.
func (d Disk) worthDeleting(o Offer) bool {
	if o.Class == Named || o.Class == Removed {
		return o.Bytes > d.Reserve/16
	}
	return o.Bytes > d.Reserve/256
}

// next returns the index of the offer to accept first: the largest of the lowest class, up to the class last, or
// a project's excess in its place. It returns -1 if there is none.
func (d Disk) next(offers []Offer, last Class) int {
	due := d.first(offers, func(o Offer) bool { return o.Class <= last })
	if due < 0 || offers[due].Class == Former {
		return due
	}
	if offers[due].Class == Changes { // they are nobody's data, so they still go before a tolerated snapshot
		last = Changes
	}
	if excess := d.first(offers, func(o Offer) bool { return o.Excess == Beyond || o.Excess == Tolerated && o.Class <= last }); excess >= 0 {
		return excess
	}
	return due
}

// first returns the index of the largest offer of the lowest class among those that may go, or -1.
func (d Disk) first(offers []Offer, mayGo func(Offer) bool) int {
	best := -1
	for i, o := range offers {
		if !mayGo(o) || !d.worthDeleting(o) {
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
