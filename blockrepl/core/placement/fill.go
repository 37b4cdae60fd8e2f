package placement

import (
	"cmp"
	"slices"
)

// The one rule by which placing, healing and balancing compare disks:
//
//   - A disk is as full as the larger of its used and its promised fraction, in steps of 5 %.
//   - A crowded disk is fuller than any other, and only its use counts, because writes will soon wait for it.
//   - Within a step, the smaller promised fraction wins.
//
// A copy moves only to a disk that is then less full than the copy's disk is now. So each move makes the fuller of its
// two disks emptier, and no copy moves back until other data has changed.

const (
	// fullnessSteps is the resolution at which disks are compared. Smaller differences are noise, and would
	// hide the number of volumes.
	fullnessSteps = 20
	// crowdedFrom is the used fraction, including the reserve, from which a disk is crowded. It leaves the time to move a copy,
	// and lies below the level at which a disk of the usual size deletes history.
	crowdedFrom = 0.75
	// crowdedSteps is added to the fullness of a crowded disk, and bounds that of the others.
	crowdedSteps = 1 << 20
	// promiseMargin makes a move for promises worth the copying: afterwards the target has promised less than this fraction
	// of what the source has promised now.
	promiseMargin = 0.95
)

// used returns the fraction of the disk that is in use or reserved. A disk of unknown size counts as full.
func (d *Disk) used() float64 {
	if d.TotalBytes <= 0 {
		return 1
	}
	return float64(d.TotalBytes-d.FreeBytes-d.FormerBytes) / float64(d.TotalBytes)
}

// promised returns the fraction of the disk that its copies would take if they were written in full.
func (d *Disk) promised() float64 { return float64(d.SizeBytes) / float64(max(d.TotalBytes, 1)) }

// Crowded reports whether so much of the disk is in use that copies should leave it.
func (d *Disk) Crowded() bool { return d.TotalBytes > 0 && d.used() >= crowdedFrom }

// fullness ranks the disk, in steps.
func (d *Disk) fullness() int {
	if d.used() >= crowdedFrom {
		return crowdedSteps + int(fullnessSteps*d.used())
	}
	return int(min(crowdedSteps, fullnessSteps*max(d.used(), d.promised())))
}

// compareFill orders disks from the emptiest to the fullest.
func compareFill(a, b *Disk) int {
	return cmp.Or(cmp.Compare(a.fullness(), b.fullness()), cmp.Compare(a.promised(), b.promised()))
}

// with returns the disk's figures after it has received a copy of that full size and that much data.
func (d Disk) with(sizeBytes, dataBytes int64) *Disk {
	d.SizeBytes += sizeBytes
	d.FreeBytes -= dataBytes
	return &d
}

// onto returns a disk's figures after it has received the request's copy.
func (q *Request) onto(d *Disk) *Disk { return d.with(q.SizeBytes, q.Bytes) }

// relieves reports whether the disk from is crowded, and would be at least a whole step fuller than the disk to with the copy.
// If the volume could fill that disk, the copy must also have more space to grow there.
func (q *Request) relieves(from, to *Disk) bool {
	after := q.onto(to)
	return from.Crowded() && int(fullnessSteps*after.used()) < int(fullnessSteps*from.used())-1 &&
		(!to.Cramped(q.SizeBytes) || after.FreeBytes > from.FreeBytes)
}

// evens reports whether moving the copy is worth the copying, because it relieves a crowded disk or spreads the promises.
func (q *Request) evens(from, to *Disk) bool {
	to = new(*to)
	to.FormerBytes = 0 // Relieve counts them as used, and would move the copy back
	after := q.onto(to)
	return q.relieves(from, to) ||
		!to.Cramped(q.SizeBytes) && after.fullness() <= from.fullness() && after.promised() < promiseMargin*from.promised()
}

// otherDisk returns the best of the server's disks besides from that fit the copy and are wanted, or nil.
func (q *Request) otherDisk(s *Server, from *Disk, wanted func(from, to *Disk) bool) *Disk {
	others := slices.DeleteFunc(slices.Clone(s.Disks), func(d Disk) bool { return d.Name == from.Name || !wanted(from, &d) })
	if to, err := ChooseDisk(others, s.Tags, *q); err == nil {
		return &to
	}
	return nil
}

// Resident is a copy on a disk of a server. Request has its tags, its size, and all bytes that would move.
type Resident struct {
	Request
	Disk        string
	SharedBytes int64 // the part of Bytes that other copies on the disk use too
}

// Relieve chooses the next move from a crowded disk of s to another of its disks, and returns the index of the copy, or -1.
// The fullest disk comes first, and of its copies the one whose move leaves the two disks most even.
func Relieve(s *Server, copies []Resident) (best int, to string) {
	best = -1
	var bestFrom, bestPeak float64
	for i := range copies {
		c := &copies[i]
		from := FindDisk(s.Disks, c.Disk)
		if from == nil {
			continue
		}
		target := c.otherDisk(s, from, c.relieves)
		if target == nil {
			continue
		}
		peak := max(from.with(0, c.SharedBytes-c.Bytes).used(), c.onto(target).used())
		if best < 0 || cmp.Or(cmp.Compare(bestFrom, from.used()), cmp.Compare(peak, bestPeak)) < 0 {
			best, to = i, target.Name
			bestFrom, bestPeak = from.used(), peak
		}
	}
	return best, to
}
