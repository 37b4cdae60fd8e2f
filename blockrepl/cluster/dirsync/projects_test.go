package dirsync

import (
	"errors"
	"reflect"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
)

var (
	shop = directory.Project{ID: "00000000000000a1", Name: "shop", Patterns: []string{"shop-*"}, Quota: client.ProjectQuota{Volumes: 1}}
	dbs  = directory.Project{ID: "00000000000000b2", Name: "dbs", Patterns: []string{"*-db"}}
)

// create creates a project, and calls between once the majority has promised its ballot.
func (n *node) create(p directory.Project, force bool, between func()) error {
	calls := 0
	return n.ChangeProjects(n.w.t.Context(), force, time.Now, func(t *directory.Metadata) ([]directory.Project, error) {
		if calls++; calls == 2 {
			between()
		}
		return directory.WithProject(t.Projects(), p)
	})
}

func TestOnlyOneOfTwoOverlappingProjectsIsCreated(t *testing.T) {
	inWorld(t, 3, func(w *world) {
		var created atomic.Int64
		var all sync.WaitGroup
		for i, p := range []directory.Project{shop, dbs, {ID: "00000000000000c3", Name: "web", Patterns: []string{"web"}}} {
			all.Go(func() {
				time.Sleep(time.Duration(i) * time.Microsecond) // the servers of this test have no random pauses
				if w.nodes[i].create(p, false, func() { time.Sleep(time.Second) }) == nil {
					created.Add(1)
				}
			})
		}
		all.Wait()
		for _, n := range w.nodes {
			if got := n.Metadata().Projects(); len(got) != 2 || created.Load() != 2 || got[1].Name != "web" {
				t.Errorf("%d commands have succeeded, and %s has %+v", created.Load(), n.id, got)
			}
		}
	})
}

func TestListOfAMinorityNeverDisplacesALaterCommand(t *testing.T) {
	inWorld(t, 3, func(w *world) {
		a := w.nodes[0]
		if err := errors.Join(a.create(shop, true, func() { a.connect(false, w.nodes...) }), w.nodes[1].create(dbs, false, func() {})); err != nil {
			t.Fatal(err)
		}
		a.connect(true, w.nodes...)
		for _, n := range w.nodes {
			if got := n.Metadata().Projects(); !reflect.DeepEqual(got, []directory.Project{dbs}) {
				t.Errorf("%s has %+v", n.id, got)
			}
		}
	})
}

func TestCommandThatIsOvertakenAfterItsPromiseDoesNotSucceed(t *testing.T) {
	inWorld(t, 3, func(w *world) {
		err := w.nodes[0].create(shop, false, func() {
			w.nodes[0].connect(false, w.nodes...) // which ends its lock
			if err := w.nodes[1].create(dbs, false, func() {}); err != nil {
				t.Error(err)
			}
			w.nodes[0].connect(true, w.nodes...)
		})
		if got := w.nodes[0].Metadata().Projects(); !errors.Is(err, ErrStored) || !reflect.DeepEqual(got, []directory.Project{dbs}) {
			t.Errorf("got %v and %+v", err, got)
		}
	})
}

// Shop and InClusterWithShop serve the tests of package quota's use of the directory. Those stand outside this package,
// because quota imports it.
var Shop = shop

// InClusterWithShop runs f on one of three servers. addElsewhere lists a volume on the other two only.
func InClusterWithShop(t *testing.T, f func(t *testing.T, d *Directory, addElsewhere func(name string))) {
	inWorld(t, 3, func(w *world) {
		if err := w.nodes[0].create(shop, false, func() {}); err != nil {
			w.t.Fatal(err)
		}
		f(w.t, w.nodes[0].Directory, func(name string) {
			for _, n := range w.nodes[1:] {
				if err := n.Merge(n.id, []directory.Entry{volume(1, name)}); err != nil {
					w.t.Error(err)
				}
			}
		})
	})
}
