package server

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/archiver"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Commands of several steps meet other commands, and names that pass to other volumes.

// apiTransport delivers a client's requests to a server's API.
type apiTransport struct{ API }

func (a apiTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	rec := httptest.NewRecorder()
	a.ServeHTTP(rec, r.Clone(r.Context()))
	return rec.Result(), nil
}

func (c *cluster) operator(i int) *client.Client {
	return client.NewWithTransport("test", apiTransport{apiOf(c.servers[i])})
}

// filter shows every request between servers to see, which returns false to hide the route.
func (c *cluster) filter(see func(*http.Request) bool) {
	for _, s := range c.servers {
		api := apiOf(s)
		s.SetHandler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if see(r) {
				api.ServeHTTP(w, r)
			} else {
				http.NotFound(w, r)
			}
		}))
	}
}

// before runs do once, before the first request whose path ends in step. Paths that contain hidden get no answer
// but "not found".
func (c *cluster) before(step string, do func(), hidden ...string) {
	var done atomic.Bool
	c.t.Cleanup(func() {
		if !done.Load() {
			c.t.Errorf("no step %s was seen", step)
		}
	})
	c.filter(func(r *http.Request) bool {
		if strings.HasSuffix(r.URL.Path, "/"+step) && !done.Swap(true) {
			do()
		}
		return !slices.ContainsFunc(hidden, func(part string) bool { return strings.Contains(r.URL.Path, part) })
	})
}

func (c *cluster) must(_ any, err error) {
	c.t.Helper()
	if err != nil {
		c.t.Error(err)
	}
}

// putDay writes a day's name into a volume, and takes a bookmark.
func (c *cluster) putDay(volume, day, bookmark string) {
	cl := c.connectTo(0, volume)
	cl.write(0, []byte(day))
	cl.Leave()
	cl.Close()
	c.must(c.operator(0).Bookmark(c.t.Context(), volume, client.BookmarkRequest{Name: bookmark}))
}

func (c *cluster) wantDay(i int, volume, day string) {
	c.t.Helper()
	cl := c.connectTo(i, volume)
	defer cl.Close()
	if cl.Leave(); !bytes.Equal(cl.read(0, len(day)), []byte(day)) {
		c.t.Errorf("%s holds %q, want %q", volume, cl.read(0, len(day)), day)
	}
}

const noDay = "\x00\x00\x00\x00\x00\x00"

func (c *cluster) wantRefusal(err error, text string) {
	c.t.Helper()
	if e, ok := errors.AsType[*client.CommandError](err); !ok || e.Code != client.CodeRefused || !strings.Contains(e.Error(), text) {
		c.t.Errorf("got %v, want a refusal with %q", err, text)
	}
}

func (c *cluster) cloneDay(ctx context.Context, i int, at string) (client.CloneReport, error) {
	return c.operator(i).Clone(ctx, "vol0", client.CloneRequest{At: at, To: "test"}, nil)
}

// withTwoDays runs f on three servers whose volume has the bookmarks monday and friday.
func withTwoDays(t *testing.T, shared bool, change func(*Options), f func(t *testing.T, c *cluster)) {
	inBubble(t, 3, change, func(t *testing.T, c *cluster) {
		c.volume.Shared = shared
		c.start(0, 1, 2)
		c.putDay("vol0", "monday", "monday")
		c.putDay("vol0", "friday", "friday")
		f(t, c)
	})
}

// passName renames a volume to "moved", and gives its name to a new one.
func (c *cluster) passName(name string, servers ...string) {
	ctx := c.t.Context()
	c.must(c.operator(0).Rename(ctx, name, client.RenameRequest{To: "moved"}))
	c.must(c.operator(0).Create(ctx, name, client.CreateRequest{SizeBytes: c.volume.Size, Servers: servers}))
}

