package restore

import (
	"context"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/blockrepl/base/blockrun"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the plan of a restore or a standby. Does: estimates the space that the restored volume takes. Goes to: the
// check of the servers' free space.
//
// A layer says how much data it has. Records and the chunks of a base of version 1 do not, and they are compressed, so
// a few of them are read as a sample. A sample that cannot be read is left out, because the restore reports that error.

const (
	// sampledChunks and sampledSegments are the numbers of chunks and log segments that are read to estimate the data.
	sampledChunks   = 16
	sampledSegments = 4
	// sampledPayload bounds the bytes that are decompressed for one log segment.
	sampledPayload = 64 << 20
	// unsampledMax is the size of the largest volume that is not worth the requests of a sample, in bytes.
	unsampledMax = 64 << 20
)

// DataBytes estimates how many bytes of data the restored volume will hold: those of the base, plus those of the
// records after it. The result is too high if records overwrite each other, and is never 0.
func (p *Plan) DataBytes(ctx context.Context) (int64, error) {
	bytes, err := p.BaseBytes(ctx)
	bytes = max(1, bytes)
	if err != nil || len(p.segments) == 0 {
		return bytes, err
	}
	sizes := make(map[archive.LogSegment]int64, len(p.segments))
	err = p.Archive.Store.List(ctx, p.Archive.Dir(objstore.SegmentsDir), archive.Hex16(uint64(p.Base.From.Seq)), func(o objstore.Object) error {
		if segment, ok := archive.ParseSegment(o.Name); ok {
			sizes[segment] = o.Bytes
		}
		return nil
	})
	if err != nil {
		return 0, err
	}
	stored := int64(0)
	for _, segment := range p.segments {
		stored += sizes[segment]
	}
	var sampleStored, sampleData float64
	for _, segment := range sampleOf(p, p.segments, sampledSegments) {
		if recs, err := p.Archive.Records(ctx, segment); err == nil {
			sampleStored += float64(sizes[segment])
			sampleData += float64(sizes[segment]) * expansion(recs)
		}
	}
	if sampleData > sampleStored {
		stored = int64(min(float64(stored)*sampleData/sampleStored, record.MaxSize))
	}
	return bytes + stored, ctx.Err()
}

// expansion returns how many bytes of data the records write for each byte that they take in the archive.
func expansion(recs []*record.Record) float64 {
	var stored, payload, data int64
	for _, r := range recs {
		if payload >= sampledPayload {
			break
		}
		stored += int64(len(r.Raw))
		if r.Kind != record.KindWrite {
			continue
		}
		if content, err := r.Payload(nil); err == nil {
			payload += r.Length
			data += nonZeroBytes(content, r.Offset)
		}
	}
	return float64(data) / float64(max(1, stored))
}

// BaseBytes estimates how many bytes of data the plan's base holds. A chunk of a base of version 1 may hold a single
// block or be full, so such chunks count with their stored size, or with an estimate from a sample if that is larger.
func (p *Plan) BaseBytes(ctx context.Context) (int64, error) {
	bytes, err := p.chunksBytes(ctx)
	if err != nil {
		return 0, err
	}
	for _, l := range p.Base.Layers {
		data := l.Cost
		if l.Cost < l.Data && p.isSampled() {
			data = max(data, p.dataOfChunks(ctx, p.Archive.ChunksOfLayer(ctx, l), l.Data))
		}
		bytes = min(bytes+data, p.Base.Size)
	}
	return bytes, ctx.Err()
}

// chunksBytes is BaseBytes for a base of version 1. It takes one listing.
func (p *Plan) chunksBytes(ctx context.Context) (int64, error) {
	if len(p.Base.Chunks) == 0 {
		return 0, nil
	}
	present, err := p.Archive.StoredChunks(ctx)
	if err != nil {
		return 0, err
	}
	var sums []archive.Sum
	stored := int64(0)
	for _, c := range p.Base.Chunks {
		sums = append(sums, c.Sum)
		stored += present.Find(c.Sum).Bytes
	}
	return max(stored, p.dataOfChunks(ctx, sums, int64(len(sums))*archive.ChunkBytes)), nil
}

// dataOfChunks estimates from a sample how many bytes of data some chunks hold. covered is the number of the volume's
// bytes that they span. It returns 0 without a sample.
func (p *Plan) dataOfChunks(ctx context.Context, sums []archive.Sum, covered int64) int64 {
	var read, data int64
	for _, sum := range sampleOf(p, sums, sampledChunks) {
		if content, err := p.Archive.Chunk(ctx, sum, archive.ChunkBytes); err == nil {
			read += int64(len(content))
			data += nonZeroBytes(content, 0)
		}
	}
	return int64(float64(covered) * float64(data) / float64(max(1, read)))
}

// isSampled reports whether the volume is large enough that reading sample objects is worth the requests.
func (p *Plan) isSampled() bool {
	return p.Base.Size > unsampledMax || p.Manifest != nil && p.Manifest.Size > unsampledMax
}

// sampleOf returns up to n objects of a plan, evenly spread over a list.
func sampleOf[T any](p *Plan, list []T, n int) (sample []T) {
	if !p.isSampled() {
		return nil
	}
	n = min(n, len(list))
	for i := range n {
		sample = append(sample, list[(2*i+1)*len(list)/(2*n)])
	}
	return sample
}

// nonZeroBytes counts the bytes of p that lie in blocks which are not all zero. off is p's offset in the volume.
func nonZeroBytes(p []byte, off int64) (bytes int64) {
	for x, zero := range blockrun.Zeroes(p, off) {
		if !zero {
			bytes += x.Len()
		}
	}
	return bytes
}
