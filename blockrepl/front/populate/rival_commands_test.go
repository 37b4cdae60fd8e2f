package populate_test

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/front/populate"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
)

const noDay = "\x00\x00\x00\x00\x00\x00"

func wantRefusal(c *servertest.Cluster, err error, text string) {
	c.T.Helper()
	if e, ok := errors.AsType[*client.CommandError](err); !ok || e.Code != client.CodeRefused || !strings.Contains(e.Error(), text) {
		c.T.Errorf("got %v, want a refusal with %q", err, text)
	}
}

// before is Cluster.Before. For a step of the copy through the journal, it makes the servers unable to draft.
func before(c *servertest.Cluster, step string, do func(), hidden ...string) {
	if step == "fill" || step == "rename" {
		hidden = append(hidden, "/draft")
	}
	c.Before(step, do, hidden...)
}

func cloneDay(c *servertest.Cluster, ctx context.Context, i int, at string) (client.CloneReport, error) {
	return c.Operator(i).Clone(ctx, "vol0", client.CloneRequest{At: at, To: "test"}, nil)
}

// withTwoDays runs f on three servers whose volume has the snapshots monday and friday.
func withTwoDays(t *testing.T, shared bool, change func(*server.Options), f func(t *testing.T, c *servertest.Cluster)) {
	servertest.InBubble(t, 3, change, func(t *testing.T, c *servertest.Cluster) {
		c.Volume.Shared = shared
		c.Start(0, 1, 2)
		c.PutDay("vol0", "monday", "monday")
		c.PutDay("vol0", "friday", "friday")
		f(t, c)
	})
}

func TestOneOfTwoClonesToOneNameIsRefused(t *testing.T) {
	for _, race := range []struct{ step, second string }{{"reserve", "friday"}, {"fill", "friday"}, {"fill", "monday"}, {"rename", "friday"},
		{"draft", "friday"}, {"draft", "monday"}, {"create-clone", "friday"}} {
		withTwoDays(t, false, nil, func(t *testing.T, c *servertest.Cluster) {
			var second error
			before(c, race.step, func() { _, second = cloneDay(c, t.Context(), 1, race.second) })
			_, first := cloneDay(c, t.Context(), 0, "monday")
			if (first == nil) == (second == nil) {
				t.Fatalf("%+v: the clones end with %v and %v", race, first, second)
			}
			if _, advised := errors.AsType[*client.CloneError](cmp.Or(first, second)); advised {
				t.Errorf("%+v: the loser takes the partial volume for its own", race)
			}
			c.WantDay(2, "test", map[bool]string{true: "monday", false: race.second}[first == nil])
		})
	}
}

func TestCloneNamesAPartialVolumeWhoseServerHasDied(t *testing.T) {
	withTwoDays(t, false, nil, func(t *testing.T, c *servertest.Cluster) {
		before(c, "reserve", func() { go c.Kill(2); synctest.Wait() })
		_, err := c.Operator(0).Clone(t.Context(), "vol0", client.CloneRequest{At: "monday", To: "test", Servers: []string{"c"}}, nil)
		if e, ok := errors.AsType[*client.CloneError](err); !ok || e.Partial != "test.partial" {
			t.Errorf("got %v, want an error that names test.partial", err)
		}
	})
}

func TestInterruptedCloneIsResumedOnlyWithItsOwnContent(t *testing.T) {
	withTwoDays(t, false, nil, func(t *testing.T, c *servertest.Cluster) {
		ctx, cancel := context.WithCancel(t.Context())
		c.Before("draft", cancel)
		if _, err := cloneDay(c, ctx, 0, "monday"); err == nil {
			t.Fatal("the clone was not interrupted")
		}
		c.KillAll()
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		_, err := cloneDay(c, t.Context(), 1, "friday")
		wantRefusal(c, err, "holds an unfinished clone of vol0@monday")
		unreserved := client.FillRequest{Source: "vol0", Servers: []string{"a"}}
		if _, err := populate.New(c.Servers[1]).Fill(t.Context(), c.Servers[1].Volume("test.partial"), unreserved); !errors.Is(err, replica.ErrRefused) {
			t.Errorf("a fill without a job: got %v, want a refusal", err)
		}
		c.Must(cloneDay(c, t.Context(), 2, "monday"))
		c.WantDay(0, "test", "monday")
	})
}