func TestOneOfTwoClonesToOneNameIsRefused(t *testing.T) {
	for _, race := range []struct{ step, second string }{{"reserve", "friday"}, {"fill", "friday"}, {"fill", "monday"}, {"rename", "friday"}} {
		withTwoDays(t, false, nil, func(t *testing.T, c *cluster) {
			var second error
			c.before(race.step, func() { _, second = c.cloneDay(t.Context(), 1, race.second) })
			_, first := c.cloneDay(t.Context(), 0, "monday")
			if (first == nil) == (second == nil) {
				t.Fatalf("%+v: the clones end with %v and %v", race, first, second)
			}
			if _, advised := errors.AsType[*client.CloneError](cmp.Or(first, second)); advised {
				t.Errorf("%+v: the loser takes the partial volume for its own", race)
			}
			c.wantDay(2, "test", map[bool]string{true: "monday", false: race.second}[first == nil])
		})
	}
}

func TestInterruptedCloneIsResumedOnlyWithItsOwnContent(t *testing.T) {
	withTwoDays(t, false, nil, func(t *testing.T, c *cluster) {
		ctx, cancel := context.WithCancel(t.Context())
		c.before("fill", cancel)
		if _, err := c.cloneDay(ctx, 0, "monday"); err == nil {
			t.Fatal("the clone was not interrupted")
		}
		for i := range c.servers {
			c.kill(i)
		}
		c.start(0, 1, 2)
		c.awaitHealthy(0, 1, 2)
		_, err := c.cloneDay(t.Context(), 1, "friday")
		c.wantRefusal(err, "holds an unfinished clone of vol0@monday")
		if _, err := c.cloneTo(1, "friday", "test"); err == nil {
			t.Error("a server of 0.2.0 could resume it with other content")
		}
		c.must(c.cloneDay(t.Context(), 2, "monday"))
		c.wantDay(0, "test", "monday")
	})
}

// The server of the first run seems dead, and the bookmark's name has passed to another moment.
func TestCloneThatWasTakenOverStops(t *testing.T) {
	for _, shared := range []bool{false, true} {
		withTwoDays(t, shared, nil, func(t *testing.T, c *cluster) {
			c.before("fill", func() {
				c.must(c.operator(0).Bookmark(t.Context(), "vol0", client.BookmarkRequest{Name: "monday", Remove: true}))
				c.putDay("vol0", "sunday", "monday")
				c.must(c.cloneDay(t.Context(), 1, "monday"))
			}, "/jobs/")
			_, err := c.cloneDay(t.Context(), 0, "monday")
			c.wantRefusal(err, "another command has taken over")
			c.wantDay(0, "test", "sunday")
		})
	}
}

// Both sources have a bookmark at the same number. Server c reads from its peers.
func TestCloneFollowsItsSourceWhenTheNamePassesOn(t *testing.T) {
	for _, servers := range [][]string{{"a"}, {"c"}} {
		inBubble(t, 3, nil, func(t *testing.T, c *cluster) {
			c.start(0, 1, 2)
			c.must(c.operator(0).Create(t.Context(), "src", client.CreateRequest{SizeBytes: c.volume.Size, Servers: []string{"a", "b"}}))
			c.putDay("src", "monday", "x")
			step := map[string]string{"a": "fill", "c": "past"}[servers[0]]
			c.before(step, func() {
				c.passName("src", "a", "b")
				c.putDay("src", "friday", "x")
			})
			c.must(c.operator(2).Clone(t.Context(), "src", client.CloneRequest{At: "x", To: "test", Servers: servers}, nil))
			c.wantDay(int(servers[0][0]-'a'), "test", "monday")
		})
	}
}

