package archive

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the uploader, after each log segment. Does: gathers the summaries of many segments into one object, an
// index; and reads, verifies and prunes indexes. Goes to: restore/view_open.go.
//
// Nothing depends on an index, because a summary can be computed from its segment again. A sender that crashes loses the
// summaries that it had gathered, and an archive of 0.4.0 has none. A reader then downloads those segments.
//
// The content of an index, little-endian:
//
//	u8       version, 1
//	for each segment:
//	  5 u64    the numbers in the segment's name, in that order
//	  uvarint  length of the summary
//	  …        the summary (summary.go)

const (
	indexVersion = 1
	// indexAfterBytes and IndexAfterSegments bound the log segments that a sender leaves without an index at the end of
	// an upload round, and so what a reader of the newest state must download.
	indexAfterBytes    = 16 << 20
	IndexAfterSegments = 128
	// indexWithinBytes replaces indexAfterBytes in the middle of a round, to save requests while a backlog is sent.
	indexWithinBytes = 128 << 20
	// indexBytes bounds the content of an index. A sender whose store refuses indexes drops the summaries at that size.
	indexBytes = 16 << 20
)

// IndexName identifies an index of log segments that hold records in (from, to].
type IndexName struct {
	To, from record.Seq
	sum      uint64 // a checksum of the content, because two senders may divide the same records into different segments
}

func (n IndexName) name() string {
	return Hex16(uint64(n.To)) + "-" + Hex16(uint64(n.from)) + "-" + Hex16(n.sum)
}

// ParseIndex parses the name of an index within its directory.
func ParseIndex(name string) (IndexName, bool) {
	n, ok := ParseHex(name, 3)
	if !ok {
		return IndexName{}, false
	}
	return IndexName{record.Seq(n[0]), record.Seq(n[1]), n[2]}, true
}

// indexer gathers the summaries of the log segments that a sender has stored since its last index.
type indexer struct {
	content  []byte
	from, to record.Seq
	segments int
	bytes    int64 // the total size of the summarized segments
}

func (x *indexer) add(p LogSegment, recs []*record.Record) {
	bytes := int64(0)
	for _, r := range recs {
		bytes += int64(len(r.Raw))
	}
	x.addSummary(p, Summarize(recs), bytes)
}

func (x *indexer) addSummary(p LogSegment, s Summary, segmentBytes int64) {
	if x.segments == 0 || len(x.content)+len(s)+64 > indexBytes {
		*x = indexer{content: []byte{indexVersion}, from: p.From.Seq}
	}
	for _, n := range []uint64{uint64(p.To.Seq), p.To.Sum, uint64(p.From.Seq), p.From.Sum, uint64(p.Time)} {
		x.content = binary.LittleEndian.AppendUint64(x.content, n)
	}
	x.content = binary.AppendUvarint(x.content, uint64(len(s)))
	x.content = append(x.content, s...)
	x.from = min(x.from, p.From.Seq) // record numbers go back if the volume has abandoned records
	x.to = max(x.to, p.To.Seq)
	x.segments++
	x.bytes += segmentBytes
}

// storeAfter stores an index once IndexAfterSegments log segments are gathered, or their size has reached bytes. It
// reports no error, because the backup is complete without the index. After an error the next call tries again.
func (x *indexer) storeAfter(ctx context.Context, a *Archive, bytes int64) {
	if x.segments == 0 || x.bytes < bytes && x.segments < IndexAfterSegments {
		return
	}
	sum := a.Key.Sum(x.content)
	name := objstore.Join(a.Dir(objstore.IndexDir), IndexName{x.to, x.from, binary.BigEndian.Uint64(sum[:])}.name())
	err := a.Store.Put(ctx, name, a.Key.seal(kindIndex, name, record.CodecNone, x.content, len(x.content)), true)
	if err == nil || errors.Is(err, objstore.ErrExists) {
		*x = indexer{}
	}
}

