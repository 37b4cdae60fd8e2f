package server_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/cluster/dirsync"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/journal/record"
)

// others gives the servers that server i has links with, or looks for.
func (c *cluster) others(i int) string {
	ids := c.Servers[i].Others()
	slices.SortFunc(ids, func(a, b record.ServerID) int { return a.Compare(b) })
	return fmt.Sprint(ids)
}

// A server that was away or restarted learns of all joins and departures.
func TestAllServersLearnOfJoinsAndDepartures(t *testing.T) {
	inBubble(t, 3, nil, func(t *testing.T, c *cluster) {
		ctx, d, e := t.Context(), record.MustServerID("d"), record.MustServerID("e")
		want := func(list ...string) {
			t.Helper()
			time.Sleep(5 * time.Second)
			for i, want := range list {
				if got := c.others(i); got != want {
					t.Errorf("server %d knows %s, want %s", i, got, want)
				}
			}
		}
		c.Start(0, 1)
		time.Sleep(time.Second)
		for _, id := range []record.ServerID{d, e} {
			if err := c.Servers[0].Membership().Join(ctx, id, id.String()+":1", false); err != nil {
				t.Fatal(err)
			}
		}
		if _, ok := c.Servers[1].Directory().Metadata().Server(e); !ok {
			t.Error("at the end of the command b has no entry of e")
		}
		synctest.Wait() // b's links follow its directory in a goroutine of their own
		if got := c.others(1); got != "[a c d e]" {
			t.Errorf("at the end of the command b knows %s", got)
		}
		c.Start(2)
		want("[b c d e]", "[a c d e]", "[a b d e]")
		c.Kill(0)
		if err := c.Servers[1].Membership().Retire(ctx, e, false); err != nil {
			t.Error(err)
		}
		c.Start(0)
		want("[b c d]", "[a c d]", "[a b d]")
		for i := range 3 {
			c.Kill(i)
		}
		c.Start(0, 1, 2)
		want("[b c d]", "[a c d]", "[a b d]")
		if err := c.Servers[2].Membership().Join(ctx, e, "e:2", false); err != nil {
			t.Error(err)
		}
		want("[b c d e]", "[a c d e]", "[a b d e]")
	})
}

// The one that was invited could not start with the address of another, and stayed in the cluster's status.
func TestInvitationRefusesAnAddressInUse(t *testing.T) {
	inBubble(t, 2, nil, func(t *testing.T, c *cluster) {
		c.Start(0, 1)
		s, d, e := c.Servers[0], record.MustServerID("d"), record.MustServerID("e")
		if err := s.Membership().Join(t.Context(), d, "d:1", false); err != nil {
			t.Fatal(err)
		}
		for addr, of := range map[string]string{"a": "a", "b": "b", "d:1": "d"} {
			if err := s.Membership().CheckJoin(e, addr, false); err == nil || !strings.Contains(err.Error(), "server "+of+" has the address "+addr) {
				t.Errorf("e may have the address %s of server %s: %v", addr, of, err)
			}
		}
		if err := s.Membership().CheckJoin(d, "d:1", false); err != nil {
			t.Errorf("d cannot join again: %v", err)
		}
		if err := s.Membership().Retire(t.Context(), d, false); err != nil {
			t.Fatal(err)
		}
		if err := s.Membership().CheckJoin(e, "d:1", false); err != nil {
			t.Errorf("e cannot have the address of a server that has left: %v", err)
		}
	})
}

func TestNoSectionBringsARetiredServerBack(t *testing.T) {
	inBubble(t, 4, nil, func(t *testing.T, c *cluster) {
		c.Start(0, 1, 2, 3)
		time.Sleep(5 * time.Second)
		c.Kill(1) // it learns later
		if err := c.Servers[0].Membership().Retire(t.Context(), record.MustServerID("d"), false); err != nil {
			t.Fatal(err)
		}
		for _, i := range []int{0, 2, 3} {
			c.Kill(i)
		}
		c.Start(0, 1, 2, 3)
		time.Sleep(5 * time.Second)
		if err := c.Servers[0].Membership().AddSections(t.Context(), c.Addrs); err != nil {
			t.Fatal(err)
		}
		for i, want := range []string{"[b c]", "[a c]", "[a b]"} {
			if got := c.others(i); got != want {
				t.Errorf("server %d knows %s, want %s", i, got, want)
			}
		}
	})
}

