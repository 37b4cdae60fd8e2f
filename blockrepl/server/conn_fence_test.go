package server_test

import (
	"errors"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
)

func TestFenceRejectsLowerTokensEverywhere(t *testing.T) {
	inBubble(t, 3, nil, func(t *testing.T, c *cluster) {
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		before, after := []byte("before the fence"), []byte("after the fence!")
		wrote := c.ConnectAs(1, volume.ClientInfo{Identity: "pod", Token: 10})
		wrote.Write(0, before)
		idle := c.ConnectAs(2, volume.ClientInfo{Identity: "pod", Token: 11}) // it has no generation yet
		wantFenced := func(token uint64, holder string) {
			t.Helper()
			got, err := c.Vol(0).Token(t.Context(), "pod")
			if by := c.Status(0).Holder; got != token || by != holder || err != nil {
				t.Fatalf("got token %d, holder %q, %v; want %d, %q", got, by, err, token, holder)
			}
		}
		wantFenced(10, "pod")

		if err := c.Vol(0).Fence(t.Context(), "pod", 20); err != nil {
			t.Fatal(err)
		}
		wantFenced(20, "")
		for _, old := range []*servertest.Conn{wrote, idle} {
			if err := old.Change(volume.OpWrite, 0, after, int64(len(after))); !errors.Is(err, volume.ErrAborted) {
				t.Errorf("write with token %d: got %v, want ErrAborted", old.Info().Token, err)
			}
		}
		_, err := c.Vol(1).Connect(t.Context(), volume.ClientInfo{Identity: "pod", Token: 19})
		if _, old := errors.AsType[*volume.OldTokenError](err); !old {
			t.Errorf("connect with token 19: got %v, want an OldTokenError", err)
		}

		next := c.ConnectAs(2, volume.ClientInfo{Identity: "pod", Token: 20})
		next.WantRead(0, before)
		next.Write(0, after)
		if err := c.Vol(0).Fence(t.Context(), "pod", 20); err != nil { // a repeated request
			t.Fatal(err)
		}
		next.Write(0, after)
		wantFenced(20, "pod")
	})
}
