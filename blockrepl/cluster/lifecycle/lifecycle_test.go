package lifecycle

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/placement"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/sim/seeds"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// inWorld calls f with a cluster of n servers in a bubble, where time costs nothing.
func inWorld(t *testing.T, seed uint64, n int, f func(t *testing.T, w *world)) {
	synctest.Test(t, func(t *testing.T) {
		t.Logf("seed %d", seed)
		w := newWorld(t, seed, n)
		f(t, w)
		for _, n := range w.nodes {
			n.kill()
		}
	})
}

// create asks server i for a volume on all servers.
func (w *world) create(ctx context.Context, i int, name string) error {
	l := w.at(i).manager()
	if l == nil {
		return errDead
	}
	w.mu.Lock()
	id := record.VolumeID{byte(w.r.Uint32()), byte(w.r.Uint32()), byte(w.r.Uint32()), byte(w.r.Uint32()), 1}
	w.mu.Unlock()
	if err := l.Available(ctx, name); err != nil {
		return err
	}
	return l.Create(ctx, datadir.Entry{Name: name, UUID: id, Size: 512, Servers: w.ids(), OnDegraded: "majority"}, false, false)
}

// settle restarts the dead servers and waits until all notifications are delivered.
func (w *world) settle() {
	w.mu.Lock()
	w.deadly = 0
	w.mu.Unlock()
	for _, id := range w.ids() {
		if n := w.nodes[id]; n.manager() == nil {
			n.start()
		}
	}
	time.Sleep(2 * BirthTimeout)
}

// names returns the volume names, which must be the same on all servers.
func (w *world) names() (names []string) {
	w.t.Helper()
	for i, id := range w.ids() {
		var here []string
		w.locked(func() {
			for uuid, v := range w.nodes[id].run.set {
				here = append(here, fmt.Sprintf("%s %s %v", v.e.Name, uuid, v.e.Also))
			}
		})
		slices.Sort(here)
		if i > 0 && !slices.Equal(here, names) {
			w.t.Errorf("server %s has %q, the one before %q", id, here, names)
		}
		names = here
	}
	for i, name := range names {
		names[i], _, _ = strings.Cut(name, " ")
	}
	return names
}

// wantNoTrace removes all volumes, expires them, and checks that nothing is left.
func (w *world) wantNoTrace() {
	w.t.Helper()
	w.mu.Lock()
	w.ending = true
	w.mu.Unlock()
	for _, name := range w.names() {
		if _, err := w.at(0).manager().Remove(w.t.Context(), name, Forced); err != nil {
			w.t.Errorf("remove %s: %v", name, err)
		}
	}
	for _, id := range w.ids() {
		w.nodes[id].manager().Expire(w.t.Context(), RemovedKept)
	}
	synctest.Sleep(10 * time.Second) // for pending notifications
	for _, id := range w.ids() {
		n := w.nodes[id]
		for path := range n.files {
			if !strings.HasSuffix(path, ".new") && path != "/data/directory" { // the next writeFile overwrites it
				w.t.Errorf("server %s has %s", id, path)
			}
		}
		if len(n.records) > 0 || len(n.run.manager.entries.byID) > 0 {
			w.t.Errorf("server %s has records of %v and entries of %v", id, n.records, n.run.manager.entries.byID)
		}
	}
}

// A caller may give up just after its creation has committed.
func TestLateWithdrawalDoesNotRestartTheVolume(t *testing.T) {
	inWorld(t, 1, 3, func(t *testing.T, w *world) {
		if err := w.create(t.Context(), 0, "vol0"); err != nil {
			t.Fatal(err)
		}
		master := w.at(0)
		v := master.run.Volume("vol0").(*fakeVolume)
		if born, _ := master.manager().withdrawAll(v.e); !born {
			t.Error("a committed creation was withdrawn")
		}
		if master.run.Volume("vol0") != v {
			t.Error("the volume was restarted")
		}
	})
}

