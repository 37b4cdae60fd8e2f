package archive

import (
	"bytes"
	"encoding/hex"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/store/sums"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Archives hold these bytes and digests, so a change would make every backup differ from its volume.
func TestChecksumsOfVersion1KeepTheirMeaning(t *testing.T) {
	const golden, digest = "07800480b80120c96171d94846ef08008140", 0x3c3071d7da62d9b4
	list := sumList(nil).with(7, record.Extent{Lo: 512, Hi: 3 * BlockBytes}, bytes.Repeat([]byte{1}, 3*BlockBytes)).with(8, record.Extent{Hi: BlockBytes}, nil)
	extents, err := list.decode()
	tally := sums.NewTally()
	for _, x := range extents {
		x.CountInto(tally)
	}
	if got := hex.EncodeToString(list); got != golden || tally.Digests.Total() != digest || err != nil {
		t.Errorf("got %s with the digest %#x, %v", got, tally.Digests.Total(), err)
	}
	if _, err := list[:9].decode(); err == nil {
		t.Error("a truncated list was accepted")
	}
}
