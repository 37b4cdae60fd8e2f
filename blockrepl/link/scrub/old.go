package scrub

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/repair"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/zeebo/xxh3"
)

// Comes from: a request for a copy of 0.2.0, which has no sums and knows no wire.Scrub. Does: asks a master through
// the hash queries of a resync. A slave answers none, so it runs its own verify against the master. Goes to: the same
// replies and reports as for other copies.

// oldBlock is the only block size that 0.2.0 accepts in a hash query, in bytes.
const oldBlock = 64 << 10

var errOldSlave = errors.New("it runs 0.2.0, which has no checksums")

func isOld(l Transport) bool { return l != nil && l.Version() < wire.SumsSince }

// OldInSync reports whether a copy in sync runs 0.2.0. It may have a block that no repair can get from it.
func (s *Scrubber) OldInSync() bool {
	r := s.v.Position().Roster
	return slices.ContainsFunc(s.othersOf(r), func(id record.ServerID) bool { return r.HasInSync(id) && isOld(s.v.Link(id)) })
}

func (s *Scrubber) askOld(ctx context.Context, l Transport, q *request) (*reply, error) {
	x, before := q.Range, s.v.Position()
	switch {
	case l.Peer() != before.Epoch.Server:
		return nil, errOldSlave
	case q.Do == doRead:
		next, err := s.nextDataOfOld(ctx, l, before.Epoch, x.Hi)
		return &reply{Doubtful: true, Next: next}, err
	case q.Do != doFetch && q.Do != doBallot:
		return &reply{Doubtful: true}, nil
	}
	r, err := s.stamped(func(r *reply) error {
		r.Data = make([]byte, x.Len())
		_, err := s.inspect(r.Data, x.Lo, false)
		return err
	})
	if err != nil {
		return nil, err
	}
	query := &wire.HashQuery{Epoch: before.Epoch, Offset: x.Lo, Length: x.Len(), Block: oldBlock}
	for block := range slices.Chunk(r.Data, oldBlock) {
		query.Hashes = append(query.Hashes, xxh3.Hash(block))
	}
	m, err := s.v.Compare(ctx, l, query)
	if err != nil {
		return nil, err
	}
	for i := range m.Chunks {
		if err := overlay(r.Data, x, &m.Chunks[i]); err != nil {
			return nil, err
		}
	}
	r.High, r.Hashes = max(r.High, m.Applied), appendHashes(nil, r.Data)
	r.Conditions = slices.Repeat([]repair.Condition{repair.Unchecked}, blocksIn(x))
	return r, nil
}

// nextDataOfOld is nextData for the master. Without it a scrub would skip every hole of this copy, and vouch for its
// zeroes.
func (s *Scrubber) nextDataOfOld(ctx context.Context, l Transport, epoch record.Epoch, off int64) (record.Extent, error) {
	size := s.img.Size()
	if l.Version() < wire.HolesSince {
		return record.Extent{Lo: off, Hi: size}, nil
	}
	for n := int64(windowBytes); off < size; n = size { // only a hole is followed further
		m, err := s.v.Compare(ctx, l, &wire.HashQuery{Epoch: epoch, Offset: off, Length: min(n, size-off)})
		if err != nil {
			return record.Extent{}, err
		}
		if m.Length <= 0 {
			return record.Extent{}, fmt.Errorf("its map of the holes at %d is empty", off)
		}
		mapped := record.Extent{Lo: off, Hi: off + min(m.Length, size-off)}
		var holes []record.Extent
		for _, k := range m.Chunks {
			holes = append(holes, record.Extent{Lo: k.Offset, Hi: k.Offset + k.Length})
		}
		if data := (repair.Set{mapped}).Without(holes...); len(data) > 0 {
			return data[0], nil
		}
		off = mapped.Hi
	}
	return record.Extent{}, nil
}

// overlay copies a differing chunk into p, which holds x.
func overlay(p []byte, x record.Extent, k *wire.Chunk) error {
	if k.Offset < x.Lo || k.Length <= 0 || k.Length > x.Hi-k.Offset {
		return fmt.Errorf("its chunk of %d bytes at %d is not within %s", k.Length, k.Offset, x)
	}
	dst := p[k.Offset-x.Lo:][:k.Length]
	if k.Zero {
		clear(dst)
		return nil
	}
	data, err := record.Unpack(nil, k.Codec, k.Data, len(dst))
	copy(dst, data)
	return err
}

// verifyOld has each slave of 0.2.0 compare itself with the master, and returns their reports. Such a slave would copy
// whatever the master holds, so it repairs only if the pass has vouched for all of that.
func (p *pass) verifyOld(ctx context.Context, repairs bool) (reports []client.VerifyReport) {
	if len(p.dispute.extents()) > 0 {
		return nil // the master may be the damaged one
	}
	master := p.v.Position().Epoch.Server
	vouched := !p.now().Unchecked && !slices.ContainsFunc(p.copies, func(c *voter) bool { return c.id == master && c.out != nil })
	for _, c := range p.copies {
		if !errors.Is(c.out, errOldSlave) {
			continue
		}
		r, err := p.v.VerifyAt(ctx, c.id, repairs && vouched)
		c.out = err
		if err != nil {
			continue
		}
		r.Server = c.id.String()
		for _, x := range r.Different {
			c.wrong.first = c.wrong.first.With(record.Extent{Lo: x.Offset, Hi: x.Offset + x.Length})
		}
		c.wrong.bytes = r.DifferentBytes
		if r.Repaired {
			c.repaired.bytes = r.DifferentBytes
		} else if r.DifferentBytes > 0 {
			r.Reason = fmt.Sprintf("the image of %s differs from the master's, and %[1]s runs 0.2.0, which has no vote", c.id)
			r.Next = fmt.Sprintf("upgrade %s, and verify again", c.id)
		}
		r.Source = cmp.Or(r.Source, master.String())
		reports = append(reports, r)
	}
	return reports
}
