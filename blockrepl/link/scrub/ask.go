package scrub

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/repair"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: mend.go and pass.go. Does: sends a request to one copy, which may be this one, and checks the shape
// of the reply. Goes to: answer.go on that copy.

// route is one kind of scrub or repair request from one copy of a volume to another.
type route[Request request, Answer answer] struct {
	name string
	wait time.Duration // bounds a call
}

// The routes. serveRoutes names the function behind each, and Serve offers them to the peers.
var (
	fetchRoute   = route[fetch, fetched]{"fetch", fetchWait}
	readRoute    = route[reading, readout]{"read", stepWait}
	ballotRoute  = route[query, ballot]{"ballot", stepWait}
	settleRoute  = route[settlement, outcome]{"settle", stepWait}
	rottingRoute = route[query, stamp]{"rotting", fetchWait} // tells the master that the sender's disk keeps damaging blocks
)

// relayed returns the relay route that carries this request between servers. It works on every link, even without TLS,
// because a client's read may wait for a repair.
func (rt route[Request, Answer]) relayed() relay.Route[Request, Answer] {
	return relay.Route[Request, Answer]{Path: "/peer/scrub/{name}/" + rt.name, Plain: true, SkipsAdmit: true}
}

type request interface {
	extent() record.Extent
	// valid is false for a request that would cost unbounded memory, or reach outside its range.
	valid() bool
}

type answer interface {
	// fits reports whether the lengths in the answer are those of the request's range.
	fits(record.Extent) bool
}

// query is the common part of all requests.
type query struct {
	Range record.Extent `json:"range"`
	// Number is the last record applied to the sender's image. In a scrub, the receiver waits briefly to reach it
	// before reading.
	Number record.Seq `json:"number,omitempty"`
}

func (q query) extent() record.Extent { return q.Range }

func (q query) valid() bool {
	x := q.Range
	return 0 <= x.Lo && x.Lo <= x.Hi && x.Len() <= windowBytes && (x.Len() == 0 || x.Lo%repair.Block == 0)
}

// stamp is the common part of all answers. It says which state of the volume the answering copy has read.
type stamp struct {
	// The bytes that were read include all records through Low, and none above High. Epoch is zero unless the image was
	// consistent and followed that epoch throughout.
	Epoch record.Epoch `json:"epoch,omitzero"`
	Low   record.Seq   `json:"low,omitempty"`
	High  record.Seq   `json:"high,omitempty"`
}

func (a stamp) fits(record.Extent) bool { return a.Low <= a.High }

// fetch asks another copy for the bytes of a range, and whether each block is intact, in order to repair them.
type fetch struct {
	query
	// Snapshot, if not 0, also asks for the range's content at that snapshot, in case the receiver has applied records
	// beyond Number.
	Snapshot record.Seq `json:"bookmark,omitempty"`
}

func (q fetch) valid() bool { return q.query.valid() && q.Range.Len() <= pieceBytes }

type fetched struct {
	stamp
	Data       []byte             `json:"data,omitempty"`
	OldContent []byte             `json:"past,omitempty"`
	Conditions []repair.Condition `json:"conditions,omitempty"`
}

func (a fetched) fits(x record.Extent) bool {
	return a.stamp.fits(x) && len(a.Conditions) == blocksIn(x) && int64(len(a.Data)) == x.Len() && (a.OldContent == nil || len(a.OldContent) == len(a.Data))
}

// reading asks a copy to read and repair one window of a scrub. An empty range at the image's end completes the scrub.
type reading struct {
	query
	// From the offset Skipped to the start of Range, every copy in the scrub has a hole. Agreed is set if no copy has
	// dropped out of the scrub.
	Skipped int64 `json:"skipped,omitempty"`
	Agreed  bool  `json:"agreed,omitempty"`
	Partial bool  `json:"partial,omitempty"` // only some extents are examined, so the scrub position must not advance
	Hurry   bool  `json:"hurry,omitempty"`
}

func (q reading) valid() bool { return q.query.valid() && 0 <= q.Skipped && q.Skipped <= q.Range.Lo }

type readout struct {
	outcome
	Digest   uint64        `json:"digest,omitempty"`   // a hash over the hashes of the window's blocks
	Doubtful bool          `json:"doubtful,omitempty"` // some block lacks a checksum, is damaged, or is disputed
	Next     record.Extent `json:"next,omitzero"`      // this copy's next run of data after the window
}

