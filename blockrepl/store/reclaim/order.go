// Package reclaim frees space on the journal's disk, in one order for all volumes of a server (rule B3):
//
//	free space     what goes
//	below Ample    unused journal files; former copies; history; automatic snapshots
//	               records for absent servers: the volume's master drops them (replica/space.go)
//	below Scarce   the contents of removed snapshots, if a compaction fits; then named snapshots that are not held
//	below Need     nothing: clients wait, and the server counts as full
//
// Within a class the volume that has the most gives first, and none gives what gains next to nothing.
//
// Records for absent servers outlast history. A history that fills its disk stays at Ample for good, and every
// reboot of a peer would otherwise cost a resync.
package reclaim

// Class is a kind of data that a server can give up. Lower ones go first.
type Class int

// The classes.
const (
	Former    Class = iota + 1 // the copy of a healthy volume that has moved away
	History                    // the records between automatic snapshots
	Automatic                  // automatic snapshots
	Named                      // named snapshots that are not held
	// Coming is space that a volume is about to free without loss. It cannot be accepted, but named snapshots wait for it.
	Coming
)

// Offer is what one volume could give up of a class.
type Offer struct {
	Class Class
	Bytes int64 // that all of it would free
	// Give gives up the oldest part, and reports whether it could. It may wait for a few seconds.
	Give func() bool
}

// Disk is the state of the journal's file system, in bytes.
type Disk struct {
	Free    int64
	Total   int64 // 0 if unknown
	Reserve int64 // the journal's, which grows with the disk
	Need    int64 // the free space below which clients wait
}

const (
	// ampleReserves is how many reserves history leaves free, for client writes and absent servers.
	ampleReserves = 8
	// scarceMargin lies between the two levels at which a master readmits a full server and drops the records for
	// an absent one.
	scarceMargin = 80 << 20
)

// Scarce returns the free space below which named snapshots go.
func (d Disk) Scarce() int64 { return d.Need + scarceMargin }

// Ample returns the free space below which history goes.
func (d Disk) Ample() int64 { return max(ampleReserves*d.Reserve, d.Scarce()) }

// gains reports whether an offer is worth its loss.
func (d Disk) gains(o Offer) bool {
	if o.Class == Named {
		return o.Bytes > d.Reserve/16
	}
	return o.Bytes > d.Reserve/256
}

// next returns the index of the offer that goes first, among the classes through last. It returns -1 if there is none.
func (d Disk) next(offers []Offer, last Class) int {
	best := -1
	for i, o := range offers {
		if o.Class > last || !d.gains(o) {
			continue
		}
		if best < 0 || o.Class < offers[best].Class || o.Class == offers[best].Class && o.Bytes > offers[best].Bytes {
			best = i
		}
	}
	return best
}

// within returns the bytes that the classes through last could free.
func (d Disk) within(offers []Offer, last Class) (bytes int64) {
	for _, o := range offers {
		if o.Class <= last && d.gains(o) {
			bytes += o.Bytes
		}
	}
	return bytes
}
