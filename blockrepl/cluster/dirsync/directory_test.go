package dirsync

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/backupmeta"
	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir/datadirtest"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// world is a cluster of directories, whose links the test switches.
type world struct {
	t     *testing.T
	nodes []*node
	asked atomic.Int64
	mu    sync.Mutex
	links map[[2]record.ServerID]uint64
	last  uint64
}

type node struct {
	*Directory
	w      *world
	id     record.ServerID
	files  datadirtest.Files
	jobs   *jobs.Runner
	random atomic.Uint64                       // what Options.Rand returns
	loses  atomic.Pointer[func(*Request) bool] // if set, it chooses the requests of this node that never arrive
	deaf   atomic.Bool                         // the node receives no promises, so its digest never agrees
}

func inWorld(t *testing.T, n int, f func(*world)) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t, links: map[[2]record.ServerID]uint64{}}
		for i := range n {
			w.nodes = append(w.nodes, &node{w: w, id: record.MustServerID(fmt.Sprint("s", i)), files: datadirtest.Files{FS: vfs.NewMem()}})
		}
		for _, n := range w.nodes {
			n.start()
			defer n.stop()
		}
		for _, n := range w.nodes {
			n.connect(true, w.nodes...)
		}
		f(w)
	})
}

func (n *node) start() {
	began := time.Now()
	n.jobs = jobs.New(slog.New(slog.DiscardHandler))
	d, err := Open(Options{ID: n.id, Host: n, Jobs: n.jobs, Data: "/", Files: n.files, PeerTimeout: time.Second, Rand: n.random.Load,
		Clock: func() time.Duration { return time.Since(began) }, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		n.w.t.Fatal(err)
	}
	n.Directory = d
	n.jobs.Start()
}

func (n *node) stop() {
	n.connect(false, n.w.nodes...)
	n.jobs.Stop()
	n.Close()
}

func (n *node) connect(up bool, others ...*node) {
	for _, o := range others {
		n.w.mu.Lock()
		n.w.last++
		for _, key := range [][2]record.ServerID{{n.id, o.id}, {o.id, n.id}} {
			if n.w.links[key] = 0; up {
				n.w.links[key] = n.w.last
			}
		}
		n.w.mu.Unlock()
		n.LinkUp()
		o.LinkUp()
	}
	synctest.Wait()
}

func (n *node) Others() (ids []record.ServerID) {
	for _, o := range n.w.nodes {
		if o != n {
			ids = append(ids, o.id)
		}
	}
	return ids
}

func (n *node) Link(id record.ServerID) directory.Link {
	n.w.mu.Lock()
	defer n.w.mu.Unlock()
	return directory.Link{Session: n.w.links[[2]record.ServerID{n.id, id}]}
}

func (n *node) Ask(ctx context.Context, to record.ServerID, q *Request) (Reply, error) {
	if n.Link(to).Session == 0 {
		return Reply{}, errors.New("no link")
	}
	if loses := n.loses.Load(); loses != nil && (*loses)(q) {
		return Reply{}, errors.New("the request is lost")
	}
	n.w.asked.Add(1)
	var sent Request
	b, _ := json.Marshal(q)
	if err := json.Unmarshal(b, &sent); err != nil {
		return Reply{}, err
	}
	receiver := n.w.nodes[slices.IndexFunc(n.w.nodes, func(o *node) bool { return o.id == to })]
	sent.Entries = slices.DeleteFunc(sent.Entries, receiver.ignores)
	r, err := receiver.Serve(ctx, n.id, &sent)
	r.Entries = slices.DeleteFunc(r.Entries, n.ignores)
	return r, err
}

func (n *node) ignores(e directory.Entry) bool {
	return n.deaf.Load() && directory.As[directory.Promise](e) != nil
}

func volume(id int, name string) directory.Entry {
	return directory.Volume{ID: record.VolumeID{1, byte(id), byte(id >> 8)}, Naming: directory.Naming{Name: name, State: directory.Living}}.Entry()
}

func claimOf(e directory.Entry) directory.Claim {
	return directory.Claim{Name: e.Volume.Name, Volume: e.Volume.ID}
}

func is[E error](err error) bool {
	_, ok := errors.AsType[E](err)
	return ok
}

func TestCommitNeedsAMajorityOrForce(t *testing.T) {
	inWorld(t, 3, func(w *world) {
		a, b, c := w.nodes[0], w.nodes[1], w.nodes[2]
		a.connect(false, b, c)
		if err := a.Commit(w.t.Context(), false, volume(1, "v")); !is[*directory.NoMajorityError](err) || a.Metadata().Len() > 0 {
			t.Fatalf("got %v and %d entries", err, a.Metadata().Len())
		}
		if err := errors.Join(a.Commit(w.t.Context(), true, volume(1, "v")), b.Commit(w.t.Context(), false, volume(2, "w"))); err != nil {
			t.Fatal(err)
		}
		if stored, _ := Read("/", c.files); stored.Len() != 1 {
			t.Errorf("the second server of the majority has %d entries on disk", stored.Len())
		}
		a.connect(true, b, c)
		for _, n := range w.nodes {
			if n.Metadata().Len() != 2 {
				t.Errorf("%s has %d entries after the links came up", n.id, n.Metadata().Len())
			}
		}
	})
}

// Bug: the command was refused, although the peer had stored the change.
func TestCommitThatOnlyAPeerStoresIsNoRefusal(t *testing.T) {
	inWorld(t, 2, func(w *world) {
		a, b := w.nodes[0], w.nodes[1]
		var full atomic.Bool
		a.stop()
		a.files.FS = errorfs.Wrap(a.files.FS, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if full.Load() && op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
				return syscall.ENOSPC
			}
			return nil
		}))
		a.start()
		a.connect(true, b)
		full.Store(true)
		if err := a.Commit(w.t.Context(), false, volume(1, "v")); !errors.Is(err, ErrStored) || b.Metadata().Len() != 1 {
			t.Errorf("got %v, and the peer has %d entries", err, b.Metadata().Len())
		}
	})
}

