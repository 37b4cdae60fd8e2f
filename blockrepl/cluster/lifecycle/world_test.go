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
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/jobs"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/cluster/dirsync"
	"github.com/blockrepl/blockrepl/blockrepl/core/directory"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/team/quota"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
)

// A minimal fake cluster: files are in memory, and a creation commits once all servers have the volume. A
// server can crash at any operation.

var errDead = errors.New("the server is dead")

// world is the cluster. One lock guards all of it: nothing waits under it.
type world struct {
	t        *testing.T
	mu       sync.Mutex
	r        *rand.Rand
	nodes    map[record.ServerID]*node
	born     map[record.VolumeID]bool
	settings map[record.VolumeID]roster.Settings
	frozen   bool // no roster can change
	runs     uint64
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
	run     *run           // nil: it is dead
	hung    bool           // it answers no request
	plain   bool           // its links lack TLS
	busy    bool           // it refuses every request
	broken  bool           // it can remove no image
	last    *roster.Roster // of its removed volumes
	asked   int            // searches that it has answered
}

// run is the life of a server between start and death.
type run struct {
	n       *node
	manager *Volumes
	dir     *dirsync.Directory
	relay   *relay.Relay
	session uint64
	set     map[record.VolumeID]*fakeVolume
	jobs    *jobs.Runner
}

type fakeVolume struct {
	run     *run
	e       datadir.Entry
	clients map[string]bool // by the name with which they came
	blank   bool            // no roster has reached it
}

