package archive

import (
	"context"
	"encoding/binary"
	"slices"
	"sort"
	"sync"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the uploader, after each log segment. Does: gathers the checksums of the written blocks, stores those of
// many segments in one object, and reads them back. block_sums.go has the format. Goes to: restore/compare.go.

// RecordSumsBytes is the size at which the gathered checksums are stored. It bounds the log segments that comparisons
// must download after a sender's crash, at 128 MiB of data.
const RecordSumsBytes = 128 << 10

// recordSums holds the checksums of the log segments that a sender has stored lately.
type recordSums struct {
	mu      sync.Mutex // guards the fields below; no I/O under it
	content []byte
	name    IndexName
}

func sumsOfRecords(recs []*record.Record) (list sumList, err error) {
	var plain []byte
	for _, r := range recs {
		switch {
		case r.Kind == record.KindWrite && r.Codec == record.CodecNone:
			list = list.with(r.Seq, r.Extent(), r.StoredPayload())
		case r.Kind == record.KindWrite:
			if plain, err = r.AppendPayload(plain[:0]); err != nil {
				return nil, err
			}
			list = list.with(r.Seq, r.Extent(), plain)
		case r.Kind.ChangesImage():
			list = list.with(r.Seq, r.Extent(), nil)
		}
	}
	return list, nil
}

// add gathers the checksums of a stored log segment, and stores all that are gathered if they are many.
func (s *recordSums) add(ctx context.Context, a *Archive, p LogSegment, recs []*record.Record) {
	list, err := sumsOfRecords(recs)
	if err != nil {
		return // a comparison downloads the segment, and reports the error
	}
	s.mu.Lock()
	if len(s.content) == 0 {
		s.name = IndexName{from: p.From.Seq}
	}
	s.name.from = min(s.name.from, p.From.Seq)
	s.name.To = max(s.name.To, p.To.Seq)
	for _, field := range [][]byte{[]byte(p.ObjectName()), list} {
		s.content = append(binary.AppendUvarint(s.content, uint64(len(field))), field...)
	}
	full := len(s.content) >= RecordSumsBytes
	s.mu.Unlock()
	if full {
		s.store(ctx, a, 0)
	}
}

// store stores the gathered checksums, unless all belong to records up to after. It reports no error, because a
// comparison can download the log segments instead.
func (s *recordSums) store(ctx context.Context, a *Archive, after record.Seq) {
	s.mu.Lock()
	content := s.content
	name := s.name
	s.content = nil
	s.mu.Unlock()
	if len(content) > 0 && name.To > after {
		sum := a.Key.Sum(content)
		name.sum = binary.BigEndian.Uint64(sum[:])
		_ = a.PutSums(ctx, name.name(), content)
	}
}

// StoreSums stores in a the checksums of the uploaded records, so that a comparison from base on need not download these
// records. It is safe for concurrent use.
func (u *Uploader) StoreSums(ctx context.Context, a *Archive, base BaseName) {
	u.sums.store(ctx, a, base.From.Seq)
}

// SummedSegments is a run of log segments, newest first, and the object that should hold their checksums.
type SummedSegments struct {
	object   IndexName // zero if there is none
	segments []LogSegment
}

// GroupByObject divides a chain of log segments among ascending objects. The newest segments come first.
func GroupByObject(chain []LogSegment, objects []IndexName) (groups []SummedSegments) {
	for _, p := range slices.Backward(chain) {
		i := sort.Search(len(objects), func(i int) bool { return objects[i].To >= p.To.Seq })
		switch last := len(groups) - 1; {
		case i == len(objects) || objects[i].from > p.From.Seq:
			groups = append(groups, SummedSegments{segments: []LogSegment{p}})
		case last >= 0 && groups[last].object == objects[i]:
			groups[last].segments = append(groups[last].segments, p)
		default:
			groups = append(groups, SummedSegments{objects[i], []LogSegment{p}})
		}
	}
	return groups
}

// SumsOfSegments returns the extents that some log segments change, newest first. It downloads the segments whose
// checksums are not stored.
func (a *Archive) SumsOfSegments(ctx context.Context, g SummedSegments) (all []SummedExtent, err error) {
	var content []byte
	if g.object != (IndexName{}) {
		if content, err = a.ReadSums(ctx, g.object.name()); err != nil {
			return nil, err
		}
	}
	stored := decodeRecordSums(content)
	for _, p := range g.segments {
		extents, ok := stored[p.ObjectName()]
		if !ok {
			if extents, err = a.downloadRecordSums(ctx, p); err != nil {
				return nil, err
			}
		}
		slices.Reverse(extents)
		all = append(all, extents...)
	}
	return all, nil
}

func (a *Archive) downloadRecordSums(ctx context.Context, p LogSegment) ([]SummedExtent, error) {
	recs, err := a.Records(ctx, p)
	if err != nil {
		return nil, err
	}
	list, err := sumsOfRecords(recs)
	if err != nil {
		return nil, err
	}
	return list.decode()
}

// decodeRecordSums returns the extents of each log segment by the segment's name, or nil if b is malformed.
func decodeRecordSums(b []byte) map[string][]SummedExtent {
	d := &summaryDecoder{rest: b}
	field := func() []byte {
		n := d.uvarint()
		if n > uint64(len(d.rest)) {
			d.err = errBadField
			return nil
		}
		return d.take(int(n))
	}
	all := map[string][]SummedExtent{}
	for len(d.rest) > 0 {
		name := string(field())
		extents, err := sumList(field()).decode()
		if err != nil || d.err != nil {
			return nil
		}
		all[name] = extents
	}
	return all
}