func TestChangeCostsOneMessageAPeerAndPassesABrokenLink(t *testing.T) {
	inWorld(t, 12, func(w *world) {
		time.Sleep(time.Hour)
		first, last := w.nodes[0], w.nodes[11]
		first.connect(false, last)
		before, changed := w.asked.Load(), make(chan struct{})
		last.Watch(sync.OnceFunc(func() { close(changed) }))
		if err := first.Put(volume(1, "v")); err != nil {
			t.Fatal(err)
		}
		if synctest.Wait(); w.asked.Load()-before != 10 {
			t.Errorf("%d messages, want 10", w.asked.Load()-before)
		}
		select {
		case <-changed:
		case <-time.After(2 * pauseTimeoutsMax * time.Second):
			t.Error("the change has not reached the server without a link")
		}
	})
}

func TestTwoCommandsCannotGetOneName(t *testing.T) {
	inWorld(t, 3, func(w *world) {
		a, b, c := w.nodes[0], w.nodes[1], w.nodes[2]
		a.connect(false, c)
		first, second := volume(1, "v"), volume(2, "v")
		if _, err := a.Claim(w.t.Context(), false, claimOf(first)); err != nil {
			t.Fatal(err)
		}
		if _, err := c.Claim(w.t.Context(), false, claimOf(second)); !is[*directory.TakenError](err) {
			t.Fatalf("a second claim: %v", err)
		}
		a.connect(false, b) // as in a crash, which frees the claim
		if err := c.CommitNames(w.t.Context(), false, []directory.Claim{claimOf(second)}, second); err != nil {
			t.Fatal(err)
		}
		a.connect(true, b)
		if err := a.CommitNames(w.t.Context(), false, []directory.Claim{claimOf(first)}, first); !is[*directory.TakenError](err) {
			t.Fatalf("the first command: %v", err)
		}
	})
}

func TestDamagedFileIsRefilledBeforeItsServerCounts(t *testing.T) {
	inWorld(t, 3, func(w *world) {
		a := w.nodes[0]
		var many []directory.Entry
		for i := range 2 * batchMax {
			many = append(many, volume(i, fmt.Sprint("v", i)))
		}
		if err := errors.Join(a.Put(many...), a.Flush(w.t.Context())); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		a.stop()
		f, _ := a.files.Open(Path("/"))
		if _, err := f.WriteAt(bytes.Repeat([]byte{0}, 70000), 500); errors.Join(err, f.Close()) != nil {
			t.Fatal(err)
		}
		a.start()
		if synctest.Wait(); a.Merged() || a.Metadata().Len() == 0 || a.Metadata().Len() == len(many) {
			t.Fatalf("merged: %v, with %d entries", a.Merged(), a.Metadata().Len())
		}
		a.connect(true, w.nodes...)
		a.stop()
		if a.start(); !a.Merged() || a.Metadata().Len() != len(many) {
			t.Errorf("merged: %v, with %d entries", a.Merged(), a.Metadata().Len())
		}
	})
}

