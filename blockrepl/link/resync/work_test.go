package resync

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

func TestImageIsBlankWhenAllOfItIsZero(t *testing.T) {
	const size = 3*blankStep + 512
	for what, c := range map[string]struct {
		change image.Change
		want   Blankness
		off    int64
	}{
		"new":                 {image.Change{Kind: record.KindTrim, Len: 512}, Blank, size},
		"allocated":           {image.Change{Kind: record.KindWrite, Len: size, Data: make([]byte, size)}, Blank, size},
		"a byte at its end":   {image.Change{Kind: record.KindWrite, Off: size - 1, Len: 1, Data: []byte{1}}, HasContent, 3 * blankStep},
		"a byte at its start": {image.Change{Kind: record.KindWrite, Len: 1, Data: []byte{1}}, HasContent, 0},
	} {
		img := openImage(t, size)
		apply(t, img, c.change)
		got, off, err := LookBlank(img, func(int64) {}, func() bool { return false })
		if got != c.want || off != c.off || err != nil {
			t.Errorf("%s: got %d at %d, %v; want %d at %d", what, got, off, err, c.want, c.off)
		}
	}
	img, asked := openImage(t, size), 0
	got, off, err := LookBlank(img, func(int64) {}, func() bool { asked++; return asked > 2 })
	if got != Unknown || off != 2*blankStep || err != nil {
		t.Errorf("ended: got %d at %d, %v", got, off, err)
	}
}
