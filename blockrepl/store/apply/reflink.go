package apply

import (
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the applier, for each write. Does: borrows its payload from the journal for the length of one
// batch. Goes to: the image, which reflinks it instead of writing it a second time.

// borrow returns the journal file and offset from which the image can reflink the payload of rec, or nil if the image
// must copy the payload.
func (a *Applier) borrow(rec *record.Record) *image.Origin {
	if !a.img.Reflinks() {
		return nil
	}
	loan := a.log().Lend(rec)
	if loan == nil {
		return nil
	}
	a.loans = append(a.loans, loan)
	return &image.Origin{File: loan.File, Off: loan.Off}
}

// releaseLoans releases the journal payloads that borrow has taken for the current batch.
func (a *Applier) releaseLoans() {
	for _, loan := range a.loans {
		loan.Close()
	}
	clear(a.loans)
	a.loans = a.loans[:0]
}