func TestRenameReachesAllServersAndFreesTheOldName(t *testing.T) {
	inWorld(t, 1, 3, func(t *testing.T, w *world) {
		ctx := t.Context()
		for _, name := range []string{"vol0", "vol1"} {
			if err := w.create(ctx, 1, name); err != nil {
				t.Fatal(err)
			}
		}
		client := w.at(2).run.Volume("vol0").(*fakeVolume)
		client.clients["vol0"] = true
		if err := rename(ctx, w.at(1).manager(), "vol0", "vol1"); !errors.Is(err, ErrExists) && !strings.Contains(err.Error(), "exists") {
			t.Errorf("renamed to the name of another volume: %v", err)
		}
		if err := rename(ctx, w.at(1).manager(), "vol0", "vol9"); err != nil {
			t.Fatal(err)
		}
		if got := w.names(); !slices.Equal(got, []string{"vol1", "vol9"}) {
			t.Errorf("volumes are %q", got)
		}
		for i := range 3 {
			if v := w.at(i).run.Volume("vol0"); v == nil || v.Name() != "vol9" {
				t.Errorf("server %d does not find the volume by its old name, which a client uses", i)
			}
		}
		err := w.create(ctx, 0, "vol0")
		if err == nil || !strings.Contains(err.Error(), "old name of vol9") {
			t.Errorf("the name of attached clients was given away: %v", err)
		}
		t.Log(err)
		w.mu.Lock()
		delete(client.clients, "vol0")
		w.mu.Unlock()
		time.Sleep(5 * time.Second)
		if err := w.create(ctx, 0, "vol0"); err != nil {
			t.Errorf("the old name is not free: %v", err)
		}
		if a, b := w.at(0).files["/data/images/vol0.img"], w.at(0).run.Volume("vol0").ID().String(); a == b {
			t.Error("both volumes have one image")
		}
		for _, name := range []string{"vol0", "vol9"} { // whose images are each other's neighbours
			if _, err := w.at(1).manager().Remove(ctx, name, Override{}); err != nil {
				t.Error(err)
			}
			if _, err := w.at(2).manager().Restore(ctx, name, false); err != nil {
				t.Error(err)
			}
		}
		for _, name := range []string{"vol0", "vol9"} {
			v := w.at(0).run.Volume(name).(*fakeVolume)
			if got := w.at(0).files[v.e.Path("/data")]; got != v.e.UUID.String() {
				t.Errorf("%s has the image of %s", name, got)
			}
		}
		w.wantNoTrace()
	})
}

func TestRenameNeedsAMajorityAndTheAbsentMemberCatchesUp(t *testing.T) {
	inWorld(t, 1, 3, func(t *testing.T, w *world) {
		if err := w.create(t.Context(), 0, "vol0"); err != nil {
			t.Fatal(err)
		}
		w.at(2).kill()
		if err := errors.Join(rename(t.Context(), w.at(1).manager(), "vol0", "vol9"), w.at(1).manager().Available(t.Context(), "vol0")); err != nil {
			t.Errorf("with two of three: %v", err)
		}
		w.at(1).kill()
		if err := rename(t.Context(), w.at(0).manager(), "vol9", "vol8"); err == nil || !strings.Contains(err.Error(), "start 1 of b, c") {
			t.Errorf("with one of three: %v", err)
		}
		w.settle()
		if got := w.names(); !slices.Equal(got, []string{"vol9"}) {
			t.Errorf("volumes are %q", got)
		}
	})
}

// A server may crash at any operation. The volumes must then be complete and equal everywhere, and removable
// without a trace.
func TestInterruptedCommandsAreFinishedOrUndone(t *testing.T) {
	seed := seeds.Next(t)
	for n := range map[bool]uint64{true: 30, false: 150}[testing.Short()] {
		inWorld(t, seed+n, 3, func(t *testing.T, w *world) {
			w.deadly = 20 + w.r.IntN(200)
			stop := make(chan struct{})
			var all, healer sync.WaitGroup
			healer.Go(func() {
				for {
					select {
					case <-stop:
						return
					case <-time.After(3 * time.Second):
					}
					for _, id := range w.ids() {
						if n := w.nodes[id]; n.manager() == nil {
							n.start()
						}
					}
				}
			})
			for c := range 4 {
				r := rand.New(rand.NewPCG(seed+n, uint64(c+1)))
				all.Go(func() { w.play(t.Context(), r, c) })
			}
			all.Wait()
			close(stop)
			healer.Wait()
			w.settle()
			w.wantNoTrace()
		})
		if t.Failed() {
			return
		}
	}
}

