package daemon

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/atomicfile"
	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/proc"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/front/door"
	"github.com/blockrepl/blockrepl/nbd"
)

// Comes from: export_process.go. Does: remembers the processes on this host that have a volume open, with or without a
// connection, in the file "clients" of the data directory. Goes to: door.Door.Release, once a process has left.

const (
	tenantsVersion = 1
	// tenantsMax bounds the tenants. A further process is refused.
	tenantsMax = 16 << 10
	// releasePauseMin and releasePauseMax bound the pause between two attempts to release a tenant. The attempts go on for
	// as long as the volume exists.
	releasePauseMin = 20 * time.Millisecond
	releasePauseMax = 10 * time.Second
)

// tenantsFile is the content of the file, as JSON.
type tenantsFile struct {
	Version int       `json:"version"`
	Tenants []*tenant `json:"clients"`
}

// tenant is one process's use of one export, over all its connections. The mutex of tenants guards the fields that
// change.
type tenant struct {
	Process proc.ID      `json:"process"`
	Export  string       `json:"export"`           // the name that the process asks for
	Request door.Request `json:"request"`          // with the volume's id, and the client's identity and token; for a backup, only its pin
	Reads   bool         `json:"reads,omitempty"`  // its first connection was offered read-only, so all are
	Number  string       `json:"number,omitempty"` // the record number of the past state that its first connection has got
	Left    bool         `json:"left,omitempty"`   // the volume has yet to learn that the process has left
	// Unwritten is set while a process that may write has not attached.
	Unwritten bool `json:"unwritten,omitempty"`
	// Lost is set once such a process has lost the volume. It reads on, and its writes fail.
	Lost bool `json:"lost,omitempty"`

	process *proc.Process // nil if the process ended before this server started
	conns   []door.Client
	served  bool          // a connection has been opened, so the process may have data of the volume
	saved   bool          // the file lists the tenant
	unsaved bool          // the file has an earlier state of the tenant
	changed chan struct{} // wakes runTenant; capacity 1
}

// tenants lists the processes that use volumes through this server's unix sockets.
type tenants struct {
	ctx     context.Context // ends the tenants' goroutines
	path    string
	log     *slog.Logger
	release func(context.Context, door.Request) error

	saving sync.Mutex // held while the file is written

	mu   sync.Mutex // never held while blocking
	list []*tenant
}

// openTenants reads the file in the data directory, and watches its processes until ctx ends. A file that cannot be read
// is an error, because a process that has lost its volume would pass for a new one.
func openTenants(ctx context.Context, data string, release func(context.Context, door.Request) error, log *slog.Logger) (*tenants, error) {
	ts := &tenants{ctx: ctx, path: filepath.Join(data, "clients"), log: log, release: release}
	text, err := os.ReadFile(ts.path)
	if errors.Is(err, fs.ErrNotExist) {
		return ts, nil
	}
	var file tenantsFile
	if err == nil {
		err = json.Unmarshal(text, &file)
	}
	if err == nil && (file.Version != tenantsVersion || slices.Contains(file.Tenants, nil)) {
		err = fmt.Errorf("not a list of version %d", tenantsVersion)
	}
	if err != nil {
		return nil, fmt.Errorf("read %s: %w; stop the VMs on this host, and delete that file", ts.path, err)
	}
	for _, t := range file.Tenants {
		if t.process, err = proc.Find(t.Process); err != nil && !errors.Is(err, proc.ErrEnded) {
			return nil, fmt.Errorf("find the client of volume %s: %w", t.Request.Export.Volume, err)
		}
		t.Left = t.Left || t.process == nil
		t.served = true
		t.saved = true
		t.changed = make(chan struct{}, 1)
	}
	ts.list = slices.Clone(file.Tenants)
	for _, t := range file.Tenants {
		go ts.runTenant(t)
	}
	return ts, nil
}

// join adds the connection c to the tenant that matches, and returns that tenant or nil.
func (ts *tenants) join(c door.Client, match func(*tenant) bool) *tenant {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	return ts.joinLocked(c, match)
}

