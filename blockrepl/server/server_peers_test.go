package server

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// others gives the servers that server i has links with, or looks for.
func (c *cluster) others(i int) string {
	ids := c.servers[i].Others()
	slices.SortFunc(ids, func(a, b record.ServerID) int { return a.Compare(b) })
	return fmt.Sprint(ids)
}

// A server that was away or restarted learns of all joins and departures.
func TestAllServersLearnOfJoinsAndDepartures(t *testing.T) {
	inBubble(t, 3, nil, func(t *testing.T, c *cluster) {
		ctx, d, e := t.Context(), mustID("d"), mustID("e")
		want := func(list ...string) {
			t.Helper()
			time.Sleep(5 * time.Second)
			for i, want := range list {
				if got := c.others(i); got != want {
					t.Errorf("server %d knows %s, want %s", i, got, want)
				}
			}
		}
		c.start(0, 1)
		time.Sleep(time.Second)
		for _, id := range []record.ServerID{d, e} {
			if err := c.servers[0].Join(ctx, id, id.String()+":1"); err != nil {
				t.Fatal(err)
			}
		}
		if got := c.others(1); got != "[a c d e]" {
			t.Errorf("at the end of the command b knows %s", got)
		}
		c.start(2)
		want("[b c d e]", "[a c d e]", "[a b d e]")
		c.kill(0)
		if err := c.servers[1].Retire(ctx, e); err != nil {
			t.Error(err)
		}
		if err := c.servers[1].Retire(ctx, mustID("a")); err == nil {
			t.Error("a server that the configuration names was taken out")
		}
		c.start(0)
		want("[b c d]", "[a c d]", "[a b d]")
		for i := range 3 {
			c.kill(i)
		}
		c.start(0, 1, 2)
		want("[b c d]", "[a c d]", "[a b d]")
		if err := c.servers[2].Join(ctx, e, "e:2"); err != nil {
			t.Error(err)
		}
		want("[b c d e]", "[a c d e]", "[a b d e]")
	})
}

// The one that was invited could not start with the address of another, and stayed in the cluster's status.
func TestInvitationRefusesAnAddressInUse(t *testing.T) {
	inBubble(t, 2, nil, func(t *testing.T, c *cluster) {
		c.start(0, 1)
		s, d, e := c.servers[0], mustID("d"), mustID("e")
		if err := s.Join(t.Context(), d, "d:1"); err != nil {
			t.Fatal(err)
		}
		for addr, of := range map[string]string{"a": "a", "b": "b", "d:1": "d"} {
			if err := s.CheckJoin(e, addr); err == nil || !strings.Contains(err.Error(), "server "+of+" has the address "+addr) {
				t.Errorf("e may have the address %s of server %s: %v", addr, of, err)
			}
		}
		if err := s.CheckJoin(d, "d:1"); err != nil {
			t.Errorf("d cannot join again: %v", err)
		}
		if err := s.Retire(t.Context(), d); err != nil {
			t.Fatal(err)
		}
		if err := s.CheckJoin(e, "d:1"); err != nil {
			t.Errorf("e cannot have the address of a server that has left: %v", err)
		}
	})
}

func TestConfiguredAddressTakesPrecedence(t *testing.T) {
	n := membership{tables: []ServerAddr{{ID: mustID("a"), Addr: "a:1"}, {ID: mustID("d"), Addr: "d:1"}}}
	for _, j := range []datadir.Joined{{ID: mustID("d"), Addr: "d:2", Change: 1}, {ID: mustID("e"), Addr: "e:1", Change: 1}, {ID: mustID("f"), Addr: "f:1", Change: 2, Left: true}} {
		n.put(j)
	}
	if got := fmt.Sprint(n.servers()); got != "[{d d:2} {e e:1} {a a:1} {d d:1}]" {
		t.Errorf("the servers are %s", got)
	}
	if n.moved(mustID("e")) || n.moved(mustID("a")) || !n.moved(mustID("d")) || n.moved(mustID("d")) {
		t.Error("only d has another address than it joined with, until the others learn it")
	}
	if got := n.entry(mustID("d")); got.Addr != "d:1" || got.Change != 2 {
		t.Errorf("the others hear %+v", got)
	}
}
