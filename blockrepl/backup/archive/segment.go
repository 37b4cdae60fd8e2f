package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the journal's committed records. Does: stores a run of them as one object, a log segment, and finds the
// chain of segments between two positions. Goes to: the restore.

// segmentBytes bounds a segment's content, allowing for one oversized record.
const segmentBytes = record.HeaderSize + record.MaxPayload + SegmentBytes

// SegmentBytes is the target size of a segment. A single record may exceed it, and so may a backlog for a distant store.
const SegmentBytes = 8 << 20

// PutRecords stores one or more consecutive records that follow from.
func (a *Archive) PutRecords(ctx context.Context, from record.Pos, recs []*record.Record) (LogSegment, error) {
	p, object, err := a.sealRecords(from, recs)
	if err != nil {
		return p, err
	}
	return p, a.putSegment(ctx, p, object)
}

// sealRecords encodes one or more consecutive records that follow from as an object.
func (a *Archive) sealRecords(from record.Pos, recs []*record.Record) (LogSegment, []byte, error) {
	last := recs[len(recs)-1]
	p := LogSegment{From: from, To: last.Pos(), Time: last.Time}
	n := 0
	for _, r := range recs {
		n += len(r.Raw)
	}
	if n > segmentBytes {
		return p, nil, fmt.Errorf("archive: bug: a log segment of %d bytes could not be read", n)
	}
	b := newFrame(n)
	for _, r := range recs {
		if r.Prev != from.Sum || r.Seq != from.Seq+1 {
			return p, nil, fmt.Errorf("archive: bug: record %v does not follow %v", r.Pos(), from)
		}
		from = r.Pos()
		b = append(b, r.Raw...)
	}
	return p, a.Key.sealInto(b[:frameHeader], frameVersion, kindRecords, a.SegmentName(p), record.CodecNone, b[frameHeader:], n), nil
}

func (a *Archive) putSegment(ctx context.Context, p LogSegment, object []byte) error {
	err := a.Store.Put(ctx, a.SegmentName(p), object, true)
	if errors.Is(err, objstore.ErrExists) { // another server stored the same segment
		return nil
	}
	return err
}

// SegmentName returns the full name of a log segment.
func (a *Archive) SegmentName(p LogSegment) string {
	return objstore.Join(a.Dir(objstore.SegmentsDir), p.ObjectName())
}

// Records returns the records of a log segment, which the caller must not change.
func (a *Archive) Records(ctx context.Context, p LogSegment) ([]*record.Record, error) {
	if a.near != nil {
		return a.near.records(ctx, p, a.readSegment)
	}
	return a.readSegment(ctx, p)
}

// isLargeSegment reports whether an object of this size holds more than SegmentBytes of records.
func isLargeSegment(bytes int64) bool { return bytes > SegmentBytes+1024 }

// PrefetchSegments is prefetch for ascending log segments. It keeps at most objstore.ChunksInFlight large ones in memory, and takes
// a listing to find them.
func PrefetchSegments[V any](ctx context.Context, a *Archive, list []LogSegment, get func(context.Context, LogSegment) (V, error), take func(LogSegment, V) error) (err error) {
	large := map[LogSegment]bool{}
	if len(list) > objstore.ChunksInFlight {
		_, err = a.visitSegments(ctx, list[0].From.Seq, list[len(list)-1].To.Seq, func(p LogSegment, o objstore.Object) { large[p] = isLargeSegment(o.Bytes) })
	}
	for len(list) > 0 && err == nil {
		n := 0
		for count := 0; n < len(list) && count < objstore.ChunksInFlight; n++ {
			if large[list[n]] {
				count++
			}
		}
		err = objstore.Prefetch(ctx, list[:n], get, take)
		list = list[n:]
	}
	return err
}

// readSegment reads a segment, and verifies each record and its link to the previous one.
func (a *Archive) readSegment(ctx context.Context, p LogSegment) (recs []*record.Record, err error) {
	name := a.SegmentName(p)
	b, err := a.read(ctx, kindRecords, name, segmentBytes)
	if err != nil {
		return nil, err
	}
	at := p.From
	for len(b) > 0 {
		var r *record.Record
		if r, b, err = record.DecodeNext(b); err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		if r.Seq != at.Seq+1 || r.Prev != at.Sum {
			return nil, fmt.Errorf("%s: %w: record %v does not follow %v", name, objstore.ErrCorrupt, r.Pos(), at)
		}
		at = r.Pos()
		recs = append(recs, r)
	}
	if at != p.To {
		return nil, fmt.Errorf("%s: %w: it ends at %v", name, objstore.ErrCorrupt, at)
	}
	return recs, nil
}

