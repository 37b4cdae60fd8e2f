package archive

import "context"

// Comes from: the plan of a restore or a standby. Does: estimates the space that the restored volume takes. Goes to: the check of
// the servers' free space.

// DataBytes estimates the data of the restored volume: that of the base, and the stored size of the records after it.
// It is too high if records overwrite each other, too low if they are compressed, and never 0.
func (p *Plan) DataBytes(ctx context.Context) (int64, error) {
	bytes, err := p.BaseBytes(ctx)
	bytes = max(1, bytes)
	if err != nil || len(p.parts) == 0 {
		return bytes, err
	}
	replayed := make(map[Part]bool, len(p.parts))
	for _, part := range p.parts {
		replayed[part] = true
	}
	err = p.a.Store.List(ctx, p.a.dir(partsDir), hex16(uint64(p.Base.From.Seq)), func(o Object) error {
		if part, ok := parsePart(o.Name); ok && replayed[part] {
			delete(replayed, part) // a listing that is retried repeats its objects
			bytes += o.Bytes
		}
		return nil
	})
	return bytes, err
}

// BaseBytes estimates the data of the base. The chunks of a base of version 1 count with their stored size, because a
// chunk of a thin volume may hold a single block. That takes one listing, unless they have become a layer.
func (p *Plan) BaseBytes(ctx context.Context) (int64, error) {
	if len(p.Base.chunks) == 0 {
		bytes := int64(0)
		for _, l := range p.Base.Layers {
			bytes = min(bytes+l.Cost, p.Base.Size)
		}
		return bytes, nil
	}
	uses := make(map[Sum]int64, len(p.Base.chunks))
	for _, c := range p.Base.chunks {
		uses[c.sum]++
	}
	bytes := int64(0)
	err := p.a.Store.List(ctx, p.a.dir(chunksDir), "", func(o Object) error {
		if sum, ok := parseSum(o.Name); ok {
			bytes += uses[sum] * o.Bytes
			delete(uses, sum) // a listing that is retried repeats its objects
		}
		return nil
	})
	return bytes, err
}
