package image

import (
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/blockrepl/blockrepl/journal/record"
)

// ErrWithheld means that a trim of the extent is under way; see Withhold. It also matches ErrNoSpace.
var ErrWithheld = fmt.Errorf("a trim is being applied in parts: %w", unix.ENOSPC)

// Withhold refuses reads of x with ErrWithheld, so that they wait as for a torn change. The caller of Apply uses it for a
// record that it applies in parts. It replaces the previous extent; an empty one allows all reads again.
func (im *Image) Withhold(x record.Extent) {
	if x.Len() == 0 {
		im.withheld.Store(nil)
	} else {
		im.withheld.Store(&x)
	}
}

// checkWithheld must be called under the stripes of the extent.
func (im *Image) checkWithheld(op string, x record.Extent) error {
	if withheld := im.withheld.Load(); withheld != nil && withheld.Overlaps(x) {
		return im.wrap(op, x, ErrWithheld)
	}
	return nil
}
