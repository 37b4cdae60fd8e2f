package populate_test

import (
	"bytes"
	"path/filepath"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/store/reservation"
)

// Bug: two clones were admitted to the space for one. Both then went through the journal, filled the disks, and hung.
func TestCloneStopsIfOtherWorkHasTakenItsSpace(t *testing.T) {
	for _, force := range []bool{false, true} {
		withSource(t, 3, func(t *testing.T, c *servertest.Cluster, want []byte) {
			if path := c.Servers[0].Volume("src").Local().Image; image.CanReflink(path, filepath.Dir(path)) == nil {
				t.Skip("a clone takes no space on this file system")
			}
			c.Before("reserve", func() {
				for _, s := range c.Servers {
					c.Must(s.Healer().Reservations.Take("other", reservation.SpaceRequest{On: disks.Data, Request: placement.Request{Bytes: 1 << 60}}))
				}
			})
			q := client.CloneRequest{At: "gold", To: "test", IgnoreSpace: force, NoMajority: force}
			if !force {
				if _, err := c.Operator(0).Clone(t.Context(), "src", q, nil); err == nil || !strings.Contains(err.Error(), "disk data lacks") {
					t.Fatalf("got %v, want a lack of space", err)
				}
				for _, s := range c.Servers {
					s.Healer().Reservations.Return("other")
				}
			}
			cloneGold(c, t.Context(), q)
			if got := c.ConnectTo(1, "test").Read(0, len(want)); !bytes.Equal(got, want) {
				t.Errorf("force %v: the clone has other content", force)
			}
		})
	}
}
