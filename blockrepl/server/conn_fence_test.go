package server

import (
	"errors"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

func TestFenceRejectsLowerTokensEverywhere(t *testing.T) {
	inBubble(t, 3, nil, func(t *testing.T, c *cluster) {
		c.start(0, 1, 2)
		c.awaitHealthy(0, 1, 2)
		before, after := []byte("before the fence"), []byte("after the fence!")
		wrote := c.connectAs(1, volume.ClientInfo{Identity: "pod", Token: 10})
		wrote.write(0, before)
		idle := c.connectAs(2, volume.ClientInfo{Identity: "pod", Token: 11}) // it has no generation yet
		wantFenced := func(token uint64, holder string) {
			t.Helper()
			got, err := c.vol(0).Token(t.Context(), "pod")
			if by := c.status(0).Holder; got != token || by != holder || err != nil {
				t.Fatalf("got token %d, holder %q, %v; want %d, %q", got, by, err, token, holder)
			}
		}
		wantFenced(10, "pod")

		if err := c.vol(0).Fence(t.Context(), "pod", 20); err != nil {
			t.Fatal(err)
		}
		wantFenced(20, "")
		for _, old := range []*testConn{wrote, idle} {
			if err := old.change(volume.OpWrite, 0, after, int64(len(after))); !errors.Is(err, volume.ErrAborted) {
				t.Errorf("write with token %d: got %v, want ErrAborted", old.Info().Token, err)
			}
		}
		_, err := c.vol(1).Connect(t.Context(), volume.ClientInfo{Identity: "pod", Token: 19})
		if _, old := errors.AsType[*volume.OldTokenError](err); !old {
			t.Errorf("connect with token 19: got %v, want an volume.OldTokenError", err)
		}

		next := c.connectAs(2, volume.ClientInfo{Identity: "pod", Token: 20})
		next.wantRead(0, before)
		next.write(0, after)
		if err := c.vol(0).Fence(t.Context(), "pod", 20); err != nil { // a repeated request
			t.Fatal(err)
		}
		next.write(0, after)
		wantFenced(20, "pod")
	})
}