// ballot is one copy's vote on a range: the hash and the condition of each block.
type ballot struct {
	stamp
	Conditions []repair.Condition `json:"conditions,omitempty"`
	Hashes     []byte             `json:"hashes,omitempty"` // XXH3-64 of each block, little-endian
	Origin     record.ServerID    `json:"origin,omitzero"`
}

func (a ballot) fits(x record.Extent) bool {
	return a.stamp.fits(x) && len(a.Conditions) == blocksIn(x) && len(a.Hashes) == blocksIn(x)*hashBytes
}

// settlement tells one copy what to do after the vote on a range.
type settlement struct {
	query
	Adopt   repair.Set `json:"adopt,omitempty"`  // blocks that get checksums, unless they have changed since the vote
	Hashes  []byte     `json:"hashes,omitempty"` // the hashes that the receiver voted with, to detect such a change
	Take    []take     `json:"take,omitempty"`
	Decided repair.Set `json:"decided,omitempty"` // blocks that are no longer in dispute
	Dispute Dispute    `json:"dispute,omitzero"`
	// Altered lists the blocks that any of the copies must overwrite with the winner's.
	Altered repair.Set `json:"altered,omitempty"`
}

func (q settlement) valid() bool {
	outside := func(b record.Extent) bool {
		return b.Lo < q.Range.Lo || b.Lo%repair.Block != 0 || b.Hi <= b.Lo || b.Hi > q.Range.Hi
	}
	return q.query.valid() && (len(q.Adopt) == 0 || len(q.Hashes) == blocksIn(q.Range)*hashBytes) && !slices.ContainsFunc(q.Adopt, outside) &&
		!slices.ContainsFunc(q.Altered, outside) && !slices.ContainsFunc(q.Take, func(t take) bool { return slices.ContainsFunc(t.Blocks, outside) })
}

// take tells an outvoted copy to fetch blocks from a copy that has won the vote.
type take struct {
	From   record.ServerID `json:"from"`
	Blocks repair.Set      `json:"blocks"`
}

type outcome struct {
	stamp
	Repaired repair.Set `json:"repaired,omitempty"`
	Damaged  repair.Set `json:"damaged,omitempty"` // the blocks that could not be repaired
}

// hashBytes is the size of one entry of Hashes.
const hashBytes = 8

func blocksIn(x record.Extent) int { return int((x.Len() + repair.Block - 1) / repair.Block) }

// blockOf returns block i of x.
func blockOf(x record.Extent, i int) record.Extent {
	lo := x.Lo + int64(i)*repair.Block
	return record.Extent{Lo: lo, Hi: min(lo+repair.Block, x.Hi)}
}

// part returns the bytes of the extent b, given a buffer p that holds the enclosing extent x.
func part(p []byte, x, b record.Extent) []byte { return p[b.Lo-x.Lo : b.Hi-x.Lo] }

// pieces cuts x into extents of at most pieceBytes.
func pieces(x record.Extent) (list []record.Extent) {
	for lo := x.Lo; lo < x.Hi; lo += pieceBytes {
		list = append(list, record.Extent{Lo: lo, Hi: min(lo+pieceBytes, x.Hi)})
	}
	return list
}

var errNoLink = errors.New("there is no link to that server")

// call sends q to a copy, which may be this one.
func (rt route[Request, Answer]) call(ctx context.Context, s *Scrubber, to record.ServerID, q Request) (*Answer, error) {
	ctx, cancel := context.WithTimeout(ctx, rt.wait)
	defer cancel()
	a, err := rt.send(ctx, s, to, q)
	if err != nil {
		return nil, err
	}
	if !a.fits(q.extent()) {
		return nil, fmt.Errorf("that server's answer to the %s of %s is malformed", rt.name, q.extent())
	}
	return &a, nil
}

func (rt route[Request, Answer]) send(ctx context.Context, s *Scrubber, to record.ServerID, q Request) (a Answer, err error) {
	if to == s.self {
		return rt.run(ctx, s, to, q)
	}
	if !s.v.Linked(to) {
		return a, errNoLink
	}
	return rt.relayed().On(s.v.Identity()).Call(ctx, s.relay, to, q)
}
