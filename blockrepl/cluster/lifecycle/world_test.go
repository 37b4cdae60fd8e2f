package lifecycle

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/journal/record"
)

// A minimal fake cluster: files are in memory, and a creation commits once all servers have the volume. A
// server can crash at any operation.

var errDead = errors.New("the server is dead")

// world is the cluster. One lock guards all of it: nothing waits under it.
type world struct {
	t     *testing.T
	mu    sync.Mutex
	r     *rand.Rand
	nodes map[record.ServerID]*node
	born  map[record.VolumeID]bool
	// deadly: one operation in so many kills its server; 0: none does.
	deadly int
	ending bool // removed volumes may be deleted
	// before is called once, before the next operation.
	before func()
	log    *slog.Logger
}

// node is one server. Its files and records survive a crash.
type node struct {
	w       *world
	id      record.ServerID
	files   map[string]string
	records map[record.VolumeID]bool
	run     *run // nil: it is dead
	hung    bool // it answers no request
	door    bool
	old     bool // it runs 0.2.0
	asked   int  // requests sent to it
}

// run is the life of a server between start and death.
type run struct {
	n       *node
	manager *Volumes
	set     map[record.VolumeID]*volume
	ctx     context.Context
	cancel  context.CancelFunc
	wg      sync.WaitGroup
}

type volume struct {
	run     *run
	e       datadir.Entry
	clients map[string]bool // by the name with which they came
}

func newWorld(t *testing.T, seed uint64, n int) *world {
	w := &world{t: t, r: rand.New(rand.NewPCG(seed, 0)), nodes: map[record.ServerID]*node{}, born: map[record.VolumeID]bool{}, log: slog.New(slog.DiscardHandler)}
	for i := range n {
		id := record.MustServerID(string(rune('a' + i)))
		w.nodes[id] = &node{w: w, id: id, files: map[string]string{}, records: map[record.VolumeID]bool{}}
	}
	for _, id := range w.ids() {
		w.nodes[id].start()
	}
	return w
}

func (w *world) ids() []record.ServerID {
	return slices.SortedFunc(maps.Keys(w.nodes), record.ServerID.Compare)
}

func (w *world) at(i int) *node { return w.nodes[w.ids()[i]] }

// manager returns a server's Volumes, or nil while it is dead.
func (n *node) manager() *Volumes {
	n.w.mu.Lock()
	defer n.w.mu.Unlock()
	if n.run == nil {
		return nil
	}
	return n.run.manager
}

func (n *node) start() {
	r := &run{n: n, set: map[record.VolumeID]*volume{}}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	n.w.mu.Lock()
	n.run = r
	n.w.mu.Unlock()
	catalog := datadir.OpenCatalog("/data", r)
	list, damaged, err := catalog.Load()
	if errors.Is(err, errDead) {
		return
	}
	if err != nil || len(damaged) > 0 {
		n.w.t.Errorf("server %v: %v, %v", n.id, err, damaged)
	}
	manager := New(Options{ID: n.id, Server: r, Data: "/data", Catalog: catalog, Files: r, PeerTimeout: time.Second, Wall: time.Now, Changed: func(_, _ *datadir.Entry, _ bool) {}, Logger: n.w.log.With("on", n.id.String())}, list)
	defer func() { // only now others reach it
		n.w.mu.Lock()
		r.manager = manager
		n.w.mu.Unlock()
		manager.Start()
	}()
	for _, e := range list {
		path := e.Path("/data")
		from, to := path, e.Aside(path)
		if !e.IsRemoved() { // as a start of the server does
			from, to = to, from
			n.w.mu.Lock()
			r.set[e.UUID] = &volume{run: r, e: e, clients: map[string]bool{}}
			n.w.mu.Unlock()
		}
		if e.State != datadir.EntryGone && (!e.IsRemoved() || manager.holder(path) == "") && manager.IsThere(from) && !manager.IsThere(to) {
			if err := manager.MoveImage(from, to); err != nil && !errors.Is(err, errDead) {
				n.w.t.Error(err)
			}
		}
		if !e.IsRemoved() && !manager.IsThere(path) {
			n.w.mu.Lock()
			n.files[path] = ""
			n.w.mu.Unlock()
		}
	}
}

