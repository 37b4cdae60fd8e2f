package journal

import (
	"io"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the applier, with a durable record. Does: finds its bare payload and keeps that from being
// overwritten. Goes to: the image, which reflinks the blocks, so that they reach the disk only once.
//
// A reflink shares the blocks without reading them, so only payloads that this process wrote and synced are
// lent. Those of an earlier process may be intact in the page cache alone: a failed writeback leaves its pages
// clean, and the next fsync succeeds.

// Loan is a record's payload in an open payload file. Its bytes stay as they are until Close, even if the
// record is trimmed or cut.
type Loan struct {
	File interface {
		io.ReaderAt
		io.Closer
		Fd() uintptr
	}
	Off int64 // of the payload, in bytes; a multiple of 4 KiB
}

// Close ends the loan.
func (n *Loan) Close() { _ = n.File.Close() } // it was only read

// Lends reports whether an uncompressed write of n bytes at off is large enough to be lent, and covers whole
// blocks.
func (j *Journal) Lends(off, n int64) bool { return j.payloads.fits(off, n) }

func (p *payloads) fits(off, n int64) bool {
	return n >= p.lends && n <= p.size && off%payloadBlock == 0 && n%payloadBlock == 0
}

func (p *payloads) lendable(r *record.Record) bool {
	return r.Kind == record.KindWrite && r.Codec == record.CodecNone && p.fits(r.Offset, r.Length)
}

// Lend returns the payload of r, if the log holds exactly this record durably and it was written with
// Batch.Lend since the journal was opened. Otherwise, and after any error, it returns nil: the caller has
// the bytes in r.
func (l *Log) Lend(r *record.Record) *Loan {
	p := &l.j.payloads
	if !p.lendable(r) {
		return nil
	}
	segment := l.segmentOf(r.Seq)
	at := l.spot(segment, r.Pos())
	if !at.bare || !p.share(at.file, l.v, segment, r.Seq) || l.j.Err() != nil { // a failed sync also advances synced
		return nil
	}
	f, err := p.fs.Open(p.path(at.file))
	if err != nil {
		return nil
	}
	return &Loan{File: f, Off: int64(at.block) * payloadBlock}
}

// spot returns the location of the large record at pos, or the zero spot.
func (l *Log) spot(segment uint32, pos record.Pos) (found spot) {
	_ = l.j.withValue(l.v, segment, pos.Seq, func(value []byte) error { // an unreadable record has no spot
		if at, h, large := spotOf(value); large && h.Pos() == pos {
			found = at
		}
		return nil
	})
	return found
}

// share bars a file from reuse, and reports whether it holds record seq durably. The file may have been
// reused since its number was read; it then belongs to another segment or begins above seq.
func (p *payloads) share(number uint32, v record.VolumeID, segment uint32, seq record.Seq) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	f := p.files[number]
	if f == nil || !f.own || f.volume != v || f.segment != segment || f.first > seq || f.synced.Load() < uint64(seq) {
		return false
	}
	f.shared = true
	return true
}
