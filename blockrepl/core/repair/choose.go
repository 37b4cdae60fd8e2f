package repair

import (
	"bytes"

	"github.com/blockrepl/blockrepl/journal/record"
)

// Redo applies a journal record to p, which holds the volume's bytes at offset off.
//
// A peer reads a block while it keeps applying records, so the bytes include all records through some record number,
// and perhaps a few later ones. Redoing every record after that number gives the content at any later number, as it
// does after a crash. The peer therefore never has to pause or to wait for us.
func Redo(p []byte, off int64, rec *record.Record) error {
	x := Touches(rec)
	lo := max(x.Lo, off)
	hi := min(x.Hi, off+int64(len(p)))
	if lo >= hi {
		return nil
	}
	if rec.Kind != record.KindWrite {
		clear(p[lo-off : hi-off])
		return nil
	}
	data, err := rec.Payload(nil)
	if err == nil {
		copy(p[lo-off:hi-off], data[lo-x.Lo:])
	}
	return err
}

// Touches returns the bytes that a record may change. A resize discards those beyond the new size.
func Touches(rec *record.Record) record.Extent {
	switch {
	case rec.Kind == record.KindResize:
		return record.Extent{Lo: rec.Length, Hi: record.MaxSize}
	case rec.Kind.ChangesImage():
		return rec.Extent()
	}
	return record.Extent{}
}

// Offer is another copy's version of a block that is damaged here. Redo has brought it to the same record number as our
// image.
type Offer struct {
	Data      []byte
	Condition Condition // the block's condition on the other copy
}

// Choose returns the index of the offer that may replace a damaged block although no offer matches our checksum, or -1.
// ours holds the local bytes if they could be read. If checked is false, nothing confirms the offer's bytes, so the
// block must not get a checksum computed from them.
func Choose(ours []byte, hasSum bool, offers []Offer) (index int, checked bool) {
	good, n := unanimous(offers, Good)
	switch {
	case n > 0 && !hasSum:
		return good, true
	case n > 1, n == 1 && bytes.Equal(ours, offers[good].Data): // two copies agree, so our checksum is what is damaged
		return good, true
	case n == 0 && !hasSum:
		i, _ := unanimous(offers, Unchecked)
		return i, false
	}
	return -1, false
}

// unanimous returns the index of one offer that has condition c, and the number of such offers. It returns -1, -1 if
// their bytes differ.
func unanimous(offers []Offer, c Condition) (index, n int) {
	index = -1
	for i, o := range offers {
		switch {
		case o.Condition != c:
		case n > 0 && !bytes.Equal(o.Data, offers[index].Data):
			return -1, -1
		default:
			index = i
			n++
		}
	}
	return index, n
}
