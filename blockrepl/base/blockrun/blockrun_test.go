package blockrun

import (
	"fmt"
	"iter"
	"testing"

	"github.com/blockrepl/blockrepl/journal/record"
)

func textOf(runs iter.Seq2[record.Extent, bool]) (text string) {
	for x, is := range runs {
		text += fmt.Sprint(x, is, ";")
	}
	return text
}

func TestBlocksBeginAtMultiplesOfTheirSize(t *testing.T) {
	p := make([]byte, 4*BlockBytes)
	p[BlockBytes] = 1
	for name, c := range map[string]struct{ got, want string }{
		"nothing":   {textOf(Zeroes(nil, 7)), ""},
		"aligned":   {textOf(Zeroes(p, 0)), "[0,4096) true;[4096,8192) false;[8192,16384) true;"},
		"unaligned": {textOf(Zeroes(p[1:], 4000)), "[4000,4096) true;[4096,8192) false;[8192,20383) true;"},
		"compared":  {textOf(Equal([]byte("abcdefgh"), []byte("xbxdefgxyz"), 11, 2)), "[11,14) false;[14,18) true;[18,19) false;"},
	} {
		if c.got != c.want {
			t.Errorf("%s: got %s, want %s", name, c.got, c.want)
		}
	}
}
