package resync

import "github.com/blockrepl/blockrepl/blockrepl/store/image"

// Blankness says whether an image holds only zeroes. It is the result of LookBlank.
type Blankness int

// Values of Blankness.
const (
	Unknown    Blankness = iota // the scan was cancelled or failed
	Blank                       // nothing but zeroes
	HasContent                  // a byte that is not zero
)

// LookBlank scans an image for non-zero bytes, the only way to know that a new device is blank. It stops at
// the first content, near off, or when over returns true; it polls over at each step.
func LookBlank(img *image.Image, reach func(off int64), over func() bool) (found Blankness, off int64, err error) {
	size := img.Size()
	for off = 0; off < size; off += blankStep {
		if over() {
			return Unknown, off, nil
		}
		zero, err := img.IsZero(off, min(blankStep, size-off))
		if err != nil {
			return Unknown, off, err
		}
		if !zero {
			return HasContent, off, nil
		}
		reach(off + blankStep)
	}
	return Blank, size, nil
}