// kill ends a server at once, and waits until its goroutines have noticed.
func (n *node) kill() {
	n.w.mu.Lock()
	r := n.run
	n.run = nil
	n.w.mu.Unlock()
	if r != nil {
		r.cancel()
		r.wg.Wait()
	}
}

// op runs one operation on a server's durable state. The server may crash at it.
func (r *run) op(f func() error) error {
	w := r.n.w
	w.mu.Lock()
	defer w.mu.Unlock()
	if r.n.run != r {
		return errDead
	}
	if f := w.before; f != nil {
		w.before = nil
		f()
	}
	if w.deadly > 0 && w.r.IntN(w.deadly) == 0 {
		r.n.run = nil
		r.cancel()
		if w.r.IntN(2) == 0 {
			return errDead
		}
		return errors.Join(f(), errDead) // the operation took effect, but the server died before reporting it
	}
	return f()
}

func (r *run) Others() []record.ServerID { return without(r.n.w.ids(), r.n.id) }

func (r *run) IsDoor(id record.ServerID) bool { return r.n.w.nodes[id].door }

func (r *run) Incarnation(record.ServerID) record.Incarnation { return record.Incarnation{1} }

func (r *run) NeedsAllMembers(id record.ServerID) bool { return r.n.w.nodes[id].old }

func (r *run) Linked(id record.ServerID) bool {
	r.n.w.mu.Lock()
	defer r.n.w.mu.Unlock()
	to := r.n.w.nodes[id]
	return r.n.run == r && to != nil && to.run != nil && to.run.manager != nil
}

