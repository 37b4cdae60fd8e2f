package image

import (
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/blockrepl/blockrepl/journal/record"
)

// ErrWithheld means that a trim of the extent is under way; see Withhold. It also matches ErrNoSpace.
var ErrWithheld = fmt.Errorf("the range must wait, because a trim is being applied in parts while disk space is tight; the read is retried automatically: %w", unix.ENOSPC)

// Withhold refuses reads of x with ErrWithheld, so that readers wait and retry as they do after ErrNoSpace. The caller
// of Apply uses it while it applies one record in several parts. x replaces the previously withheld extent; an empty x
// allows all reads again.
func (im *Image) Withhold(x record.Extent) {
	if x.Len() == 0 {
		im.withheld.Store(nil)
	} else {
		im.withheld.Store(&x)
	}
}

// checkWithheld returns ErrWithheld if x overlaps the extent given to Withhold. The caller must hold the stripe locks
// of x.
func (im *Image) checkWithheld(op string, x record.Extent) error {
	if withheld := im.withheld.Load(); withheld != nil && withheld.Overlaps(x) {
		return im.wrap(op, x, ErrWithheld)
	}
	return nil
}
