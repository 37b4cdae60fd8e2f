package space

import (
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal"
)

// imageReserveMost is the image reserve on a large file system, in bytes.
const imageReserveMost = 256 << 20

// ImageReserve returns the space kept free for growing images on a file system of total bytes (0 if unknown).
// It covers the writes between two checks. Images that can grow by less need less.
func ImageReserve(total int64) int64 {
	if total <= 0 {
		return imageReserveMost
	}
	return min(max(total/8, 4*replica.SpaceReserve), imageReserveMost)
}

// Needs adds up the free space that the journal and the images need on one file system, in bytes.
type Needs struct {
	Total   int64 // its size
	Journal bool  // the journal is there
	Ballast int64 // the current size of the journal's ballast file
	Left    int64 // how much the images can still grow
	Spare   int64 // extra space for overwriting allocated blocks; see image.SpaceNeed
}

// Add adds an image's demands.
func (n *Needs) Add(r image.SpaceNeed) {
	n.Left += r.Left
	n.Spare = max(n.Spare, r.Spare)
}

// Now returns the free space required for clients to write. The image and journal reserves cover the same
// writes in flight, so the larger one suffices.
func (n *Needs) Now() int64 {
	need := n.images()
	if n.Journal {
		need = max(need, journal.SizesOf(n.Total).Reserve)
	}
	return need + replica.SpaceReserve
}

// Full returns the free space required once the images are fully allocated, including any missing ballast.
func (n *Needs) Full() int64 {
	full := *n
	full.Left = 0
	if !n.Journal {
		return full.Now()
	}
	return full.Now() + max(0, journal.SizesOf(n.Total).Reserve-n.Ballast)
}

// images returns the image reserve, capped at the space that the images can still use.
func (n *Needs) images() int64 { return min(n.Left+n.Spare, ImageReserve(n.Total)) }