// Indexes lists the indexes that may describe records in (from, to], in ascending order. It stops at the first index
// that begins after these records. That may hide the index of a sender that was interrupted for long, which only costs
// time.
func (a *Archive) Indexes(ctx context.Context, from, to record.Seq) (list []IndexName, err error) {
	err = a.Store.List(ctx, a.Dir(objstore.IndexDir), Hex16(uint64(from))+"~", func(o objstore.Object) error {
		n, ok := ParseIndex(o.Name)
		if ok && n.from >= to {
			return objstore.ErrEnough
		}
		if ok && n.To > from {
			list = append(list, n)
		}
		return nil
	})
	if errors.Is(err, objstore.ErrEnough) {
		err = nil
	}
	return list, err
}

// readIndex returns the checked summaries in an index.
func (a *Archive) readIndex(ctx context.Context, n IndexName) (map[LogSegment]Summary, error) {
	name := objstore.Join(a.Dir(objstore.IndexDir), n.name())
	b, err := a.read(ctx, kindIndex, name, indexBytes)
	if err != nil {
		return nil, err
	}
	if len(b) > 0 && b[0] > indexVersion {
		return nil, fmt.Errorf("%s has version %d, this program knows %d: %w", name, b[0], indexVersion, ErrVersion)
	}
	summaries, err := decodeIndex(b)
	if err != nil {
		return nil, fmt.Errorf("%s: %w: %w", name, objstore.ErrCorrupt, err)
	}
	return summaries, nil
}

func decodeIndex(b []byte) (map[LogSegment]Summary, error) {
	d := &summaryDecoder{rest: b}
	if version := d.take(1)[0]; version != indexVersion {
		return nil, fmt.Errorf("version %d", version)
	}
	u64 := func() uint64 { return binary.LittleEndian.Uint64(d.take(8)) }
	summaries := map[LogSegment]Summary{}
	for len(d.rest) > 0 {
		p := LogSegment{To: record.Pos{Seq: record.Seq(u64()), Sum: u64()}, From: record.Pos{Seq: record.Seq(u64()), Sum: u64()}, Time: int64(u64())}
		length := d.uvarint()
		if length > uint64(len(d.rest)) {
			return nil, errBadField
		}
		s := Summary(d.take(int(length)))
		if err := s.Walk(p, func(Update) {}, func(SegmentPage) {}); err != nil {
			return nil, fmt.Errorf("summary of the records up to %d: %w", p.To.Seq, err)
		}
		summaries[p] = s
	}
	return summaries, d.err
}

// verifyIndexes reads the indexes of ascending log segments, and adds the damaged ones to c.
func (a *Archive) verifyIndexes(ctx context.Context, c *Checked, segments []LogSegment) error {
	if len(segments) == 0 {
		return nil
	}
	list, err := a.Indexes(ctx, segments[0].From.Seq, segments[len(segments)-1].To.Seq)
	if err != nil {
		return err
	}
	return objstore.Prefetch(ctx, list, func(ctx context.Context, n IndexName) (unread, _ error) {
		_, unread = a.readIndex(ctx, n)
		return unread, nil
	}, func(_ IndexName, unread error) error {
		switch {
		case unread == nil, errors.Is(unread, objstore.ErrMissing), IsWithheld(unread): // an index need not exist
		case IsDamage(unread):
			c.Damaged(fmt.Errorf("%w; no restore needs this index, so delete it: without it a backup only takes longer to open", unread))
		default:
			return unread
		}
		return nil
	})
}

// ReadIndexIfIntact is like readIndex, but returns no summaries and no error for an index that cannot be read.
func (a *Archive) ReadIndexIfIntact(ctx context.Context, n IndexName) (map[LogSegment]Summary, error) {
	found, err := a.readIndex(ctx, n)
	if IsUnreadable(err) {
		return nil, nil
	}
	return found, err
}
