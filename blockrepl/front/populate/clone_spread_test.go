package populate_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

// Bug: all clones of a volume went to its three servers.
func TestClonesSpreadUnlessTheOperatorPlacesTheirSource(t *testing.T) {
	withSource(t, 4, func(t *testing.T, c *servertest.Cluster, want []byte) {
		copies := map[string]int{}
		for i := range 4 {
			r := cloneGold(c, t.Context(), client.CloneRequest{To: fmt.Sprint("vm", i)})
			for _, id := range r.Servers {
				copies[id]++
			}
			if r.State != "" {
				t.Errorf("the clone is reported as %+v", r)
			}
			if slices.Contains(r.Servers, "d") {
				wantClone(c, r.Volume, want, 3)
			}
		}
		if copies["a"] != 3 || copies["b"] != 3 || copies["c"] != 3 || copies["d"] != 3 {
			t.Errorf("the copies are %v", copies)
		}
		c.Must(c.Operator(0).Set(t.Context(), "src", client.SetRequest{HealAfterSeconds: new(int64)}))
		for i := range 2 {
			if r := cloneGold(c, t.Context(), client.CloneRequest{To: fmt.Sprint("pinned", i)}); slices.Contains(r.Servers, "d") {
				t.Errorf("without healing the clone is on %v", r.Servers)
			}
		}
	})
}

func TestCloneWaitsForAServerThatFetchesUnlessItHangs(t *testing.T) {
	withSource(t, 4, func(t *testing.T, c *servertest.Cluster, want []byte) {
		for i, test := range []struct {
			delay  time.Duration
			absent int
		}{{5 * time.Second, 0}, {time.Hour, 1}} {
			c.Servers[3].Intercept(func(ctx context.Context, call relay.Call, serve func() error) error {
				if strings.HasSuffix(call.Path, "/fetch-draft") {
					select {
					case <-time.After(test.delay):
					case <-ctx.Done():
						return ctx.Err()
					}
				}
				return serve()
			})
			r := cloneGold(c, t.Context(), client.CloneRequest{To: fmt.Sprint("vm", i), Servers: []string{"a", "b", "d"}})
			if len(r.Absent) != test.absent {
				t.Errorf("with a delay of %v the clone is reported as %+v", test.delay, r)
			}
			wantClone(c, r.Volume, want, 3)
		}
	})
}

func TestCloneOnAServerThatCannotFetchGoesThroughTheJournal(t *testing.T) {
	withSource(t, 4, func(t *testing.T, c *servertest.Cluster, want []byte) {
		refuse(c, 3, "/fetch-draft", false)
		r := cloneGold(c, t.Context(), client.CloneRequest{To: "test", Servers: []string{"d", "a", "b"}})
		if r.Servers[0] != "d" {
			t.Errorf("the clone is on %v", r.Servers)
		}
		time.Sleep(10 * time.Second)
		c.ConnectTo(3, "test").WantRead(0, want)
	})
}

// Bug: if the first server lacked the space for its draft, the clone went through the journal, and so filled that disk.
func TestCloneStopsIfItsFirstServerLacksTheSpaceToFetch(t *testing.T) {
	withSource(t, 4, func(t *testing.T, c *servertest.Cluster, want []byte) {
		c.Servers[3].Intercept(func(_ context.Context, call relay.Call, serve func() error) error {
			if strings.HasSuffix(call.Path, "/fetch-draft") {
				return fmt.Errorf("%w: no space; add --ignore-space", replica.ErrNeedsFlag)
			}
			return serve()
		})
		q := client.CloneRequest{At: "gold", To: "test", Servers: []string{"d", "a", "b"}}
		if _, err := c.Operator(0).Clone(t.Context(), "src", q, nil); err == nil || !strings.Contains(err.Error(), "no space") {
			t.Fatalf("got %v, want a lack of space", err)
		}
		q.IgnoreSpace = true
		cloneGold(c, t.Context(), q)
		c.ConnectTo(3, "test").WantRead(0, want)
	})
}

func TestInterruptedCloneContinuesWithAFetchedStagingImage(t *testing.T) {
	withSource(t, 4, func(t *testing.T, c *servertest.Cluster, want []byte) {
		ctx, interrupt := context.WithCancel(t.Context())
		defer interrupt()
		c.Servers[3].Intercept(func(_ context.Context, call relay.Call, serve func() error) error {
			err := serve()
			if strings.HasSuffix(call.Path, "/fetch-draft") {
				interrupt()
				time.Sleep(time.Second) // the command ends before this answer arrives
			}
			return err
		})
		q := client.CloneRequest{At: "gold", To: "test", Servers: []string{"d", "a", "b"}}
		if _, err := c.Operator(0).Clone(ctx, "src", q, nil); err == nil {
			t.Fatal("the clone was not interrupted")
		}
		time.Sleep(5 * time.Second)
		if r := cloneGold(c, t.Context(), q); len(r.Absent) > 0 {
			t.Errorf("the clone is reported as %+v", r)
		}
		wantClone(c, "test", want, 0, 1, 3)
	})
}
