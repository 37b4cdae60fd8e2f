package pointintime

import (
	"context"
	"fmt"
	"math"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the Service of the same volume on another server. Does: checks the request. Goes to: this server's
// snapshots and old contents.

// The routes on which a volume's servers call each other. ServeList serves ListRoute, and so on.
var (
	ListRoute    = relay.Route[ListQuery, client.VolumeSnapshots]{Path: "GET /v1/volumes/{name}/bookmarks?own"}
	ReadRoute    = relay.Route[Range, relay.Bytes]{Path: "GET /v1/volumes/{name}/past", Bulk: true}
	ZeroesRoute  = relay.Route[Range, int64]{Path: "GET /v1/volumes/{name}/zeroes"}
	ChangesRoute = relay.Route[ChangesQuery, ChangesAnswer]{Path: "GET /v1/volumes/{name}/changes", Parameter: "q"}
	RemovedRoute = relay.Route[RemovedQuery, RemovedAnswer]{Path: "GET /v1/volumes/{name}/changes-since-removed", Parameter: "q"}
)

// ListQuery asks for one server's snapshots.
type ListQuery struct {
	// After delays the answer until the peer has applied that record number, by at most half of snapshotsWait.
	// Otherwise a lagging peer could list a removed snapshot and block the reuse of its name.
	After uint64 `json:"behind,string"`
	At    string `json:"at,omitempty"` // a moment (time or record number) whose state the peer should find
}

// Range is a byte range of the volume as it was after record Seq.
type Range struct {
	Seq uint64 `json:"seq,string"`
	Off int64  `json:"off,string"`
	Len int64  `json:"len,string"`
	// Packed allows ServeRead to compress its answer.
	Packed relay.Flag `json:"packed,omitzero"`
}

// check returns an error if r is malformed, or longer than limit.
func (r Range) check(limit int64) error {
	if r.Off < 0 || r.Len < 0 || r.Len > limit || r.Off > math.MaxInt64-r.Len {
		return fmt.Errorf("%w: cannot read %d bytes at %d", relay.ErrBadRequest, r.Len, r.Off)
	}
	return nil
}

// ServeList returns this server's snapshots.
func (t *Service) ServeList(ctx context.Context, q ListQuery) (list client.VolumeSnapshots, err error) {
	at, err := t.ParseMoment(q.At)
	if err != nil {
		return list, err
	}
	ctx, cancel := context.WithTimeout(ctx, snapshotsWait/2)
	defer cancel()
	return t.ownSnapshotsAfter(ctx, record.Seq(q.After), at), nil
}

// ParseMoment parses the moment of a request for the list. "" is the zero Moment.
func (t *Service) ParseMoment(text string) (at client.Moment, err error) {
	if text == "" {
		return at, nil
	}
	at, err = client.ParseMoment(text, t.Now())
	if err != nil {
		return at, fmt.Errorf("%w: %w", relay.ErrBadRequest, err)
	}
	return at, nil
}

// ServeRead returns to a peer the bytes that a range held after record r.Seq. An answer that is shorter than the range
// is compressed, and its first byte is the record.Codec.
func (t *Service) ServeRead(ctx context.Context, r Range) (relay.Bytes, error) {
	p, err := t.readRange(ctx, r)
	if err != nil || !r.Packed {
		return p, err
	}
	wait := t.o.Relay.Wait(relay.CallOf(ctx).From)
	codec, stored := record.PackUpTo(p, max(record.CodecS2, record.CodecFor(wait, len(p))))
	if codec == record.CodecNone {
		return p, nil
	}
	defer record.Free(stored)
	return append([]byte{byte(codec)}, stored...), nil
}

func (t *Service) readRange(ctx context.Context, r Range) ([]byte, error) {
	if err := r.check(remoteReadMax); err != nil {
		return nil, err
	}
	p := make([]byte, r.Len)
	return p, t.OldContentAt(ctx, record.Seq(r.Seq), p, r.Off)
}

// ServeZeroes tells a peer how many bytes at the start of a range are known to have been zero after record r.Seq.
func (t *Service) ServeZeroes(ctx context.Context, r Range) (int64, error) {
	if err := r.check(math.MaxInt64); err != nil {
		return 0, err
	}
	view, err := t.cachedView(ctx, record.Seq(r.Seq))
	if err != nil {
		return 0, err
	}
	return zeroesIn(view, r.Off, r.Off+r.Len)
}
