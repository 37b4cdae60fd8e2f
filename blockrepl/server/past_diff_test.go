package server

import (
	"errors"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
)

// Every server reports the same changes, even one that must query a peer.
func TestAnyServerReportsChangesBetweenBookmarks(t *testing.T) {
	inBubble(t, 3, nil, func(t *testing.T, c *cluster) {
		r := seeded(t)
		c.start(0, 1, 2)
		cl := c.connect(1, "client")
		cl.write(0, noise(r, 64<<10))
		c.bookmark(0, "a")
		cl.write(8<<10, noise(r, 4<<10))
		cl.write(32<<10, noise(r, 512))
		c.bookmark(0, "b")
		cl.write(8<<10, noise(r, 8<<10))
		c.vol(2).past.Drop("a test wants it")
		first, second := client.DifferentExtent{Offset: 8 << 10, Length: 4 << 10}, client.DifferentExtent{Offset: 32 << 10, Length: 4 << 10}
		both := client.DifferentExtent{Offset: 8 << 10, Length: 8 << 10}
		between := strconv.FormatUint(uint64(c.vol(0).timeline.Bookmarks()[0].Seq)+1, 10)
		for i := range 3 {
			for _, d := range []struct {
				from, to string
				want     []client.DifferentExtent
			}{
				{"a", "b", []client.DifferentExtent{first, second}},
				{"b", "a", []client.DifferentExtent{first, second}},
				{"a", between, []client.DifferentExtent{first, second}}, // more rather than less
				{between, "b", []client.DifferentExtent{first, second}},
				{"a", "a", []client.DifferentExtent{}},
				{"b", "", []client.DifferentExtent{both}},
				{"a", "", []client.DifferentExtent{both, second}},
			} {
				got, err := c.vol(i).timeline.Diff(t.Context(), d.from, d.to, 0)
				if err != nil || !slices.Equal(got.Extents, d.want) || got.To.Name == "" != (d.to == "") {
					t.Errorf("server %s, %q to %q: %+v, %v; want %v", c.addrs[i].ID, d.from, d.to, got, err, d.want)
				}
			}
			if _, err := c.vol(i).timeline.Diff(t.Context(), "a", "c", 0); !errors.Is(err, ErrNotFound) || !strings.Contains(err.Error(), `no bookmark "c"`) {
				t.Errorf("server %s, a bookmark that is not there: %v", c.addrs[i].ID, err)
			}
		}
	})
}

// A door repeats a query of dirty blocks elsewhere only if the error says that the peer was lost.
func TestChangesFromALostPeerFailAsALostLink(t *testing.T) {
	inBubble(t, 2, nil, func(t *testing.T, c *cluster) {
		c.start(0, 1)
		c.connect(0, "db1").write(0, []byte("1"))
		c.bookmark(0, "a")
		c.vol(0).past.Drop("a test wants it")
		changes, err := c.vol(0).timeline.Changes(t.Context(), "a", "")
		if err != nil {
			t.Fatal(err)
		}
		c.kill(1)
		_, _, err = changes.Extents(t.Context(), 0, 1)
		_, unreachable := errors.AsType[*relay.UnreachableError](err)
		if _, silent := errors.AsType[*relay.NoReplyError](err); !unreachable && !silent {
			t.Errorf("got %T: %[1]v", err)
		}
	})
}