func TestJoinAndRetireNeedAMajority(t *testing.T) {
	inBubble(t, 3, nil, func(t *testing.T, c *cluster) {
		c.Start(0, 1, 2)
		time.Sleep(5 * time.Second)
		c.Kill(1)
		c.Kill(2)
		time.Sleep(5 * time.Second)
		s, ctx, d := c.Servers[0], t.Context(), record.MustServerID("d")
		for i, err := range []error{s.Membership().CheckJoin(d, "d:1", false), s.Membership().Join(ctx, d, "d:1", false), s.Membership().Retire(ctx, record.MustServerID("c"), false)} {
			if _, ok := errors.AsType[*directory.NoMajorityError](err); !ok {
				t.Errorf("command %d: got %v, want a missing majority", i, err)
			}
		}
		if got := c.others(0); got != "[b c]" {
			t.Errorf("after the refusals a knows %s", got)
		}
		if err := errors.Join(s.Membership().Join(ctx, d, "d:1", true), s.Membership().Retire(ctx, record.MustServerID("c"), true), s.Membership().Retire(ctx, record.MustServerID("b"), true)); err != nil {
			t.Fatal(err)
		}
		if err := s.Directory().CheckMajority(); err != nil {
			t.Errorf("a majority needs a server that never ran: %v", err)
		}
	})
}

func TestOneOfTwoServersIsReplacedWithoutForce(t *testing.T) {
	inBubble(t, 2, nil, func(t *testing.T, c *cluster) {
		c.Start(0, 1)
		time.Sleep(5 * time.Second)
		c.Kill(1)
		time.Sleep(5 * time.Second)
		s, b := c.Servers[0], record.MustServerID("b")
		if s.Membership().CheckJoin(record.MustServerID("d"), "d:1", false) == nil {
			t.Error("a third server may join without a majority")
		}
		if err := errors.Join(s.Membership().CheckJoin(b, "b:2", false), s.Membership().Join(t.Context(), b, "b:2", false)); err != nil {
			t.Error(err)
		}
	})
}

// Bug: both commands stored the same version, and the retirement won the tie.
func TestRetirementThatMissedItsMajorityLosesToALaterJoin(t *testing.T) {
	inBubble(t, 3, nil, func(t *testing.T, c *cluster) {
		c.Start(0, 1, 2)
		time.Sleep(5 * time.Second)
		ctx, d := t.Context(), record.MustServerID("d")
		c.Must(nil, c.Servers[0].Membership().Join(ctx, d, "d:1", false))
		heal := c.CutDirectory(2, func(metadata *directory.Metadata) bool {
			e, _ := metadata.Server(d)
			return e.State == directory.Retired
		})
		err := c.Servers[2].Membership().Retire(ctx, d, false)
		if few, ok := errors.AsType[*directory.NoMajorityError](err); !ok || !few.Stored {
			t.Fatalf("got %v, want an unknown outcome", err)
		}
		c.Must(nil, c.Servers[0].Membership().Join(ctx, d, "d:0", false))
		heal()
		time.Sleep(time.Minute) // for the exchanges that have failed
		for _, s := range c.Servers {
			if e := s.Membership().Entry(d); e.State != directory.Invited || e.Addr != "d:0" {
				t.Errorf("%s has %+v", s.ID(), e)
			}
		}
	})
}

// Bug: the ballot of a cordon made a retirement fail, although the server was retired.
func TestOvertakenRetirementSucceedsOnlyIfItStillStands(t *testing.T) {
	d := record.MustServerID("d")
	promise := directory.EntryOf(directory.Promise{Setting: directory.ServerKey(d), Number: 9})
	for name, tt := range map[string]struct {
		rival directory.Server
		state directory.ServerState
		err   error
	}{
		"cordon": {directory.Server{ID: d, Cordon: directory.Cordon{Version: 9, Lasting: true}}, directory.Retired, nil},
		"join":   {directory.Server{ID: d, Standing: directory.Standing{Change: 9, State: directory.Invited}}, directory.Invited, dirsync.ErrStored},
	} {
		inBubble(t, 2, nil, func(t *testing.T, c *cluster) {
			c.Start(0, 1)
			time.Sleep(5 * time.Second)
			a, b := c.Servers[0].Membership(), c.Servers[1]
			c.Must(nil, a.Join(t.Context(), d, "d:1", false))
			overtake := sync.OnceValue(func() error { return b.Directory().Put(promise, tt.rival.Entry()) })
			b.Intercept(func(_ context.Context, _ relay.Call, serve func() error) error {
				if a.Entry(d).State == directory.Retired {
					return errors.Join(overtake(), serve())
				}
				return serve()
			})
			err := a.Retire(t.Context(), d, false)
			if e := a.Entry(d); !errors.Is(err, tt.err) || e.State != tt.state || e.Change < 9 {
				t.Errorf("overtaken by a %s: got %v and %+v", name, err, e)
			}
		})
	}
}
