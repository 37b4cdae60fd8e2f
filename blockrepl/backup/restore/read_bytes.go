package restore

import "github.com/blockrepl/blockrepl/blockrepl/backup/archive"

// Comes from: the plan of a restore. Does: bounds its download, without a request. Goes to: the report, and the progress
// of the restore.

// ReadBytes returns an upper bound of what Restore downloads if no request fails. It does not hold for a plan from Near.
func (p *Plan) ReadBytes() int64 { return p.Base.ReadBytes() + p.segmentsBytes(p.segments) }

// segmentsBytes bounds the size of some of the plan's log segments.
func (p *Plan) segmentsBytes(segments []archive.LogSegment) (bytes int64) {
	for _, segment := range segments {
		bytes += max(p.sizes[segment], archive.ChunkBytes)
	}
	return bytes
}

// keepSizes copies only the sizes of the plan's own log segments, because a series may have a thousand plans.
func (p *Plan) keepSizes(inv *archive.Inventory) {
	p.sizes = map[archive.LogSegment]int64{}
	for _, segment := range p.segments {
		if bytes, ok := inv.Sizes[segment]; ok {
			p.sizes[segment] = bytes
		}
	}
}
