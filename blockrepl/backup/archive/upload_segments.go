package archive

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/objstore"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: Uploader.Send. Does: uploads several log segments at a time, which appear in the store strictly in order.
// Goes to: the store.
//
// Every reader, of every release, takes a segment without its predecessor for the proof that records were lost. So the
// segments travel side by side, but each upload holds its last bytes back until the store has acknowledged the segment
// before it. No crash and no delay can leave a hole then. The price is one round trip for each segment, so a distant store
// gets larger segments.
//
// Rejected: uploads that end in any order. A server would trim its journal up to the later segment, and a
// restore would refuse the newest state.

const (
	// SegmentsInFlight bounds the concurrent uploads of a volume, and largeSegmentBytes the size of each. All releases
	// read segments of that size, because a single record may have it.
	SegmentsInFlight  = 3
	largeSegmentBytes = record.MaxPayload
	// distantStore is the time for the end of an upload from which larger segments are worthwhile.
	distantStore = 40 * time.Millisecond
	// slowUpload is the duration of an upload beyond which fewer bytes are sent at a time. On a slow link, more bytes in
	// flight would only delay the oldest records.
	slowUpload = 8 * time.Second
)

// stride says how much is uploaded at a time.
type stride struct {
	segments int
	bytes    int64 // of each segment
}

// after returns the stride that follows an upload. ending is the part of its duration that no other upload could overlap.
func (s stride) after(took, ending time.Duration) stride {
	switch {
	case took > slowUpload && s.bytes > SegmentBytes:
		s.bytes /= 2
	case took > slowUpload:
		s.segments = max(1, s.segments-1)
	case took > slowUpload/2:
	case s.segments < SegmentsInFlight:
		s.segments++
	case ending >= distantStore:
		s.bytes = min(2*s.bytes, largeSegmentBytes)
	}
	return s
}

// segmentUpload is a log segment on its way to the store.
type segmentUpload struct {
	LogSegment
	recs  []*record.Record
	bytes int64 // of the object

	hasReceipt chan struct{} // closed once the store has the segment's receipt; only Ceph gets receipts

	done         chan struct{} // closed once the fields below are set
	err          error         // Invariant: nil only if the store has this segment and all earlier ones.
	took, ending time.Duration // see stride.after
}

// wait is the Turn of the next segment.
func (s *segmentUpload) wait(ctx context.Context) error {
	select {
	case <-s.done:
		return s.err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// waitForReceipt is the Turn of the next segment's receipt.
func (s *segmentUpload) waitForReceipt(ctx context.Context) error {
	select {
	case <-s.hasReceipt:
		return nil
	case <-s.done:
		return s.err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// sendSegments uploads the records after the end of h, up to the number to, and advances h.
func (u *Uploader) sendSegments(ctx context.Context, h *Manifest, to record.Seq) error {
	ctx, cancel := context.WithCancel(ctx)
	var uploads sync.WaitGroup
	defer uploads.Wait()
	defer cancel()
	var flying []*segmentUpload
	var unread error // the segments before records that cannot be read are still stored
	from := h.End().Pos
	for pace := (stride{1, SegmentBytes}); ; {
		for len(flying) < pace.segments && from.Seq < to && unread == nil {
			s, object, err := u.nextSegment(ctx, from, to, pace.bytes)
			if err != nil {
				unread = err
				break
			}
			var turn, receiptTurn objstore.Turn
			receiptStored := sync.OnceFunc(func() { close(s.hasReceipt) })
			if len(flying) > 0 {
				before := flying[len(flying)-1]
				turn = before.wait
				receiptTurn = before.waitForReceipt
			}
			uploads.Go(func() { s.run(objstore.WithReceiptOrder(ctx, receiptTurn, receiptStored), u.Archive, object, turn) })
			flying = append(flying, s)
			from = s.To
		}
		if len(flying) == 0 {
			return unread
		}
		if err := u.finishSegment(ctx, h, flying[0]); err != nil {
			return err
		}
		pace = pace.after(flying[0].took, flying[0].ending)
		flying[0] = nil // frees its records
		flying = flying[1:]
	}
}

// nextSegment reads the records that follow from, and encodes them as an object.
func (u *Uploader) nextSegment(ctx context.Context, from record.Pos, to record.Seq, bytesMax int64) (*segmentUpload, []byte, error) {
	if time.Now().Before(u.smallUntil) {
		bytesMax = SegmentBytes
	}
	recs, err := u.Journal.Records(from.Seq+1, to, bytesMax)
	if err != nil {
		recs, err = u.Journal.Borrow(ctx, from.Seq+1, to, SegmentBytes)
	}
	if err != nil {
		return nil, nil, err
	}
	segment, object, err := u.Archive.sealRecords(from, recs)
	return &segmentUpload{LogSegment: segment, recs: recs, bytes: int64(len(object)),
		hasReceipt: make(chan struct{}), done: make(chan struct{})}, object, err
}

// run stores the segment when its turn has come. turn is nil if the store has all earlier segments.
func (s *segmentUpload) run(ctx context.Context, a *Archive, object []byte, turn objstore.Turn) {
	defer close(s.done)
	began := time.Now()
	var waited atomic.Int64 // atomic, because an HTTP transport reads a request's body on a goroutine of its own
	timed := func(ctx context.Context) error {
		defer func() { waited.CompareAndSwap(0, max(1, int64(time.Since(began)))) }()
		return turn(ctx)
	}
	stored := false
	if store, ok := objstore.WithoutRetries(a.Store).(objstore.Pipelined); ok && turn != nil {
		err := store.PutInTurn(ctx, a.SegmentName(s.LogSegment), object, timed)
		stored = err == nil || errors.Is(err, objstore.ErrExists)
	}
	if turn != nil { // also after ErrExists, which a store may answer before the turn
		s.err = cmp.Or(timed(ctx), ctx.Err())
	}
	if s.err == nil && !stored {
		s.err = a.putSegment(ctx, s.LogSegment, object)
	}
	s.took = time.Since(began)
	s.ending = s.took - time.Duration(waited.Load())
}

// finishSegment waits for the oldest upload, and adds its segment to h.
func (u *Uploader) finishSegment(ctx context.Context, h *Manifest, s *segmentUpload) error {
	<-s.done
	if s.err != nil {
		if isLargeSegment(s.bytes) && objstore.IsRefusal(s.err) { // a proxy may limit the size of a request
			u.smallUntil = time.Now().Add(objstore.ConditionRetry)
		}
		return s.err
	}
	u.indexer.add(s.LogSegment, s.recs)
	u.sums.add(ctx, u.Archive, s.LogSegment, s.recs)
	u.noteSent(s.LogSegment)
	if u.OnSegment != nil {
		u.OnSegment(s.LogSegment, s.bytes)
	}
	h.Timelines[len(h.Timelines)-1].To = TimedPos{s.To, s.Time}
	u.take(h.clone())
	if err := u.write(ctx, h); err != nil {
		return err
	}
	u.indexer.storeAfter(ctx, u.Archive, indexWithinBytes)
	return nil
}
