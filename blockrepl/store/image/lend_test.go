package image

import (
	"syscall"
	"testing"

	"github.com/blockrepl/blockrepl/journal/record"
)

func TestUnreadableBlocksAreNotLent(t *testing.T) {
	im := sparse(t, 4*folioMax)
	im.reflinks.on.Store(true)
	bad := record.Extent{Hi: block}
	im.bad.replace(bad, &DamageError{Unreadable: []record.Extent{bad}, Cause: syscall.EIO})
	for off, want := range map[int64]bool{0: false, 2 * folioMax: true} {
		f := im.Lend([]record.Extent{{Lo: off, Hi: off + folioMax}}, im.osFile().fileSystem)
		if got := f != nil; got != want {
			t.Errorf("the extent at %d is lent: %v, want %v", off, got, want)
		}
		im.EndLoan(f)
	}
}
