package server

import (
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
)

// Every server reports its disk usage to its peers.
func TestServersLearnOfEachOthersDisks(t *testing.T) {
	c := newCluster(t, 2, patient)
	c.start(1)
	c.await(1, "a look at its own disk", func(VolumeStatus) bool {
		v, err := c.vol(1).Status(t.Context())
		return err == nil && v.Disk.Need > 0
	})
	r := wire.NewReader(c.dialAs(1, "a"))
	for {
		f, err := r.Next()
		if err != nil {
			t.Fatal(err)
		}
		if m, ok := f.Message.(*wire.Disk); ok {
			if m.Free == 0 || !strings.HasPrefix(m.Path, c.options(1).DataDir) {
				t.Errorf("reported %+v", m)
			}
			return
		}
	}
}