// play acts as a client with its own volumes, which sometimes competes for other clients' names.
func (w *world) play(ctx context.Context, r *rand.Rand, c int) {
	for range 15 {
		name, to := fmt.Sprintf("v%d-%d", c, r.IntN(2)), fmt.Sprintf("v%d-%d", r.IntN(4), r.IntN(2))
		n := w.at(r.IntN(3))
		if l := n.manager(); l != nil {
			switch r.IntN(5) { // refused commands must leave nothing behind; the final check verifies that
			case 0, 1:
				_ = w.create(ctx, r.IntN(3), name)
			case 2:
				_ = rename(ctx, l, name, to)
			case 3:
				_, _ = l.Remove(ctx, name, []Override{Forced, {}}[r.IntN(2)])
			case 4:
				_, _ = l.Restore(ctx, name, false)
			}
		}
		time.Sleep(time.Duration(r.IntN(3000)) * time.Millisecond)
	}
}

// Bug: a server died after it had removed its copy, but before its directory was saved or spread. The directory then
// called the volume new for good, and the other members kept it running.
func TestRemovalOfANewVolumeOutlastsALostDirectoryEntry(t *testing.T) {
	inWorld(t, 1, 3, func(t *testing.T, w *world) {
		a := w.at(0).manager()
		e := datadir.Entry{Name: "vol0", UUID: record.VolumeID{1}, Size: 512, Servers: w.ids(), OnDegraded: "majority"}
		d := directory.Volume{ID: e.UUID, Naming: directory.Naming{Name: e.Name, State: directory.New}, Size: e.Size}
		d.Seats = directory.SeatsOf(&roster.Roster{Members: roster.Members(roster.Copy, e.Servers...)})
		a.Directory.Tell(t.Context(), w.ids(), d.Entry())
		if err := a.createOnInitialMembers(t.Context(), e, false); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		e.Change, e.Members = 1, w.ids()
		if err := a.removeHere(a.Server.ByID(e.UUID), &e); err != nil {
			t.Fatal(err)
		}
		w.settle()
		if names := w.names(); len(names) > 0 {
			t.Errorf("the servers still run %q", names)
		}
	})
}

func TestImagePathAfterRename(t *testing.T) {
	e := datadir.Entry{Name: "a"}
	before := e.Path("/d")
	e.Rename("b")
	e.Rename("c")
	if got := e.Path("/d"); got != before || filepath.Base(got) != "a.img" || e.Names()[0] != "a" {
		t.Errorf("the image of %s, first %s, is at %s, was at %s", e.Name, e.Names()[0], got, before)
	}
}

// A rename died after one server had stored it, and the others gave the name away.
func TestRenameIsUndoneIfNameIsTakenConcurrently(t *testing.T) {
	inWorld(t, 1, 3, func(t *testing.T, w *world) {
		ctx := t.Context()
		if err := errors.Join(w.create(ctx, 0, "vol0"), w.create(ctx, 0, "vol9")); err != nil {
			t.Fatal(err)
		}
		a := w.at(0).manager()
		d, _ := a.listing(w.at(0).run.Volume("vol0").ID())
		d.Change, d.Name, d.Also, d.Pending = d.Change+1, "vol9", []string{"vol0"}, true
		a.put(d)
		if id, err := a.Identify(ctx, "vol9"); err != nil || id == d.ID {
			t.Errorf("the pending name opens %v: %v", id, err)
		}
		w.settle()
		if now, _ := a.listing(d.ID); now.Pending || now.Name != "vol0" || !slices.Equal(w.names(), []string{"vol0", "vol9"}) {
			t.Errorf("the entry is %+v, and the volumes are %q", now, w.names())
		}
	})
}