func TestFileGrowsByItsChangesAndShrinksAgain(t *testing.T) {
	inWorld(t, 1, func(w *world) {
		a, shrank, size := w.nodes[0], 0, int64(0)
		for i := range outdatedMin + 10 {
			e := volume(1, "v")
			e.Volume.Change = uint64(i)
			if err := a.Commit(w.t.Context(), false, e); err != nil {
				t.Fatal(err)
			}
			st, _ := a.files.FS.Stat(Path("/"))
			if st.Size() <= size {
				shrank++
			}
			size = st.Size()
		}
		if shrank != 1 {
			t.Errorf("the file was rewritten %d times, want once", shrank)
		}
	})
}

func TestFormat1IsReadAndALaterOneIsRefused(t *testing.T) {
	b, err := os.ReadFile("testdata/format1")
	dir := t.TempDir()
	if err != nil || os.WriteFile(filepath.Join(dir, "directory"), b, 0o600) != nil {
		t.Fatal(err)
	}
	d, err := Open(Options{Jobs: jobs.New(nil), Data: dir, Files: datadir.OSFiles{}, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	s, _ := d.Metadata().Server(record.MustServerID("b"))
	if v := d.Metadata().Holders("old"); !d.Merged() || len(v) != 1 || v[0].Name != "v" || len(v[0].Members) != 1 || s.State != directory.Retired || !s.Draining ||
		s.Place["zone"] != "z" || d.Metadata().Revokes(directory.Certificate{Serial: "1f", Name: "c"}) == nil {
		t.Errorf("read %+v and %+v", v, s)
	}
	if c, _ := d.Metadata().Credential(s.ID); c.Ends.Year() != 2031 || d.Metadata().Revokes(directory.Certificate{Role: "client", Name: "db", Issued: c.Issued}) == nil {
		t.Errorf("read %+v and %+v", c, d.Metadata().Revocations())
	}
	if err := os.WriteFile(filepath.Join(dir, "directory"), appendLine(nil, line{Format: format + 1}), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Read(dir, datadir.OSFiles{}); err == nil {
		t.Error("a later format is read")
	}
}

func TestMasterThatAdmitsAServerVetoesItsRetirement(t *testing.T) {
	inWorld(t, 5, func(w *world) {
		a, master, e := w.nodes[0], w.nodes[3], w.nodes[4]
		release, err := master.Admit(record.VolumeID{1}, e.id)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := a.ClaimRetirement(w.t.Context(), true, e.id); !is[*directory.TakenError](err) {
			t.Errorf("while the master admits it: %v", err)
		}
		release()
		if _, err := a.ClaimRetirement(w.t.Context(), false, e.id); err != nil {
			t.Errorf("afterwards: %v", err)
		}
	})
}

func TestFormerDoorCountsLikeANewServer(t *testing.T) {
	inWorld(t, 3, func(w *world) {
		a := w.nodes[0]
		if err := a.Commit(w.t.Context(), false, directory.Server{ID: a.id, Profile: directory.Profile{Version: 1, Door: true}}.Entry()); err != nil {
			t.Fatal(err)
		}
		a.stop()
		if a.start(); a.Merged() {
			t.Error("it counts at once")
		}
		if a.connect(true, w.nodes...); !a.Merged() {
			t.Error("it does not count after it has heard the others")
		}
	})
}

func TestStoredCordonIsRead(t *testing.T) {
	metadata, err := Read("testdata/cordon", datadir.OSFiles{})
	if err != nil {
		t.Fatal(err)
	}
	want := directory.Cordon{Version: 3, Lasting: true, Until: time.Date(2031, 2, 3, 4, 5, 6, 0, time.UTC)}
	if s, _ := metadata.Server(record.MustServerID("b")); s.Cordon != want {
		t.Errorf("got %+v, want %+v", s.Cordon, want)
	}
}

func TestStoredArchiveSettingIsRead(t *testing.T) {
	metadata, err := Read("testdata/archive", datadir.OSFiles{})
	if err != nil {
		t.Fatal(err)
	}
	if got := backupmeta.ArchiveIn(metadata); got.Version != 2 || got.Values["keep"] != "720h" || got.Values["url"] != "file:///mnt/backup" ||
		got.Address != "file:///mnt/backup" || got.Fingerprint != "0123456789abcdef" || got.Token != 7 || got.Promised != (directory.Ballot{Number: 3, Token: 9}) {
		t.Errorf("got %+v", got)
	}
}
