package timeline_test

import (
	"slices"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

func wantBookmarks(t *testing.T, c *servertest.Cluster, want ...string) {
	t.Helper()
	for i := range 3 {
		var got []string
		for _, b := range c.Vol(i).Timeline().Bookmarks() {
			got = append(got, b.Name[:min(len(b.Name), len("hourly.20000101-00"))])
		}
		if !slices.Equal(got, want) {
			t.Errorf("server %s has the bookmarks %v, want %v", c.Addrs[i].ID, got, want)
		}
	}
}

func TestScheduleOutlivesRestartsAndFailovers(t *testing.T) {
	slowBeats := func(o *server.Options) { o.PeerTimeout = 30 * time.Second }
	servertest.InBubble(t, 3, slowBeats, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		c.Bookmark(0, "mine")
		c.Must(c.Operator(0).Set(t.Context(), c.Volume.Name, client.SetRequest{Bookmarks: new("hourly:2")}))
		time.Sleep(5 * time.Second)
		wantBookmarks(t, c, "mine", "hourly.20000101-00")

		c.Stop(1, false)
		c.Start(1)
		c.AwaitHealthy(0, 1, 2)
		c.Kill(0)
		c.Must(c.Promote(1, replica.Promote{OldMasterDead: true}))
		c.Start(0)
		time.Sleep(2*time.Hour + time.Minute)
		wantBookmarks(t, c, "mine", "hourly.20000101-01", "hourly.20000101-02")
	})
}

func TestHoldReachesAllCopiesAndOutlivesARestart(t *testing.T) {
	servertest.InBubble(t, 3, servertest.Patient, func(t *testing.T, c *servertest.Cluster) {
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		for _, q := range []client.BookmarkRequest{
			{Name: "held", Hold: true}, {Name: "released", Hold: true}, {Name: "later"}, {Name: "plain"}, {Name: "csi-snapshot"},
			{Name: "released", Existing: true}, {Name: "later", Existing: true, Hold: true},
		} {
			c.Must(c.Operator(1).Bookmark(t.Context(), c.Volume.Name, q))
		}
		for _, q := range []client.BookmarkRequest{{Name: "csi-snapshot", Existing: true}, {Name: "missing", Existing: true, Hold: true}} {
			if _, err := c.Operator(1).Bookmark(t.Context(), c.Volume.Name, q); err == nil {
				t.Errorf("%+v is accepted", q)
			}
		}
		c.Kill(2)
		c.Start(2)
		c.AwaitHealthy(0, 1, 2)
		c.EqualImages(0, 1, 2)
		wantBookmarks(t, c, "held", "released", "later", "plain", "csi-snapshot")
		for i := range 3 {
			for _, b := range c.Vol(i).Timeline().Bookmarks() {
				if want := b.Name != "released" && b.Name != "plain"; b.Held() != want {
					t.Errorf("server %s: bookmark %s is held: %v", c.Addrs[i].ID, b.Name, b.Held())
				}
			}
		}
	})
}
