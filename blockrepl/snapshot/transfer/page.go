package transfer

import (
	"encoding/binary"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/zeebo/xxh3"
)

// PageRoute fetches a page of a snapshot's blocks from a peer. Manager.ServePage serves it. Like a
// resync, it works over every link.
var PageRoute = relay.Route[Query, relay.Bytes]{Path: "/v1/volumes/{name}/bookmark-page", Plain: true, Bulk: true}

// Query asks for the next blocks of a snapshot.
type Query struct {
	Name string     `json:"name"`
	Seq  record.Seq `json:"seq"`
	Time int64      `json:"time"`
	Off  int64      `json:"off"`

	// The asker has the state after record Through of Epoch's history, and wants the snapshot's blocks that were
	// overwritten up to that record. BaseTime is the time of the asker's snapshot at Through, or 0.
	Epoch    record.Epoch `json:"epoch"`
	Through  record.Seq   `json:"through"`
	BaseTime int64        `json:"base_time,omitempty"`

	// If End is set, the asker instead wants the blocks of [Off, End) that differ from its own. Hashes has a
	// little-endian u64 for each of its blocks. Empty Hashes mean that the asker has only zeroes in the range.
	End    int64  `json:"end,omitempty"`
	Hashes []byte `json:"hashes,omitempty"`
}

func (q *Query) snapshot() snapshot.Snapshot {
	return snapshot.Snapshot{Name: q.Name, Seq: q.Seq, Time: q.Time}
}

// blockBytes is the size of the blocks that are compared by hash.
const blockBytes = 4 << 10

func appendHash(hashes, block []byte) []byte {
	return binary.LittleEndian.AppendUint64(hashes, xxh3.Hash(block))
}

// page answers a Query. Its encoding is little-endian:
//
//	 0  u8   version, 1
//	 1  u8   1 if unlisted
//	 2  u64  next
//	10  u64  bytes
//	18  u64  XXH3-64 of all before
//	26  …    unnumbered records, each with its own checksums
type page struct {
	unlisted bool  // the server does not know which blocks were written; the rest is empty
	next     int64 // the offset for the next query
	bytes    int64 // the estimated size of all pages of the snapshot; 0 for a comparison
	recs     []*record.Record
}

const (
	pageVersion = 1
	pageHeader  = 26
)

func (p *page) encode(volume record.VolumeID) []byte {
	le := binary.LittleEndian
	b := []byte{pageVersion, 0}
	if p.unlisted {
		b[1] = 1
	}
	b = le.AppendUint64(le.AppendUint64(b, uint64(p.next)), uint64(p.bytes))
	b = le.AppendUint64(b, xxh3.Hash(b))
	for _, rec := range p.recs {
		rec.Volume = volume
		rec.SealDraft()
		b = append(b, rec.Raw...)
	}
	return b
}

func decodePage(b []byte) (p page, err error) {
	le := binary.LittleEndian
	if len(b) < pageHeader || b[0] != pageVersion || le.Uint64(b[18:]) != xxh3.Hash(b[:18]) {
		return p, fmt.Errorf("%w: header of a page of %d bytes", record.ErrCorrupt, len(b))
	}
	p = page{unlisted: b[1] == 1, next: int64(le.Uint64(b[2:])), bytes: int64(le.Uint64(b[10:]))}
	for b = b[pageHeader:]; len(b) > 0; {
		var rec *record.Record
		if rec, b, err = record.DecodeDraft(b); err != nil {
			return page{}, err
		}
		p.recs = append(p.recs, rec)
	}
	return p, nil
}