func newWorld(t *testing.T, seed uint64, n int) *world {
	w := &world{t: t, r: rand.New(rand.NewPCG(seed, 0)), nodes: map[record.ServerID]*node{}, born: map[record.VolumeID]bool{}, settings: map[record.VolumeID]roster.Settings{}, log: slog.New(slog.DiscardHandler)}
	for i := range n {
		id := record.MustServerID(string(rune('a' + i)))
		w.nodes[id] = &node{w: w, id: id, files: map[string]string{}, records: map[record.VolumeID]bool{}}
	}
	for _, id := range w.ids() {
		w.nodes[id].start()
	}
	synctest.Wait()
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
	r := &run{n: n, set: map[record.VolumeID]*fakeVolume{}}
	r.jobs = jobs.New(n.w.log)
	n.w.mu.Lock()
	n.w.runs++
	n.run, r.session = r, n.w.runs
	n.w.mu.Unlock()
	catalog := datadir.OpenCatalog("/data", r)
	list, damaged, err := catalog.Load()
	if errors.Is(err, errDead) {
		return
	}
	if err != nil || len(damaged) > 0 {
		n.w.t.Errorf("server %v: %v, %v", n.id, err, damaged)
	}
	r.dir, _ = dirsync.Open(dirsync.Options{ID: n.id, Host: directoryHost{r}, Jobs: r.jobs, Data: "/data", Files: r, PeerTimeout: time.Second, Rand: rand.Uint64,
		Clock: func() time.Duration { return time.Duration(time.Now().UnixNano()) }, Logger: n.w.log, Unlisted: func(c directory.Claim) bool { return r.manager.HasUnlisted(c) }})
	r.relay = relay.New(relay.Config{Self: n.id, Carry: r.carry})
	r.relay.Intercept(r.count)
	manager := New(Options{Relay: r.relay, Images: noLinks{}, Directory: r.dir, Admission: quota.Ledger{Directory: r.dir, Now: time.Now},
		Emit: func(client.StateChange) {}, ID: n.id, Server: r, Jobs: r.jobs, Data: "/data", Catalog: catalog, Files: r, PeerTimeout: time.Second, Wall: time.Now, Logger: n.w.log.With("on", n.id.String())}, list)
	defer func() { // only now others reach it
		n.w.mu.Lock()
		r.manager = manager
		for _, o := range n.w.nodes {
			if o.run != nil && o.run.manager != nil {
				o.run.dir.LinkUp()
			}
		}
		n.w.mu.Unlock()
		r.jobs.Start()
		manager.Start()
	}()
	for _, e := range list {
		path := e.Path("/data")
		from, to := path, e.Aside(path)
		if !e.IsRemoved() { // as a start of the server does
			from, to = to, from
			n.w.mu.Lock()
			r.set[e.UUID] = &fakeVolume{run: r, e: e, clients: map[string]bool{}}
			n.w.mu.Unlock()
		}
		if e.State != datadir.EntryGone && (!e.IsRemoved() || manager.imageOwner(path) == "") && manager.IsThere(from) && !manager.IsThere(to) {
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
		r.jobs.Stop()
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
		r.jobs.Cancel()
		if w.r.IntN(2) == 0 {
			return errDead
		}
		return errors.Join(f(), errDead) // the operation took effect, but the server died before reporting it
	}
	return f()
}

func (r *run) Others() []record.ServerID { return roster.Without(r.n.w.ids(), r.n.id) }

// locked runs f under the world's lock.
func (w *world) locked(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

func (r *run) Incarnation(record.ServerID) record.Incarnation { return record.Incarnation{1} }

func (r *run) Linked(id record.ServerID) bool {
	r.n.w.mu.Lock()
	defer r.n.w.mu.Unlock()
	to := r.n.w.nodes[id]
	return r.n.run == r && to != nil && to.run != nil && to.run.manager != nil
}

func (r *run) carry(ctx context.Context, id record.ServerID, deliver func(context.Context, *relay.Relay)) error {
	_, err := call(ctx, r, id, func(ctx context.Context, to *run) (none struct{}, err error) {
		if to.n.busy {
			return none, errors.New("busy")
		}
		deliver(ctx, to.relay)
		return none, nil
	})
	return err
}

// count counts the searches of peers.
func (r *run) count(_ context.Context, c relay.Call, serve func() error) error {
	if c.Path == findPart.Path && c.From != r.n.id {
		r.n.w.locked(func() { r.n.asked++ })
	}
	return serve()
}

func call[A any](ctx context.Context, r *run, id record.ServerID, serve func(context.Context, *run) (A, error)) (a A, err error) {
	if !r.Linked(id) {
		return a, fmt.Errorf("no link to server %s", id)
	}
	r.n.w.mu.Lock()
	to, hung := r.n.w.nodes[id].run, r.n.w.nodes[id].hung
	r.n.w.mu.Unlock()
	if hung {
		<-ctx.Done()
		return a, ctx.Err()
	}
	if to == nil || to.manager == nil {
		return a, errDead
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(to.jobs.Context(), cancel)()
	if a, err = serve(ctx, to); to.jobs.Context().Err() != nil || r.jobs.Context().Err() != nil {
		return *new(A), errDead
	}
	return a, err
}

type directoryHost struct{ *run }

func (h directoryHost) Link(id record.ServerID) (l directory.Link) {
	h.n.w.mu.Lock()
	defer h.n.w.mu.Unlock()
	if to := h.n.w.nodes[id]; id != h.n.id && h.n.run == h.run && to != nil && to.run != nil && to.run.manager != nil {
		l.Session = to.run.session
		l.Plain = to.plain || h.n.plain
	}
	return l
}

func (h directoryHost) Ask(ctx context.Context, id record.ServerID, q *dirsync.Request) (dirsync.Reply, error) {
	return call(ctx, h.run, id, func(ctx context.Context, to *run) (dirsync.Reply, error) { return to.dir.Serve(ctx, h.n.id, q) })
}

func (r *run) Volumes() (list []Volume) {
	r.n.w.mu.Lock()
	defer r.n.w.mu.Unlock()
	for _, v := range r.set {
		list = append(list, v)
	}
	return list
}

func (v *fakeVolume) Stayers(context.Context) ([]writers.Bar, error) { return nil, nil }
func (v *fakeVolume) ConnectedStayers() []writers.Bar                { return nil }

func (v *fakeVolume) Legacy(context.Context, []writers.Bar) ([]writers.Bar, error) { return nil, nil }

func (v *fakeVolume) HasWriterAt(context.Context, record.ServerID) bool { return false }

// State makes the first server the master for good.
func (v *fakeVolume) State() volume.State {
	v.run.n.w.mu.Lock()
	defer v.run.n.w.mu.Unlock()
	life := v.life()
	if !life.Born {
		return volume.State{}
	}
	r := roster.Roster{Epoch: record.Epoch{Counter: 1, Server: life.Master}, Number: 1}
	for _, id := range life.Members {
		r.Members = append(r.Members, roster.Member{Server: roster.Server{ID: id}, Role: roster.Copy, Votes: true})
	}
	r.Settings = v.run.n.w.settings[v.e.UUID]
	return volume.State{Roster: r, Size: v.e.Size, Serving: life.Master == v.run.n.id, Leased: life.Master == v.run.n.id}
}

func (v *fakeVolume) SetSettings(_ context.Context, changes roster.Settings) error {
	return v.run.op(func() error {
		if v.run.n.w.frozen {
			return ErrInUse
		}
		v.run.n.w.settings[v.e.UUID] = changes
		return nil
	})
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

func (r *run) CheckSpace(*datadir.Entry) error     { return nil }
func (r *run) ImageOf(string) string               { return "" } // all have entries
func (r *run) TryImage(*datadir.Entry, bool) error { return nil }

func (r *run) StartVolume(e *datadir.Entry) error {
	return r.op(func() error {
		r.set[e.UUID] = &fakeVolume{run: r, e: *e, clients: map[string]bool{}}
		if path := e.Path("/data"); r.n.files[path] == "" {
			r.n.files[path] = e.UUID.String()
		}
		r.n.records[e.UUID] = true
		return nil
	})
}

func (r *run) End(id record.VolumeID, then func(volume.Life)) bool {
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

func (r *run) Had(id record.VolumeID) bool {
	r.n.w.mu.Lock()
	defer r.n.w.mu.Unlock()
	return r.n.records[id]
}

func (r *run) LastRoster(record.VolumeID) *roster.Roster {
	r.n.w.mu.Lock()
	defer r.n.w.mu.Unlock()
	return r.n.last
}

func (r *run) RenewIncarnation(record.VolumeID) error { return nil }

func (r *run) DropRecords(id record.VolumeID) error {
	return r.op(func() error {
		if r.n.w.born[id] && r.n.records[id] && !r.n.w.ending {
			r.n.w.t.Errorf("server %s drops volume %s, which clients could use", r.n.id, id)
		}
		delete(r.n.records, id)
		return nil
	})
}

func (v *fakeVolume) ID() record.VolumeID { return v.e.UUID }

func (v *fakeVolume) Name() string {
	v.run.n.w.mu.Lock()
	defer v.run.n.w.mu.Unlock()
	return v.e.Name
}

func (v *fakeVolume) MayLeave(context.Context) error { return nil }

func (v *fakeVolume) ScrubSoon() {}

func (v *fakeVolume) Entry() datadir.Entry {
	v.run.n.w.mu.Lock()
	defer v.run.n.w.mu.Unlock()
	return v.e
}

func (v *fakeVolume) Life(context.Context) (volume.Life, error) {
	v.run.n.w.mu.Lock()
	defer v.run.n.w.mu.Unlock()
	return v.life(), nil
}

// life brings the volume into being when all its servers have it.
func (v *fakeVolume) life() volume.Life {
	w, servers := v.run.n.w, serversOf(&v.e)
	if v.blank {
		return volume.Life{Blank: true, Unborn: true}
	}
	born := w.born[v.e.UUID] || !slices.ContainsFunc(initialMembers(&v.e), func(id record.ServerID) bool {
		r := w.nodes[id].run
		return r == nil || r.set[v.e.UUID] == nil
	})
	w.born[v.e.UUID] = born
	return volume.Life{Blank: !born, Born: born, Unborn: !born, Usable: born, Members: servers, Master: servers[0]}
}

func (v *fakeVolume) Clients() []string     { return slices.Collect(maps.Keys(v.clients)) }
func (v *fakeVolume) Uses(name string) bool { return v.clients[name] }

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
		if r.n.broken && strings.HasSuffix(path, ".img") {
			return errors.New("input/output error")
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

// noLinks implements Images for plain files.
type noLinks struct{}

func (noLinks) Linked(string) bool   { return false }
func (noLinks) Discard(string) error { return nil }

func (v *fakeVolume) RenewLease(context.Context) {}

func (v *fakeVolume) StatusSoon(context.Context) (replica.Status, error) {
	return replica.Status{}, errors.ErrUnsupported
}

func (*run) HasHeadStart(record.VolumeID) bool                       { return false }
func (*run) AdmitNew(*datadir.Entry) error                           { return nil }
func (*run) MayDiscard(context.Context, record.VolumeID, bool) error { return nil }

func rename(ctx context.Context, l *Volumes, name, to string) error {
	_, err := l.Rename(ctx, name, record.VolumeID{}, client.RenameRequest{To: to})
	return err
}
