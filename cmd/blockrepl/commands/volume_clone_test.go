package commands

import (
	"bytes"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/base/term"
)

func TestCloneTakesALargerSize(t *testing.T) {
	atCluster(t, func(o operator) {
		o.do("volume create gold 2MiB", 0, "")
		o.PutDay("gold", "monday", "one")
		o.do("project create shop --volumes shop-* --quota 4MiB", 0, "")
		o.do("volume clone gold@one big --size 1MiB", term.ExitRefused, "would cut off data")
		o.do("volume clone gold@one big --size 3000001", term.ExitUsage, "multiple of 512")
		o.do("volume clone gold@one shop-big --size 8MiB --dry-run", term.ExitRefused, "quota")
		o.do("volume clone gold@one shop-big --size 8MiB", term.ExitRefused, "quota")
		if list := o.do("volume list", 0, ""); strings.Contains(list, "big") {
			o.T.Errorf("a refused clone has left a volume:\n%s", list)
		}

		o.do("volume clone gold@one big --size 8MiB", 0, "big holds")
		o.do("volume show big", 0, "8388608 bytes")
		o.WantDay(0, "big", "monday")
		reader := o.ConnectTo(0, "big")
		defer reader.Close()
		if got := reader.Read(7<<20, 4096); !bytes.Equal(got, make([]byte, 4096)) {
			o.T.Errorf("the added part holds %.20q, want zeroes", got)
		}
	})
}