// A full disk needs the space of removed volumes before their seven days are over.
func TestRemovedVolumeCanBePurgedByName(t *testing.T) {
	inWorld(t, 1, 3, func(t *testing.T, w *world) {
		ctx := t.Context()
		for range 2 {
			if err := w.create(ctx, 0, "vol0"); err != nil {
				t.Fatal(err)
			}
			if kept, err := w.at(1).manager().Remove(ctx, "vol0", Forced); err != nil || !kept {
				t.Fatalf("kept %v: %v", kept, err)
			}
			time.Sleep(time.Second)
		}
		if _, err := w.at(0).manager().Remove(ctx, "vol0", Forced); !errors.Is(err, ErrNotFound) {
			t.Errorf("by the name that it had: %v", err)
		}
		w.mu.Lock()
		w.ending = true // records may go
		w.mu.Unlock()
		for i, e := range w.at(0).manager().Removed() {
			if _, err := w.at(i).manager().Remove(ctx, e.Aside(e.Name), Forced); err != nil {
				t.Error(err)
			}
			for _, id := range w.ids() {
				n := w.nodes[id]
				if left := len(n.manager().Removed()); left != 1-i || len(n.records) != left || n.manager().IsThere(e.Aside(e.Path("/data"))) {
					t.Errorf("server %s keeps %d volumes, and records of %v", id, left, n.records)
				}
			}
		}
		w.wantNoTrace()
	})
}

// Bug: writes between the check for a blank volume and its shutdown were dropped.
func TestVolumeCreatedDuringRemovalIsKept(t *testing.T) {
	inWorld(t, 1, 3, func(t *testing.T, w *world) {
		l, e := w.at(0).manager(), datadir.Entry{Name: "vol0", UUID: record.VolumeID{7}, Size: 512, Servers: w.ids(), OnDegraded: "majority"}
		if _, err := addPart.Call(t.Context(), l.Relay, l.ID, createRequest{subject: subject{e}}); err != nil {
			t.Fatal(err)
		}
		w.before = func() { w.born[e.UUID] = true }
		if kept, err := l.Remove(t.Context(), e.Name, Forced); err != nil || !kept {
			t.Errorf("kept %v: %v", kept, err)
		}
		now, _ := l.Entry(e.UUID)
		if !w.at(0).records[e.UUID] || !l.IsThere(e.Aside(e.Path("/data"))) || now.Left < RemovedKept-time.Second {
			t.Errorf("it is gone, with what was written: %+v", now)
		}
	})
}

// Bug: server c crashed during a refused creation, missed the withdrawal, and kept the name.
func TestLeftoverOfRefusedCreationBlocksNothing(t *testing.T) {
	inWorld(t, 1, 3, func(t *testing.T, w *world) {
		e := datadir.Entry{Name: "vol0", UUID: record.VolumeID{7}, Size: 512, Servers: w.ids(), OnDegraded: "majority"}
		if _, err := addPart.Call(t.Context(), w.at(2).run.relay, w.at(2).id, createRequest{subject: subject{e}}); err != nil {
			t.Fatal(err)
		}
		if err := w.create(t.Context(), 0, "vol0"); err == nil || !strings.Contains(err.Error(), "exists") {
			t.Errorf("a volume that may just be created there gives way: %v", err)
		}
		for range 3 {
			w.at(2).kill()
			w.at(2).start()
		}
		if err := w.create(t.Context(), 0, "vol0"); err != nil {
			t.Error(err)
		}
		w.wantNoTrace()
	})
}

func TestPlaceSkipsServersThatRefuse(t *testing.T) {
	inWorld(t, 1, 5, func(t *testing.T, w *world) {
		place := func() (datadir.Entry, error) {
			var servers []placement.Server
			for i := range 5 {
				servers = append(servers, placement.Server{ID: w.at(i).id.String(), Load: placement.Load{Masters: i}})
			}
			e := datadir.Entry{Name: "vol0", UUID: record.VolumeID{7}, Size: 512, OnDegraded: "suspend"}
			err := w.at(4).manager().Place(t.Context(), &e, 0, false, servers, rand.New(rand.NewPCG(1, 1)))
			return e, err
		}
		w.at(0).kill()
		w.at(1).kill()
		e, err := place()
		if want := []record.ServerID{w.at(2).id, w.at(3).id, w.at(4).id}; err != nil || !slices.Equal(e.Servers, want) {
			t.Errorf("placed on %v, want %v; %v", e.Servers, want, err)
		}
		w.at(2).kill()
		if e, err := place(); err != nil || !slices.Equal(e.Servers[:2], []record.ServerID{w.at(3).id, w.at(4).id}) {
			t.Errorf("with two servers left: placed on %v; %v", e.Servers, err)
		}
		w.at(3).kill()
		if _, err := place(); err == nil || !strings.Contains(err.Error(), "needs 3 servers, but only 1") {
			t.Errorf("with one server left: %v", err)
		}
	})
}
