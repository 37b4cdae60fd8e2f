package archive

// Comes from: the plan of a restore. Does: bounds its download, without a request. Goes to: the report, and the progress
// of the restore.

// dataPerIndexByte allows for the indexes, digests and frames of a base: one byte for so many bytes of data.
const dataPerIndexByte = 64

// ReadBytes returns an upper bound of what Restore downloads if no request fails. It does not hold for a plan from Near.
func (p *Plan) ReadBytes() int64 { return p.Base.readBytes() + p.segmentsBytes(p.segments) }

// readBytes bounds the download of a base. That can exceed the volume's size, because a pack is read whole even if later
// layers cover most of it.
func (b *Base) readBytes() int64 {
	bytes := int64(len(b.chunks)) * ChunkBytes
	for _, l := range b.Layers {
		bytes += l.Data
	}
	bytes += bytes / dataPerIndexByte
	return (bytes + ChunkBytes - 1) / ChunkBytes * ChunkBytes
}

// segmentsBytes bounds the size of some of the plan's log segments.
func (p *Plan) segmentsBytes(segments []LogSegment) (bytes int64) {
	for _, segment := range segments {
		bytes += max(p.sizes[segment], ChunkBytes)
	}
	return bytes
}

// keepSizes copies only the sizes of the plan's own log segments, because a series may have a thousand plans.
func (p *Plan) keepSizes(inv *Inventory) {
	p.sizes = map[LogSegment]int64{}
	for _, segment := range p.segments {
		if bytes, ok := inv.sizes[segment]; ok {
			p.sizes[segment] = bytes
		}
	}
}