// The server of the first run seems dead, and the snapshot's name has passed to another moment.
func TestCloneThatWasTakenOverStops(t *testing.T) {
	for _, race := range []struct {
		step   string
		shared bool
	}{{"fill", false}, {"fill", true}, {"create-clone", false}} {
		withTwoDays(t, race.shared, nil, func(t *testing.T, c *servertest.Cluster) {
			before(c, race.step, func() {
				c.Must(c.Operator(0).Snapshot(t.Context(), "vol0", client.SnapshotRequest{Name: "monday", Remove: true}))
				c.PutDay("vol0", "sunday", "monday")
				c.Must(cloneDay(c, t.Context(), 1, "monday"))
			}, "/jobs/{name}")
			_, err := cloneDay(c, t.Context(), 0, "monday")
			if race.step == "fill" {
				wantRefusal(c, err, "another command has taken over")
			} else if err == nil { // its partial volume is gone
				t.Error("both clones have succeeded")
			}
			c.WantDay(0, "test", "sunday")
		})
	}
}

// Both sources have a snapshot at the same number. Server c reads from its peers.
func TestCloneFollowsItsSourceWhenTheNameIsReused(t *testing.T) {
	for _, servers := range [][]string{{"a"}, {"c"}} {
		servertest.InBubble(t, 3, nil, func(t *testing.T, c *servertest.Cluster) {
			c.Start(0, 1, 2)
			c.Must(c.Operator(0).Create(t.Context(), "src", client.CreateRequest{SizeBytes: c.Volume.Size, Servers: []string{"a", "b"}}))
			c.PutDay("src", "monday", "x")
			step := map[string]string{"a": "draft", "c": "past"}[servers[0]]
			c.Before(step, func() {
				c.PassName("src", "a", "b")
				c.PutDay("src", "friday", "x")
			})
			c.Must(c.Operator(2).Clone(t.Context(), "src", client.CloneRequest{At: "x", To: "test", Servers: servers}, nil))
			c.WantDay(int(servers[0][0]-'a'), "test", "monday")
		})
	}
}

func TestCloneLeavesANewVolumeOfItsPartialNameAlone(t *testing.T) {
	for _, step := range []string{"fill", "rename", "create-clone"} {
		withTwoDays(t, false, nil, func(t *testing.T, c *servertest.Cluster) {
			before(c, step, func() { c.PassName("test.partial", "a", "b", "c") })
			c.Must(cloneDay(c, t.Context(), 0, "monday"))
			c.WantDay(0, "test", "monday")
			c.WantDay(0, "test.partial", noDay)
		})
	}
	withTwoDays(t, false, nil, func(t *testing.T, c *servertest.Cluster) {
		before(c, "fill", func() {
			c.Must(c.Operator(0).Remove(t.Context(), "test.partial", client.RemoveRequest{}))
			c.Must(c.Operator(0).Create(t.Context(), "test.partial", client.CreateRequest{SizeBytes: c.Volume.Size}))
		})
		_, err := cloneDay(c, t.Context(), 0, "monday")
		if _, advised := errors.AsType[*client.CloneError](err); err == nil || advised {
			t.Errorf("got %v, want an error that names no volume to remove", err)
		}
		c.WantDay(0, "test.partial", noDay)
	})
}

// Bug: the clone said only that its source does not exist, and left the partial volume behind without a word.
func TestCloneWhoseSourceIsRemovedNamesItsPartialVolume(t *testing.T) {
	withTwoDays(t, false, nil, func(t *testing.T, c *servertest.Cluster) {
		var removeOnceCreated func()
		removeOnceCreated = func() {
			if c.Servers[0].Volume("test.partial") == nil {
				c.Before("lifecycle-await", removeOnceCreated)
				return
			}
			c.Must(c.Operator(0).Remove(t.Context(), "vol0", client.RemoveRequest{}))
		}
		c.Before("lifecycle-await", removeOnceCreated)
		_, err := cloneDay(c, t.Context(), 0, "monday")
		if half, ok := errors.AsType[*client.CloneError](err); !ok || half.Partial != "test.partial" {
			t.Errorf("got %v, want an error that names test.partial", err)
		}
	})
}