func TestCloneLeavesANewVolumeOfItsPartialNameAlone(t *testing.T) {
	for _, step := range []string{"fill", "rename"} {
		withTwoDays(t, false, nil, func(t *testing.T, c *cluster) {
			c.before(step, func() { c.passName("test.partial", "a", "b", "c") })
			c.must(c.cloneDay(t.Context(), 0, "monday"))
			c.wantDay(0, "test", "monday")
			c.wantDay(0, "test.partial", noDay)
		})
	}
	withTwoDays(t, false, nil, func(t *testing.T, c *cluster) {
		c.before("fill", func() {
			c.must(c.operator(0).Remove(t.Context(), "test.partial", client.RemoveRequest{}))
			c.must(c.operator(0).Create(t.Context(), "test.partial", client.CreateRequest{SizeBytes: c.volume.Size}))
		})
		_, err := c.cloneDay(t.Context(), 0, "monday")
		if _, advised := errors.AsType[*client.CloneError](err); err == nil || advised {
			t.Errorf("got %v, want an error that names no volume to remove", err)
		}
		c.wantDay(0, "test.partial", noDay)
	})
}

func TestCloneWorksOnServersThatCannotReserve(t *testing.T) {
	withTwoDays(t, false, nil, func(t *testing.T, c *cluster) {
		c.before("reserve", func() {}, "/reserve")
		c.must(c.cloneDay(t.Context(), 0, "monday"))
		c.wantDay(0, "test", "monday")
	})
}

func TestRestoreReplacesNoRunningRestoreAndNoClone(t *testing.T) {
	b := &simBucket{r: seeded(t), objects: map[string]simObject{}, logf: func(string, ...any) {}}
	with := func(o *Options) {
		o.Archive, o.Rand, o.PeerTimeout = &archiver.Options{Store: simStore{b, int(o.ID[0] - 'a')}}, rand.Uint64, 10*time.Second
	}
	withTwoDays(t, false, with, func(t *testing.T, c *cluster) {
		time.Sleep(time.Minute) // virtual time
		c.awaitArchive(0)
		c.putDay("vol0", "sunday", "sunday")
		sunday := fmt.Sprint(c.vol(0).Committed())
		c.putDay("vol0", "easter", "easter")
		time.Sleep(time.Minute) // virtual time
		c.awaitArchive(0)
		restore := func(ctx context.Context, i int, volume, to string) (client.FromArchiveReport, error) {
			return c.operator(i).FromArchive(ctx, volume, client.FromArchiveRequest{Volume: "vol0", To: to})
		}

		c.must(c.operator(0).Create(t.Context(), "old", client.CreateRequest{SizeBytes: c.volume.Size, Servers: []string{"a", "b", "c"}}))
		b.setFaults(storeFaults{slow: time.Minute}, 0)
		ctx, cancel := context.WithCancel(t.Context())
		var first sync.WaitGroup
		first.Go(func() { _, _ = restore(ctx, 0, "old", "") })
		for table := map[string]record.Seq{}; len(table) == 0; time.Sleep(time.Second) { // virtual time
			table, _ = c.servers[1].Volume("old").Writers(ctx)
		}
		_, err := restore(t.Context(), 1, "old", sunday)
		c.wantRefusal(err, "another command, at server a, is filling volume old")
		cancel()
		first.Wait()
		b.setFaults(storeFaults{}, 0)

		c.must(restore(t.Context(), 1, "old", sunday)) // an unfinished restore may give way to another moment
		c.wantDay(0, "old", "sunday")
		c.must(restore(t.Context(), 2, "old", "")) // and so may a finished one
		c.wantDay(0, "old", "easter")

		c.before("fill", func() {
			_, err := restore(t.Context(), 1, "test.partial", "")
			c.wantRefusal(err, "is filling volume test.partial with a clone")
		})
		c.must(c.cloneDay(t.Context(), 0, "monday"))
		_, err = restore(t.Context(), 1, "test", "")
		c.wantRefusal(err, "holds a complete clone")
		c.wantDay(0, "test", "monday")
	})
}