func (r *run) Ask(ctx context.Context, id record.ServerID, q *Request) (a Answer, err error) {
	if !r.Linked(id) {
		return a, fmt.Errorf("no link to server %s", id)
	}
	r.n.w.mu.Lock()
	to, hung := r.n.w.nodes[id].run, r.n.w.nodes[id].hung
	r.n.w.nodes[id].asked++
	r.n.w.mu.Unlock()
	if hung {
		<-ctx.Done()
		return a, ctx.Err()
	}
	if to == nil {
		return a, errDead
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(to.ctx, cancel)()
	a, err = to.manager.Part(ctx, q.Entry.Name, q)
	if to.ctx.Err() != nil || r.ctx.Err() != nil {
		return Answer{}, errDead
	}
	return a, err
}

func (r *run) Volume(name string) Volume {
	r.n.w.mu.Lock()
	defer r.n.w.mu.Unlock()
	var old Volume
	for _, v := range r.set {
		if v.e.Name == name {
			return v
		}
		if slices.Contains(v.e.Also, name) {
			old = v
		}
	}
	return old
}

func (r *run) ByID(id record.VolumeID) Volume {
	r.n.w.mu.Lock()
	defer r.n.w.mu.Unlock()
	if v := r.set[id]; v != nil {
		return v
	}
	return nil
}

func (r *run) MayAdd(e *datadir.Entry, _ bool) error {
	if r.manager.IsThere(e.Path("/data")) {
		return fmt.Errorf("a file is where the image of %s is to be", e.Name)
	}
	return nil
}

func (r *run) FreeSpace(*datadir.Entry) (int64, error) { return 0, nil }
func (r *run) Untabled() []datadir.Entry               { return nil }
func (r *run) ImageOf(string) string                   { return "" } // all have entries
func (r *run) TryImage(*datadir.Entry, bool) error     { return nil }
func (r *run) Leads() int                              { return 0 }

func (r *run) Start(e *datadir.Entry) error {
	return r.op(func() error {
		r.set[e.UUID] = &volume{run: r, e: *e, clients: map[string]bool{}}
		if path := e.Path("/data"); r.n.files[path] == "" {
			r.n.files[path] = e.UUID.String()
		}
		r.n.records[e.UUID] = true
		return nil
	})
}

func (r *run) End(id record.VolumeID, then func(Life)) bool {
	r.n.w.mu.Lock()
	v := r.set[id]
	if r.n.run != r || v == nil {
		r.n.w.mu.Unlock()
		return false
	}
	life := v.life()
	delete(r.set, id)
	r.n.w.mu.Unlock()
	then(life)
	return true
}

func (r *run) GiveWay(string) {}

func (r *run) Call(e *datadir.Entry) {
	r.n.w.mu.Lock()
	defer r.n.w.mu.Unlock()
	if v := r.set[e.UUID]; v != nil {
		v.e.Name, v.e.Also, v.e.Former, v.e.Image = e.Name, e.Also, e.Former, e.Image
	}
}

func (r *run) Had(id record.VolumeID) bool { return r.n.records[id] }

func (r *run) DropRecords(id record.VolumeID) error {
	return r.op(func() error {
		if r.n.w.born[id] && r.n.records[id] && !r.n.w.ending {
			r.n.w.t.Errorf("server %s drops volume %s, which clients could use", r.n.id, id)
		}
		delete(r.n.records, id)
		return nil
	})
}

func (r *run) Go(f func(context.Context)) { r.wg.Go(func() { f(r.ctx) }) }

func (v *volume) ID() record.VolumeID { return v.e.UUID }

func (v *volume) Name() string {
	v.run.n.w.mu.Lock()
	defer v.run.n.w.mu.Unlock()
	return v.e.Name
}

func (v *volume) Entry() datadir.Entry {
	v.run.n.w.mu.Lock()
	defer v.run.n.w.mu.Unlock()
	return v.e
}

func (v *volume) Life(context.Context) (Life, error) {
	v.run.n.w.mu.Lock()
	defer v.run.n.w.mu.Unlock()
	return v.life(), nil
}

// life brings the volume into being when all its servers have it.
func (v *volume) life() Life {
	w, servers := v.run.n.w, serversOf(&v.e)
	born := w.born[v.e.UUID] || !slices.ContainsFunc(founders(&v.e), func(id record.ServerID) bool {
		r := w.nodes[id].run
		return r == nil || r.set[v.e.UUID] == nil
	})
	w.born[v.e.UUID] = born
	return Life{Blank: !born, Born: born, Unborn: !born, Usable: born, Members: servers, Master: servers[0]}
}

func (v *volume) Clients() []string     { return slices.Collect(maps.Keys(v.clients)) }
func (v *volume) Uses(name string) bool { return v.clients[name] }

// The rest is datadir.Files.

func (r *run) MkdirAll(string) error          { return nil }
func (r *run) Lock(string) (io.Closer, error) { return nil, errors.ErrUnsupported }
func (r *run) SyncDir(string) error           { return r.op(func() error { return nil }) }
func (r *run) Free(string) (int64, error)     { return 1 << 40, nil }
func (r *run) Create(path string) (datadir.File, error) {
	return &file{r, path}, r.op(func() error {
		r.n.files[path] = ""
		return nil
	})
}

func (r *run) Open(path string) (datadir.File, error) {
	r.n.w.mu.Lock()
	defer r.n.w.mu.Unlock()
	if _, ok := r.n.files[path]; !ok {
		return nil, fs.ErrNotExist
	}
	return &file{r, path}, nil
}

func (r *run) Rename(from, to string) error {
	return r.op(func() error {
		text, ok := r.n.files[from]
		if !ok {
			return fs.ErrNotExist
		}
		delete(r.n.files, from)
		r.n.files[to] = text
		return nil
	})
}

func (r *run) Remove(path string) error {
	return r.op(func() error {
		if _, ok := r.n.files[path]; !ok {
			return fs.ErrNotExist
		}
		delete(r.n.files, path)
		return nil
	})
}

func (r *run) List(dir string) (names []string, err error) {
	r.n.w.mu.Lock()
	defer r.n.w.mu.Unlock()
	for path := range r.n.files {
		if filepath.Dir(path) == dir {
			names = append(names, filepath.Base(path))
		}
	}
	return names, nil
}

type file struct {
	r    *run
	path string
}

func (f *file) ReadAt(p []byte, off int64) (int, error) {
	f.r.n.w.mu.Lock()
	defer f.r.n.w.mu.Unlock()
	return strings.NewReader(f.r.n.files[f.path]).ReadAt(p, off)
}

func (f *file) WriteAt(p []byte, off int64) (int, error) {
	return len(p), f.r.op(func() error {
		f.r.n.files[f.path] = f.r.n.files[f.path][:off] + string(p)
		return nil
	})
}

func (f *file) Sync() error  { return f.r.op(func() error { return nil }) }
func (f *file) Close() error { return nil }
