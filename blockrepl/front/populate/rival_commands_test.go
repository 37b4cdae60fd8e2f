package populate_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive/archivetest"
	"github.com/blockrepl/blockrepl/blockrepl/backup/uploader"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/journal/record"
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
		for i := range c.Servers {
			c.Kill(i)
		}
		c.Start(0, 1, 2)
		c.AwaitHealthy(0, 1, 2)
		_, err := cloneDay(c, t.Context(), 1, "friday")
		wantRefusal(c, err, "holds an unfinished clone of vol0@monday")
		if _, err := cloneTo(c, 1, "friday", "test"); err == nil {
			t.Error("a server of 0.2.0 could resume it with other content")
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
				c.Must(c.Operator(0).Bookmark(t.Context(), "vol0", client.BookmarkRequest{Name: "monday", Remove: true}))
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

func TestRestoreReplacesNoRunningRestoreAndNoClone(t *testing.T) {
	b := &archivetest.Bucket{Rand: servertest.Seeded(t), Objects: map[string]archivetest.Object{}, Logf: func(string, ...any) {}}
	with := func(o *server.Options) {
		o.Archive, o.Rand, o.PeerTimeout = &uploader.Options{Store: b.At(int(o.ID[0] - 'a'))}, rand.Uint64, 10*time.Second
	}
	withTwoDays(t, false, with, func(t *testing.T, c *servertest.Cluster) {
		time.Sleep(time.Minute) // virtual time
		c.AwaitArchive(0)
		c.PutDay("vol0", "sunday", "sunday")
		sunday := fmt.Sprint(uint64(c.Vol(0).State().Committed))
		c.PutDay("vol0", "easter", "easter")
		time.Sleep(time.Minute) // virtual time
		c.AwaitArchive(0)
		restore := func(ctx context.Context, i int, volume, to string) (client.FromArchiveReport, error) {
			return c.Operator(i).FromArchive(ctx, volume, client.FromArchiveRequest{Volume: "vol0", To: to})
		}

		c.Must(c.Operator(0).Create(t.Context(), "old", client.CreateRequest{SizeBytes: c.Volume.Size, Servers: []string{"a", "b", "c"}}))
		b.SetFaults(archivetest.Faults{Slow: time.Minute}, 0)
		ctx, cancel := context.WithCancel(t.Context())
		var first sync.WaitGroup
		first.Go(func() { _, _ = restore(ctx, 0, "old", "") })
		for table := map[string]record.Seq{}; len(table) == 0; time.Sleep(time.Second) { // virtual time
			table, _ = c.Servers[1].Volume("old").Writers(ctx)
		}
		_, err := restore(t.Context(), 1, "old", sunday)
		wantRefusal(c, err, "another command, at server a, is filling volume old")
		cancel()
		first.Wait()
		b.SetFaults(archivetest.Faults{}, 0)

		c.Must(restore(t.Context(), 1, "old", sunday)) // an unfinished restore may give way to another moment
		c.WantDay(0, "old", "sunday")
		c.Must(restore(t.Context(), 2, "old", "")) // and so may a finished one
		c.WantDay(0, "old", "easter")

		c.Before("draft", func() {
			_, err := restore(t.Context(), 1, "test.partial", "")
			wantRefusal(c, err, "is filling volume test.partial with a clone")
		})
		c.Must(cloneDay(c, t.Context(), 0, "monday"))
		_, err = restore(t.Context(), 1, "test", "")
		wantRefusal(c, err, "holds a complete clone")
		c.WantDay(0, "test", "monday")
	})
}

func TestDrillRemovesItsOwnScratchVolumeOnly(t *testing.T) {
	withArchive(t, func(t *testing.T, c *servertest.Cluster, b *archivetest.Bucket) {
		done := startSlowDrill(c, t.Context(), b)
		name := scratch(c).Name()
		c.Must(c.Operator(0).Rename(t.Context(), name, client.RenameRequest{To: "moved"}))
		other, err := c.Operator(0).Create(t.Context(), "other", client.CreateRequest{SizeBytes: c.Volume.Size, Servers: []string{"a", "b"}})
		c.Must(nil, err)
		c.Before("remove", func() {
			time.Sleep(30 * time.Second) // virtual time, until the old name is free
			c.Must(c.Operator(0).Rename(t.Context(), "other", client.RenameRequest{To: name}))
		})
		if r := <-done; !r.Passed || c.Servers[0].Volume("moved") != nil || scratch(c) == nil || scratch(c).UUID().String() != other.UUID {
			t.Fatalf("the drill (%+v) has removed the wrong volume", r)
		}
		c.PutDay(name, "monday", "x")
		_, err = drill(c, t.Context())
		wantRefusal(c, err, "has written to volume "+name)
	})
}

func TestDrillWaitsForAFormerMastersDrill(t *testing.T) {
	withArchivedVolume(t, func(t *testing.T, c *servertest.Cluster, b *archivetest.Bucket) {
		done := startSlowDrill(c, t.Context(), b)
		c.Must(c.Promote(1, replica.Promote{}))
		_, err := drill(c, t.Context())
		wantRefusal(c, err, "already running")
		if r := <-done; !r.Passed {
			t.Errorf("the first drill: %+v", r)
		}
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
