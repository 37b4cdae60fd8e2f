package resync

import (
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: a peer's HashQuery or BlockQuery. Does: checks it, and gives both one form. Goes to: answer.go.

// query is a request for the holes of a range, or for the blocks that differ in parts of it.
type query struct {
	wire.HashQuery // spans all parts
	valid, holes   bool
	parts          []wire.HashQuery // ascending; in a part without hashes every block differs
	bytes          int64            // the total length of the parts
}

func blocksIn(n int64) int { return int((n + Block - 1) / Block) }

func ofHashes(m *wire.HashQuery) *query {
	if m.Block == 0 && len(m.Hashes) == 0 {
		return &query{HashQuery: *m, valid: m.Length > 0, holes: true}
	}
	valid := m.Block == Block && m.Length > 0 && m.Length <= queryMax && len(m.Hashes) == blocksIn(m.Length)
	return &query{HashQuery: *m, valid: valid, parts: []wire.HashQuery{*m}, bytes: m.Length}
}

func ofBlocks(m *wire.BlockQuery) *query {
	q := &query{HashQuery: wire.HashQuery{Epoch: m.Epoch, ID: m.ID}}
	if len(m.Extents) == 0 || len(m.Extents) > extentsMax {
		return q
	}
	q.Offset = m.Extents[0].Lo
	hashes := m.Hashes
	for _, x := range m.Extents {
		q.bytes += x.Len()
		if x.Len() <= 0 || x.Lo < q.Offset+q.Length || q.bytes > queryMax {
			return q
		}
		part := wire.HashQuery{Offset: x.Lo, Block: Block, Length: x.Len()}
		if len(m.Hashes) > 0 {
			n := blocksIn(x.Len())
			if n > len(hashes) {
				return q
			}
			part.Hashes = hashes[:n]
			hashes = hashes[n:]
		}
		q.parts = append(q.parts, part)
		q.Length = x.Hi - q.Offset
	}
	q.valid = len(hashes) == 0
	return q
}

// extents returns the ranges of the parts.
func (q *query) extents() (list []record.Extent) {
	for _, p := range q.parts {
		list = append(list, record.Extent{Lo: p.Offset, Hi: p.Offset + p.Length})
	}
	return list
}
