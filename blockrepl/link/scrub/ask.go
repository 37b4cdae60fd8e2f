package scrub

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/repair"
	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: mend.go and pass.go. Does: sends a request to one copy, which may be this one, and checks the shape
// of the reply. Goes to: answer.go on that copy.

// action is the kind of a request. Servers exchange the values.
type action string

const (
	doFetch   action = "fetch"   // the bytes of Range, and their conditions
	doRead    action = "read"    // read and repair Range; its digest, and the next data
	doBallot  action = "ballot"  // the hash and the condition of each block of Range
	doSettle  action = "settle"  // carry out the vote on Range
	doRotting action = "rotting" // the sender's disk rots
)

// request is the body of a wire.Scrub.
type request struct {
	Do    action        `json:"do"`
	Range record.Extent `json:"range"`
	// Number is the last in the sender's image. A read waits briefly for it.
	Number record.Seq `json:"number,omitempty"`
	// Snapshot asks a fetch for the content at that snapshot too, if the receiver is past Number.
	Snapshot record.Seq `json:"bookmark,omitempty"`

	// The fields of a read. From Skipped to the start of Range, every copy in the scrub has a hole. Agreed is set if no
	// copy has dropped out. A read of an empty Range at the image's end completes the scrub.
	Skipped int64 `json:"skipped,omitempty"`
	Agreed  bool  `json:"agreed,omitempty"`
	Partial bool  `json:"partial,omitempty"` // only some extents are examined, so this is no progress
	Hurry   bool  `json:"hurry,omitempty"`

	// The fields of a settle.
	Adopt   repair.Set `json:"adopt,omitempty"`  // blocks that get sums, unless they have changed since the ballot
	Hashes  []byte     `json:"hashes,omitempty"` // the receiver's ballot, which shows whether they have
	Take    []take     `json:"take,omitempty"`
	Decided repair.Set `json:"decided,omitempty"` // earlier disputes end here
	Dispute Dispute    `json:"dispute,omitzero"`
}

// take orders an outvoted copy to fetch blocks from a winner.
type take struct {
	From   record.ServerID `json:"from"`
	Blocks repair.Set      `json:"blocks"`
}

// reply is the body of the answering wire.Scrub.
type reply struct {
	Err string `json:"err,omitempty"`
	// The bytes that were read include all records through Low, and none above High. Epoch is zero unless the image
	// was whole and followed that epoch throughout.
	Epoch record.Epoch `json:"epoch,omitzero"`
	Low   record.Seq   `json:"low,omitempty"`
	High  record.Seq   `json:"high,omitempty"`

	Data       []byte             `json:"data,omitempty"`
	Past       []byte             `json:"past,omitempty"`
	Conditions []repair.Condition `json:"conditions,omitempty"`
	Hashes     []byte             `json:"hashes,omitempty"` // XXH3-64 of each block, little-endian
	Origin     record.ServerID    `json:"origin,omitzero"`

	Digest   uint64        `json:"digest,omitempty"`   // of the hashes
	Doubtful bool          `json:"doubtful,omitempty"` // a block is unchecked, damaged or disputed
	Next     record.Extent `json:"next,omitzero"`
	Repaired repair.Set    `json:"repaired,omitempty"`
	Damaged  repair.Set    `json:"damaged,omitempty"` // the blocks that could not be repaired
}

// hashBytes is the size of one entry of Hashes.
const hashBytes = 8

func blocksIn(x record.Extent) int { return int((x.Len() + repair.Block - 1) / repair.Block) }

// blockOf returns block i of x.
func blockOf(x record.Extent, i int) record.Extent {
	lo := x.Lo + int64(i)*repair.Block
	return record.Extent{Lo: lo, Hi: min(lo+repair.Block, x.Hi)}
}

// part returns the bytes of b in p, which holds x.
func part(p []byte, x, b record.Extent) []byte { return p[b.Lo-x.Lo : b.Hi-x.Lo] }

// pieces cuts x into extents of at most pieceBytes.
func pieces(x record.Extent) (list []record.Extent) {
	for lo := x.Lo; lo < x.Hi; lo += pieceBytes {
		list = append(list, record.Extent{Lo: lo, Hi: min(lo+pieceBytes, x.Hi)})
	}
	return list
}

var errNoLink = errors.New("there is no link to it")

// ask sends q to a copy and waits for at most limit.
func (s *Scrubber) ask(ctx context.Context, to record.ServerID, q *request, limit time.Duration) (r *reply, err error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	switch l := s.v.Link(to); {
	case to == s.self:
		r, err = s.answer(ctx, to, q)
	case l == nil:
		err = errNoLink
	default:
		r, err = s.exchange(ctx, l, q)
	}
	if err == nil {
		err = r.check(q)
	}
	if err != nil {
		return nil, err
	}
	return r, nil
}

func (s *Scrubber) exchange(ctx context.Context, l Transport, q *request) (*reply, error) {
	body, err := json.Marshal(q)
	if err != nil {
		return nil, fmt.Errorf("encode request: %w", err)
	}
	id, answer := s.replies.Ask()
	defer s.replies.Drop(id)
	l.Send(s.tag, &wire.Scrub{ID: id, Body: body})
	select {
	case body = <-answer:
	case <-l.Done():
		return nil, errNoLink
	case <-ctx.Done():
		return nil, fmt.Errorf("it did not answer: %w", ctx.Err())
	}
	r := new(reply)
	if err := json.Unmarshal(body, r); err != nil {
		return nil, fmt.Errorf("decode its answer: %w", err)
	}
	if r.Err != "" {
		return nil, errors.New(r.Err)
	}
	return r, nil
}

// check rejects a reply whose lengths do not fit the request.
func (r *reply) check(q *request) error {
	n, size := blocksIn(q.Range), int(q.Range.Len())
	ok := r.Low <= r.High
	switch q.Do {
	case doFetch:
		ok = ok && len(r.Conditions) == n && len(r.Data) == size && (r.Past == nil || len(r.Past) == size)
	case doBallot:
		ok = ok && len(r.Conditions) == n && len(r.Hashes) == n*hashBytes
	}
	if !ok {
		return fmt.Errorf("its answer to the %s of %s has a wrong shape", q.Do, q.Range)
	}
	return nil
}