func (ts *tenants) joinLocked(c door.Client, match func(*tenant) bool) *tenant {
	for _, t := range ts.list {
		if match(t) && !t.hasLeftLocked() {
			t.conns = append(t.conns, c)
			return t
		}
	}
	return nil
}

// hasLeftLocked reports whether the client has ended its last connection, or has ended itself and left no connection.
func (t *tenant) hasLeftLocked() bool {
	t.Left = t.Left || len(t.conns) == 0 && t.process.Ended()
	return t.Left
}

func isTenant(id proc.ID, export string) func(*tenant) bool {
	return func(t *tenant) bool { return t.Process == id && t.Export == export }
}

// add makes a process a tenant, with the connection c. If another connection of the process has been faster, c joins
// that one's tenant.
func (ts *tenants) add(c door.Client, id proc.ID, export string, r door.Request) (*tenant, error) {
	p, err := proc.Find(id)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", nbd.ErrHang, err)
	}
	fresh := &tenant{Process: id, Export: export, Request: r, Unwritten: r.Stays, process: p, changed: make(chan struct{}, 1)}
	t := ts.joinOrAdd(c, fresh)
	if t == fresh {
		go ts.runTenant(t)
	} else {
		p.Close()
	}
	if t == nil {
		return nil, fmt.Errorf("%w: %d processes on this host have volumes open", nbd.ErrNotPermitted, tenantsMax)
	}
	return t, nil
}

// remember saves a new tenant before it is served. If that fails it refuses a writer, which a restarted server would take
// for a new process, and admit to whichever volume has the name by then.
func (ts *tenants) remember(t *tenant) error {
	ts.mu.Lock()
	saved := t.saved
	ts.mu.Unlock()
	if saved {
		return nil
	}
	if err := ts.save(); err != nil && t.Request.Stays {
		return fmt.Errorf("%w: this server cannot record a new writer: %v; repair its data directory or free space there, or add the export option readonly", nbd.ErrNotPermitted, err)
	}
	return nil
}

func (ts *tenants) joinOrAdd(c door.Client, fresh *tenant) *tenant {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	if t := ts.joinLocked(c, isTenant(fresh.Process, fresh.Export)); t != nil || len(ts.list) >= tenantsMax {
		return t
	}
	fresh.conns = []door.Client{c}
	ts.list = append(ts.list, fresh)
	return fresh
}

// progress is what a tenant has done so far; the fields are those of tenant.
type progress struct{ served, reads, unwritten, lost bool }

func (ts *tenants) progress(t *tenant) progress {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	return progress{served: t.served, reads: t.Reads, unwritten: t.Unwritten, lost: t.Lost}
}

// noteAttached records that the tenant writes. It leaves the file to runTenant: a restarted server that has missed the
// change lets the process read after it has lost the volume, but never write.
func (ts *tenants) noteAttached(t *tenant) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	if t.Unwritten {
		t.Unwritten = false
		t.unsaved = true
		clock.Signal(t.changed)
	}
}

// noteLost records that the tenant has lost the volume before it wrote. From then on it reads without a view, so it must
// not write again, even after a restart of this server.
func (ts *tenants) noteLost(t *tenant) error {
	ts.mu.Lock()
	t.Lost = true
	ts.mu.Unlock()
	if err := ts.save(); err != nil {
		return fmt.Errorf("%w: %w", nbd.ErrHang, err)
	}
	return nil
}

