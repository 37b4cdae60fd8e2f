package sums

import (
	"bytes"
	"encoding/binary"
	"slices"

	"github.com/zeebo/xxh3"
)

// comes from: a write to a part of a damaged block
// does:       describes the block's right content as an earlier content plus the bytes written since. This file is pure.
// goes to:    patches.go, which stores it; a repair, once some image supplies the earlier content

// Patch is what is known about the right content of a damaged block.
type Patch struct {
	Block  int64 `json:"block"`
	Before Sum   `json:"before"` // the block's checksum before the writes
	// Written has a bit for each byte that was written since, lowest bit first, and Data has those bytes in their
	// places. Found is the damaged block before the writes. All three are empty, or else have their full lengths.
	Written []byte `json:"written,omitempty"`
	Data    []byte `json:"data,omitempty"`
	Found   []byte `json:"found,omitempty"`
}

const (
	patchMagic  = "BRPATCH1"
	headerBytes = 20 // the magic, the block and the seal
	maskBytes   = BlockBytes / 8
	patchBytes  = headerBytes + 4 + maskBytes + 2*BlockBytes
)

// NewPatch returns a patch without writes for a damaged block that holds found, and should have the checksum before.
// It returns nil if before is None or Bad.
func NewPatch(block int64, before Sum, found []byte) *Patch {
	p := &Patch{block, before, make([]byte, maskBytes), make([]byte, BlockBytes), make([]byte, BlockBytes)}
	if !p.Valid() {
		return nil
	}
	copy(p.Found, found)
	return p
}

// Valid reports whether the fields have possible values. The other methods need a valid Patch.
func (p *Patch) Valid() bool {
	empty := len(p.Written)+len(p.Data)+len(p.Found) == 0
	full := len(p.Written) == maskBytes && len(p.Data) == BlockBytes && len(p.Found) == BlockBytes
	return (empty || full) && 0 <= p.Block && p.Block < blocksMax && (p.Before == Zero || p.Before >= firstOfData)
}

// Write adds a write of data at the offset off within the block.
func (p *Patch) Write(data []byte, off int64) {
	if len(p.Written) == 0 {
		*p = *NewPatch(p.Block, p.Before, nil)
	}
	copy(p.Data[off:], data)
	for i := off; i < off+int64(len(data)); i++ {
		p.Written[i/8] |= 1 << (i % 8)
	}
}

// Complete returns the block's right content, or nil unless old provably has the bytes that were not written. If old
// has received some of the writes too, the proof needs the bytes that they have replaced, so those must have been intact.
func (p *Patch) Complete(old []byte) []byte {
	allWritten := bytes.Count(p.Written, []byte{0xff}) == maskBytes
	if allWritten || Of(p.Block, old) == p.Before || Of(p.Block, p.overlay(old, p.Found)) == p.Before {
		return p.overlay(old, p.Data)
	}
	return nil
}

// overlay returns a copy of base that has the bytes of top in the written places.
func (p *Patch) overlay(base, top []byte) []byte {
	whole := slices.Clone(base)
	for i := range min(len(whole), len(top)) {
		if p.Written[i/8]&(1<<(i%8)) != 0 {
			whole[i] = top[i]
		}
	}
	return whole
}

// slot is the header of a stored patch. The seal is the patch's own checksum, and is Zero if there is no patch.
type slot struct {
	block int64
	seal  Sum
}

func sealOf(block int64, body []byte) Sum {
	return max(firstOfData, Sum(mix(xxh3.Hash(body)+uint64(block))>>32))
}

func (p *Patch) encode() ([]byte, slot) {
	body := slices.Concat(binary.LittleEndian.AppendUint32(nil, uint32(p.Before)), p.Written, p.Data, p.Found)
	s := slot{p.Block, sealOf(p.Block, body)}
	header := binary.LittleEndian.AppendUint64([]byte(patchMagic), uint64(s.block))
	return append(binary.LittleEndian.AppendUint32(header, uint32(s.seal)), body...), s
}

// decodeSlot returns the zero slot unless header is that of a patch.
func decodeSlot(header []byte) slot {
	s := slot{int64(binary.LittleEndian.Uint64(header[8:])), Sum(binary.LittleEndian.Uint32(header[16:]))}
	if string(header[:8]) != patchMagic || s.block < 0 || s.seal < firstOfData {
		return slot{}
	}
	return s
}

// decodePatch returns nil unless stored is the patch that s names.
func decodePatch(stored []byte, s slot) *Patch {
	body := stored[headerBytes:]
	if sealOf(s.block, body) != s.seal {
		return nil
	}
	blocks := body[4+maskBytes:]
	return &Patch{s.block, Sum(binary.LittleEndian.Uint32(body)), body[4:][:maskBytes], blocks[:BlockBytes], blocks[BlockBytes:]}
}