func TestDrillRemovesItsOwnScratchVolumeOnly(t *testing.T) {
	withArchive(t, func(t *testing.T, c *cluster, b *simBucket) {
		done := c.startSlowDrill(t.Context(), b)
		name := c.scratch().Name()
		c.must(c.operator(0).Rename(t.Context(), name, client.RenameRequest{To: "moved"}))
		other, err := c.operator(0).Create(t.Context(), "other", client.CreateRequest{SizeBytes: c.volume.Size, Servers: []string{"a", "b"}})
		c.must(nil, err)
		c.before("remove", func() {
			time.Sleep(30 * time.Second) // virtual time, until the old name is free
			c.must(c.operator(0).Rename(t.Context(), "other", client.RenameRequest{To: name}))
		})
		if r := <-done; !r.Passed || c.servers[0].Volume("moved") != nil || c.scratch() == nil || c.scratch().UUID().String() != other.UUID {
			t.Fatalf("the drill (%+v) has removed the wrong volume", r)
		}
		c.putDay(name, "monday", "x")
		_, err = c.drill(t.Context())
		c.wantRefusal(err, "has written to volume "+name)
	})
}

func TestDrillWaitsForThatOfAFormerMaster(t *testing.T) {
	withArchivedVolume(t, func(t *testing.T, c *cluster, b *simBucket) {
		done := c.startSlowDrill(t.Context(), b)
		c.must(c.promote(1, replica.Promote{}))
		_, err := c.drill(t.Context())
		c.wantRefusal(err, "already running")
		if r := <-done; !r.Passed {
			t.Errorf("the first drill: %+v", r)
		}
	})
}

func TestGroupBookmarkFollowsAVolumeWhoseNamePassesOn(t *testing.T) {
	inBubble(t, 1, nil, func(t *testing.T, c *cluster) {
		c.start(0)
		c.must(c.operator(0).Create(t.Context(), "log", client.CreateRequest{SizeBytes: c.volume.Size, Servers: []string{"a"}}))
		c.before("step", func() { c.passName("log", "a") })
		c.must(c.operator(0).GroupBookmark(t.Context(), client.GroupBookmarkRequest{Name: "x", Volumes: []string{"vol0", "log"}}))
		for name, want := range map[string]int{"vol0": 1, "moved": 1, "log": 0} {
			if list, err := c.operator(0).Bookmarks(t.Context(), name); len(list.Bookmarks) != want || err != nil {
				t.Errorf("%s has bookmarks %v (%v), want %d", name, list.Bookmarks, err, want)
			}
		}
	})
}

// Server c lacks the volume and b does not lead it, so the command is forwarded twice.
func TestCommandWithAUUIDReachesNoNamesake(t *testing.T) {
	inBubble(t, 3, nil, func(t *testing.T, c *cluster) {
		c.start(0, 1, 2)
		first, err := c.operator(0).Create(t.Context(), "db", client.CreateRequest{SizeBytes: c.volume.Size, Servers: []string{"a", "b"}})
		c.must(nil, err)
		c.putDay("db", "monday", "x")
		c.putDay("db", "friday", "y")
		c.passName("db", "a", "b", "c")
		c.putDay("db", "sunday", "x")
		c.putDay("db", "easter", "y")
		bound := c.operator(2)
		bound.UUID = first.UUID
		c.must(bound.Rollback(t.Context(), "db", client.RollbackRequest{To: "x", Force: true}))
		c.wantDay(0, "moved", "monday")
		c.must(bound.Remove(t.Context(), "db", client.RemoveRequest{Force: true}))
		for _, bound.UUID = range []string{first.UUID, "malformed"} {
			if _, err := bound.Remove(t.Context(), "db", client.RemoveRequest{Force: true}); err == nil {
				t.Errorf("uuid %s: a removal fell back to the name", bound.UUID)
			}
		}
		c.wantDay(0, "db", "easter")
		c.must(c.operator(0).Presence(t.Context(), "db", "")) // an empty uuid is none
	})
}