// Segments lists the log segments that end above a record number, in ascending order.
func (a *Archive) Segments(ctx context.Context, above record.Seq) ([]LogSegment, error) {
	list, _, err := a.ListSegments(ctx, above)
	return list, err
}

// ListSegments is like segments, and also returns which log segments are in cold storage.
func (a *Archive) ListSegments(ctx context.Context, above record.Seq) (list []LogSegment, cold map[LogSegment]bool, err error) {
	return a.listSegmentsIn(ctx, above, math.MaxUint64)
}

// listSegmentsIn is like ListSegments for the segments that end in (above, upto].
func (a *Archive) listSegmentsIn(ctx context.Context, above, upto record.Seq) (list []LogSegment, cold map[LogSegment]bool, err error) {
	cold = map[LogSegment]bool{}
	list, err = a.visitSegments(ctx, above, upto, func(p LogSegment, o objstore.Object) {
		if o.Cold {
			cold[p] = true
		}
	})
	return list, cold, err
}

// visitSegments lists the log segments that end in (above, upto] in ascending order, and shows visit their objects.
func (a *Archive) visitSegments(ctx context.Context, above, upto record.Seq, visit func(LogSegment, objstore.Object)) (list []LogSegment, err error) {
	after := ""
	if above > 0 {
		after = Hex16(uint64(above)) + "~" // "~" sorts after all names with this prefix
	}
	err = a.Store.List(ctx, a.Dir(objstore.SegmentsDir), after, func(o objstore.Object) error {
		p, ok := ParseSegment(o.Name)
		if ok && p.To.Seq > upto {
			return objstore.ErrEnough
		}
		if ok && p.To.Seq > above { // some stores ignore the start of a listing
			list = append(list, p)
			visit(p, o)
		}
		return nil
	})
	if errors.Is(err, objstore.ErrEnough) {
		err = nil
	}
	slices.SortFunc(list, func(a, b LogSegment) int { return cmp.Compare(a.To.Seq, b.To.Seq) })
	return list, err
}

// Chains maps a position to the log segment that ends there.
type Chains map[record.Pos]chainEnd

type chainEnd struct {
	segment LogSegment
	since   record.Seq // the record number after which the chain that ends with segment starts
}

// NewChains links ascending log segments into chains. If concurrent senders left several chains to a position, the longest
// wins.
func NewChains(segments []LogSegment) Chains {
	w := Chains{}
	for _, p := range segments {
		since := p.From.Seq
		if before, ok := w[p.From]; ok { // before.since is final, because the segments are sorted by their ends
			since = before.since
		}
		if there, ok := w[p.To]; !ok || since < there.since {
			w[p.To] = chainEnd{p, since}
		}
	}
	return w
}

// To returns the ascending chain of log segments that ends at position to. The chain starts at or before record from,
// unless a segment is missing.
func (w Chains) To(to record.Pos, from record.Seq) (chain []LogSegment) {
	for to.Seq > from {
		e, ok := w[to]
		if !ok {
			break
		}
		chain = append(chain, e.segment)
		to = e.segment.From
	}
	slices.Reverse(chain)
	return chain
}

// Passes reports whether a chain of log segments contains a position. It downloads a segment if the position lies
// inside that segment.
func (a *Archive) Passes(ctx context.Context, chain []LogSegment, at record.Pos) (bool, error) {
	i := slices.IndexFunc(chain, func(p LogSegment) bool { return at.Seq <= p.To.Seq })
	if i < 0 || at.Seq < chain[i].From.Seq {
		return false, nil
	}
	p := chain[i]
	if at.Seq == p.To.Seq || at.Seq == p.From.Seq {
		return at == p.To || at == p.From, nil
	}
	recs, err := a.Records(ctx, p)
	if err != nil {
		return false, err
	}
	return recs[at.Seq-p.From.Seq-1].Sum == at.Sum, nil
}

// OpensSegment reports whether stored is the intact object of the log segment with this name.
func (k Key) OpensSegment(name string, stored []byte) bool {
	_, err := k.open(kindRecords, name, slices.Clone(stored), segmentBytes)
	return err == nil
}

// LoadedSegment is a segment that a plan has read.
type LoadedSegment struct {
	LogSegment
	Records []*record.Record // ascending
}
