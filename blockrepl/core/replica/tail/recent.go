package tail

import "github.com/blockrepl/blockrepl/journal/record"

// RecentMax is the minimum number of recently changed extents that a master remembers. A trim of a range that already
// reads as zeroes needs no record, but it gets one if the range was checked before the oldest remembered change.
const RecentMax = 256

// Recent holds the extents of the newest records that change the image.
type Recent struct {
	Since record.Seq // list has every record above this number that changes the image
	list  []changed  // ascending by seq, at most 2*RecentMax
}

type changed struct {
	seq record.Seq
	record.Extent
}

// Add remembers the next record's extent.
func (c *Recent) Add(rec *record.Record) {
	if !rec.Kind.ChangesImage() {
		return
	}
	if len(c.list) == 2*RecentMax {
		c.Since = c.list[RecentMax-1].seq
		c.list = append(c.list[:0], c.list[RecentMax:]...)
	}
	c.list = append(c.list, changed{rec.Seq, rec.Extent()})
}

// Spare reports whether it is certain that no record above seq has changed extent x.
func (c *Recent) Spare(x record.Extent, seq record.Seq) bool {
	for i := len(c.list) - 1; i >= 0 && c.list[i].seq > seq; i-- {
		if c.list[i].Overlaps(x) {
			return false
		}
	}
	return seq >= c.Since
}
