package server_test

import (
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

// Every server reports its disk usage to its peers.
func TestServersLearnOfEachOthersDisks(t *testing.T) {
	c := newCluster(t, 2, servertest.Patient)
	c.Start(1)
	c.Await(1, "a look at its own disk", func(VolumeStatus) bool {
		v, err := c.Vol(1).Status(t.Context())
		return err == nil && v.Disk.Need > 0
	})
	r := wire.NewReader(c.dialAs(1, "a"))
	for {
		f, err := r.Next()
		if err != nil {
			t.Fatal(err)
		}
		if m, ok := f.Message.(*wire.Disk); ok {
			if m.Free == 0 || !strings.HasPrefix(m.Path, c.Options(1).DataDir) {
				t.Errorf("reported %+v", m)
			}
			return
		}
	}
}