// serve records that a connection of the tenant is open. It refuses a writer's later connection that is read-only,
// because QEMU would answer with a goodbye and then come back, as a new tenant. It refuses a connection to another state
// than the first, as after a snapshot's name was reused.
func (ts *tenants) serve(t *tenant, info nbd.Info) error {
	number := client.NumberOf(info.Description)
	ts.mu.Lock()
	first := !t.served
	t.served = true
	t.Reads = t.Reads || first && info.ReadOnly
	reads := t.Reads
	moved := client.CheckNumber(t.Number, number)
	t.Number = cmp.Or(t.Number, number)
	ts.mu.Unlock()
	if moved != nil {
		return fmt.Errorf("%w: %w, so this process must be restarted", nbd.ErrNotPermitted, moved)
	}
	if info.ReadOnly && !reads {
		return fmt.Errorf("%w: this process may no longer write to the volume", nbd.ErrNotPermitted)
	}
	if first && reads {
		_ = ts.save() // a process that has been offered the volume read-only does not write
	}
	return nil
}

// drop removes the connection c, unless it is removed already. left is set if the client has ended it.
func (ts *tenants) drop(t *tenant, c door.Client, left bool) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	if i := slices.Index(t.conns, c); i >= 0 {
		t.conns = slices.Delete(t.conns, i, i+1)
		t.Left = len(t.conns) == 0 && (left || !t.served)
		clock.Signal(t.changed)
	}
}

// others returns the tokens of the processes other than pid that use r's volume under r's identity.
func (ts *tenants) others(pid int, r *door.Request) (tokens []uint64) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	for _, t := range ts.list {
		o := &t.Request
		if o.ID != r.ID || o.Identity != r.Identity || !o.Process || t.Process.PID == pid || t.hasLeftLocked() {
			continue
		}
		if len(t.conns) == 0 || slices.ContainsFunc(t.conns, func(c door.Client) bool { return !c.Gone() }) {
			tokens = append(tokens, o.Export.Token)
		}
	}
	return tokens
}

// runTenant waits until the tenant has left, releases its volume, and forgets it. It ends early with ts.ctx, and the
// next start goes on. Nothing waits for it, because it may be writing to a disk that hangs.
func (ts *tenants) runTenant(t *tenant) {
	if t.process != nil && !ts.awaitDeparture(t) {
		return
	}
	pauses := backoff.Between(releasePauseMin, releasePauseMax)
	for pause := releasePauseMin; t.Request.Stays && t.Request.Export.Token != 0 && ts.release(ts.ctx, t.Request) != nil; pause = pauses.Next(pause) {
		if !clock.Sleep(ts.ctx, pause) {
			return
		}
	}
	ts.mu.Lock()
	ts.list = slices.DeleteFunc(ts.list, func(o *tenant) bool { return o == t })
	ts.mu.Unlock()
	_ = ts.save() // the next start would release the tenant again
}

// awaitDeparture reports whether the tenant has left before ts.ctx has ended.
func (ts *tenants) awaitDeparture(t *tenant) bool {
	defer t.process.Close()
	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, cancel := context.WithCancel(ts.ctx)
	defer cancel()
	watcher.Go(func() {
		if t.process.Wait(ctx) == nil {
			clock.Signal(t.changed)
		}
	})
	for {
		ts.mu.Lock()
		left := t.hasLeftLocked()
		unsaved := t.unsaved
		t.unsaved = false
		ts.mu.Unlock()
		if left {
			return true
		}
		if unsaved {
			_ = ts.save() // see noteAttached
		}
		select {
		case <-t.changed:
		case <-ctx.Done():
			return false
		}
	}
}

// save writes the file, and logs a failure.
func (ts *tenants) save() error {
	ts.saving.Lock()
	defer ts.saving.Unlock()
	if ts.ctx.Err() != nil { // the data directory may be the next process's
		return ts.ctx.Err()
	}
	ts.mu.Lock()
	list := slices.Clone(ts.list)
	text, err := json.Marshal(tenantsFile{tenantsVersion, list})
	ts.mu.Unlock()
	if err == nil {
		err = atomicfile.Write(atomicfile.Host{}, ts.path, text)
	}
	if err != nil {
		ts.log.Warn("the list of this host's clients is not saved, so new QEMUs on the unix socket may not write", "err", err)
		return err
	}
	ts.mu.Lock()
	defer ts.mu.Unlock()
	for _, t := range list {
		t.saved = true
	}
	return nil
}
