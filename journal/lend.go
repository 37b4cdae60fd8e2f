package journal

import (
	"io"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the applier, with a durable record. Does: finds the record's bare (headerless) payload in a payload file,
// and keeps it from being overwritten. Goes to: the image, which reflinks the blocks, so that they reach the disk only
// once.
//
// To lend a payload is to offer it for such a reflink. A reflink shares the blocks without reading them, so only
// payloads that this process wrote and synced are lent. The payloads of an earlier process may be intact in the page
// cache alone: a failed writeback leaves its pages clean, and the next fsync succeeds.

// Loan is a record's payload in an open payload file. Its bytes stay as they are until Close, even if the
// record is trimmed or cut.
type Loan struct {
	File interface {
		io.ReaderAt
		io.Closer
		Fd() uintptr
	}
	Off int64 // the payload's position in File, in bytes; a multiple of 4 KiB
}

// Close ends the loan.
func (n *Loan) Close() { _ = n.File.Close() } // the file was only read, so an error does not matter

// Lends reports whether an uncompressed write of n bytes at off could be lent (reflinked into the image). It must be
// large enough, and cover whole blocks.
func (j *Journal) Lends(off, n int64) bool { return j.payloads.fits(off, n) }

func (p *payloads) fits(off, n int64) bool {
	return n >= p.lends && n <= p.size && off%payloadBlock == 0 && n%payloadBlock == 0
}

func (p *payloads) lendable(r *record.Record) bool {
	return r.Kind == record.KindWrite && r.Codec == record.CodecNone && p.fits(r.Offset, r.Length)
}

// Lend returns the place of r's payload in a payload file, so that the caller can reflink it. The log must hold exactly
// this record durably, written with Batch.Lend since the journal was opened. Otherwise, and after any error, Lend
// returns nil, and the caller uses the bytes in r.
func (l *Log) Lend(r *record.Record) *Loan {
	p := &l.j.payloads
	if !p.lendable(r) {
		return nil
	}
	segment := l.segmentOf(r.Seq)
	at := l.spot(segment, r.Pos())
	// Check Err last, because a failed sync also advances the file's synced number.
	if !at.bare || !p.share(at.file, l.v, segment, r.Seq) || l.j.Err() != nil {
		return nil
	}
	f, err := l.j.gate.lend(p.path(at.file))
	if err != nil {
		return nil
	}
	return &Loan{File: f, Off: int64(at.block) * payloadBlock}
}

// spot returns where in the payload files the record at pos is stored. It returns the zero spot if the record is small
// or unreadable, or the segment holds another record at that number.
func (l *Log) spot(segment uint32, pos record.Pos) (found spot) {
	_ = l.j.withValue(l.v, segment, pos.Seq, func(value []byte) error { // ignore the error: for an unreadable record, found stays zero
		if at, h, large := spotOf(value); large && h.Pos() == pos {
			found = at
		}
		return nil
	})
	return found
}

// share reports whether the payload file with that number holds record seq durably. If so, it bars the file from reuse,
// because an image is about to share its blocks. The file may have been reused since the caller looked up its number;
// it then belongs to another segment or begins above seq.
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
