package snapshot

import (
	"io"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: Keep. Does: chooses the old contents that the journal reflinks from the image, in place of writing them.
// Goes to: journal.Batch.ReflinkFrom.
//
// Those are the blocks that a reflinked write replaces. The image gives them up anyway, so it gets no further extents.
// They are still read, so that damage is repaired in time, and each record has a checksum.
//
// Rejected: deriving that checksum from those of the blocks. The record's is a CRC-32C, and theirs are xxh3 hashes.

// loan is the part of the image that the journal may reflink during one call of Keep.
type loan struct {
	file    io.ReaderAt // nil: all old contents are copied
	extents []record.Extent
}

// borrow sets p.loan for the old contents of changes, until endLoan.
func (p *Store) borrow(changes []image.Change) {
	for _, c := range changes {
		if c.From != nil {
			p.loan.extents = append(p.loan.extents, record.Extent{Lo: c.Off, Hi: c.Off + c.Len})
		}
	}
	if len(p.loan.extents) > 0 {
		p.loan.file = p.o.Image.Lend(p.loan.extents, p.o.FileSystem)
	}
}

func (p *Store) endLoan() {
	p.o.Image.EndLoan(p.loan.file)
	p.loan = loan{}
}

// pad adds a padding record to the batch if rec can be reflinked after it, and reports whether it did.
func (p *Store) pad(rec *record.Record) bool {
	if p.loan.file == nil || !slices.ContainsFunc(p.loan.extents, rec.Extent().Overlaps) {
		return false
	}
	padding := p.log.Load().Padding(p.batch, rec)
	if padding != nil {
		p.batch = append(p.batch, padding)
	}
	return padding != nil
}
