package server_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/lifecycle"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	. "github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/journal/record"
)

// withWitness returns a cluster in which db has copies on a and b, and the witness c.
func withWitness(t *testing.T, change func(*Options)) *cluster {
	c := newCluster(t, 3, change)
	c.Start(0, 1, 2)
	c.AwaitHealthy(0, 1, 2)
	if err := c.create(0, "db", client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"a", "b"}, Witnesses: []string{"c"}}); err != nil {
		t.Fatal(err)
	}
	return c
}

func TestNewVolumeDoesNotShareTheImageOfARenamedWitness(t *testing.T) {
	c := withWitness(t, nil)
	if _, err := c.Servers[0].RenameVolume(t.Context(), "db", "old"); err != nil {
		t.Fatal(err)
	}
	if err := c.create(0, "db", client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"a", "c"}}); err != nil {
		t.Fatal(err)
	}
	path := c.has(2, "db").Path()
	if c.has(2, "old").Path() == path {
		t.Errorf("both volumes have the image %s", path)
	}

	// The catalog of an earlier release may have them share it.
	e, _ := c.Servers[2].Lifecycle().Entry(c.has(2, "old").ID())
	e.Image = filepath.Base(path)
	if err := c.Servers[2].Lifecycle().Keep(e); err != nil {
		t.Fatal(err)
	}
	c.Stop(2, false)
	c.Start(2)
	if db, old := c.has(2, "db").Path(), c.has(2, "old").Path(); db != path || old == path {
		t.Errorf("after a restart db has the image %s, and old has %s; want %s for db alone", db, old, path)
	}
}

func TestWitnessBecomesACopyOnlyIfItCanHaveAnImage(t *testing.T) {
	var broken atomic.Bool
	c := withWitness(t, func(o *Options) {
		o.OpenImage = func(o image.Options) (*image.Image, error) {
			if broken.Load() {
				return nil, errors.New("file too large")
			}
			return image.Open(o)
		}
	})
	db, path := c.has(0, "db"), datadir.ImageFile(c.Options(2).DataDir, "db")
	want := func(when, fromHeal, fromOperator string) {
		t.Helper()
		before, _ := filepath.Glob(filepath.Join(filepath.Dir(path), "*"))
		invite := func(byOperator bool) error {
			return servertest.ServerOf(db).Lifecycle().Invite(t.Context(), db, record.MustServerID("c"), roster.Copy, byOperator)
		}
		for i, err := range []error{invite(false), invite(true)} {
			if text := []string{fromHeal, fromOperator}[i]; (err == nil) != (text == "") || err != nil && !strings.Contains(err.Error(), text) {
				t.Errorf("%s, invitation %d: got %v, want %q", when, i, err, text)
			}
		}
		if after, _ := filepath.Glob(filepath.Join(filepath.Dir(path), "*")); !slices.Equal(before, after) {
			t.Errorf("%s: the files were %v, and are %v", when, before, after)
		}
	}
	want("in good order", "", "")
	broken.Store(true)
	want("no image can be made", "file too large", "file too large")
	broken.Store(false)

	for _, file := range []struct {
		size                   int
		fromHeal, fromOperator string
	}{{0, "", ""}, {512, "512 bytes", "512 bytes"}, {1 << 20, "has content", ""}} {
		if err := os.WriteFile(path, []byte(strings.Repeat("x", file.size)), 0o600); err != nil {
			t.Fatal(err)
		}
		want("a file is in its place", file.fromHeal, file.fromOperator)
	}
	user, err := image.Open(image.Options{Path: path})
	if err != nil {
		t.Fatal(err)
	}
	defer user.Close()
	want("the file is in use", "in use", "in use")
}

// Bug: a witness that was removed and came back got an image, and so failed with the disk of that.
func TestReturningWitnessGetsAnImageOnlyAsACopy(t *testing.T) {
	for _, role := range []string{client.RoleWitness, client.RoleCopy} {
		synctest.Test(t, func(t *testing.T) {
			var broken atomic.Bool
			c := newMemCluster(t, 3, func(o *Options) {
				open := o.OpenImage
				o.OpenImage = func(o image.Options) (*image.Image, error) {
					if broken.Load() {
						return nil, errors.New("file too large")
					}
					return open(o)
				}
			})
			c.startLinked(0, 1, 2)
			c.AwaitHealthy(0, 1, 2)
			if err := c.create(0, "db", client.CreateRequest{SizeBytes: 1 << 20, Servers: []string{"a", "b"}, Witnesses: []string{"c"}, OnDegraded: "suspend"}); err != nil {
				t.Fatal(err)
			}
			c.ConnectTo(0, "db").Write(0, []byte("x"))
			appoint := func(role string) {
				if _, err := servertest.Command[client.MemberReport](t.Context(), c.has(0, "db"), "member", `{"server":"c","role":"`+role+`"}`); err != nil {
					t.Fatal(err)
				}
			}
			appoint("")
			c.awaitOf(c.has(2, "db"), "out", func(s VolumeStatus) bool { return strings.Contains(s.Next, "--copy c") })
			if _, err := c.Servers[2].Lifecycle().RemoveWith(t.Context(), lifecycle.Removal{Name: "db", Skip: lifecycle.Forced, Copy: true}); err != nil {
				t.Fatal(err)
			}
			if role == client.RoleCopy {
				broken.Store(true)
				err := c.Servers[0].Lifecycle().Invite(t.Context(), c.has(0, "db"), record.MustServerID("c"), roster.Copy, true)
				if err == nil || !strings.Contains(err.Error(), "file too large") {
					t.Errorf("c can make no image, and its invitation has ended with %v", err)
				}
				broken.Store(false)
			}
			appoint(role)
			c.awaitOf(c.has(0, "db"), "healthy with c", func(s VolumeStatus) bool { return s.State == client.StateHealthy && len(s.Roster) == 3 })
			if has := c.has(2, "db").Image != nil; has != (role == client.RoleCopy) {
				t.Errorf("as a %s, c has an image: %v", role, has)
			}
		})
	}
}
