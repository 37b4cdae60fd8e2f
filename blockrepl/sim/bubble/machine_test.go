package bubble

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/saved"
	"github.com/blockrepl/blockrepl/blockrepl/front/admin"
	"github.com/blockrepl/blockrepl/blockrepl/front/door"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/plugs"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/sim/servertest"
	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// machine is one server: a disk that survives, and at times a process.
type machine struct {
	w    *world
	i    int
	id   record.ServerID
	name string

	mu    sync.Mutex
	mem   *vfs.MemFS // the disk of a machine that is off
	proc  *process   // nil: off
	boots uint64
	wall  atomic.Int64 // nanoseconds; the error of its wall clock

	drives *drives // nil: its images lie in the data directory

	read    []byte       // the last full read of a client there
	rotten  []record.Seq // of which a bit was flipped; only the schedule looks at it
	damaged atomic.Bool  // its disk lost fsynced data; until it is healthy again
	old     *vfs.MemFS   // a copy of its data directory
	shunned atomic.Bool  // its image is rotten: no client goes there until it is repaired
}

// process is one life of a server.
type process struct {
	m    *machine
	disk *disk
	port *port
	srv  *server.Server
	door *admin.API

	commands http.Handler              // door, or the daemon's routes around it
	tunnels  atomic.Pointer[door.Door] // nil unless it serves NBD

	// Status queries and commands in progress keep the process from being closed.
	ctx    context.Context
	cancel context.CancelFunc
	using  sync.Mutex
	idle   sync.Cond // on using
	users  int

	// closing is held while the server is closed. Server itself uses a sync.Once, on which a bubble cannot
	// wait.
	closing chan struct{}

	paused atomic.Pointer[pause] // nil: it runs

	once  sync.Once
	dying atomic.Bool   // set before its connections break, and so before it is dead
	gone  chan struct{} // closed when it is dead, although its goroutines may still run
	left  *vfs.MemFS    // the state that it leaves on disk; set before gone is closed
}

func (m *machine) process() *process {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.proc
}

// dead reports whether the process has died: nothing it says counts any more.
func (p *process) dead() bool {
	select {
	case <-p.gone:
		return true
	default:
		return false
	}
}

// boot starts a process on the machine's disk.
func (m *machine) boot() error { return m.start(func(*process) {}) }

// start is boot, with a disk that prepare may arm.
func (m *machine) start(prepare func(*process)) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.proc != nil {
		return errRuns
	}
	m.boots++
	seedRuntime(generator(m.w.seed, fmt.Sprint(m.name, " start ", m.boots)).Uint64())
	p := &process{m: m, gone: make(chan struct{}), closing: make(chan struct{}, 1), port: m.w.net.port(m.name)}
	p.idle.L = &p.using
	p.ctx, p.cancel = context.WithCancel(context.Background())
	p.disk = newDisk(m.mem, m.w.seed^uint64(m.i)<<56, m.boots)
	prepare(p)
	srv, err := server.NewServer(m.options(p))
	if err == nil {
		err = srv.Start(context.Background())
	}
	if err != nil {
		p.cancel()
		p.port.kill(false)
		if p.dead() {
			m.mem = p.left
		}
		m.w.tracef("%s does not start: %v", m.name, err)
		return err
	}
	p.srv = srv
	if m.w.serve != nil {
		m.w.serve(p)
	} else {
		p.door = admin.New(srv, admin.Options{}, plugs.All()...)
		p.commands = p.door
	}
	p.disk.slow.Store(int64(m.w.slow))
	m.proc = p
	m.w.tracef("%s started", m.name)
	return nil
}

// dying starts a process that dies at a call of its disk, or after a while; then it
// is buried. nil when it did not even start otherwise.
func (m *machine) dying(f *fault, keep int) *process {
	var born *process
	err := m.start(func(p *process) {
		born = p
		f.do = func() { p.die(keep, false) }
		p.disk.arm(f)
	})
	if err == nil {
		time.Sleep(time.Second)
		born.die(keep, false)
		born.bury()
	}
	return born
}

func (m *machine) options(p *process) server.Options {
	w := m.w
	rng := rand.New(rand.NewPCG(w.seed, 'r'<<40|uint64(m.i)<<32|m.boots))
	var mu sync.Mutex
	var reportOnce sync.Once                                                // a broken invariant stays broken for many events
	begin, offset := time.Now(), replica.Time(rng.Int64N(int64(time.Hour))) // the boot-time clock
	o := server.Options{
		TinyVolumes: true,
		Cluster:     "lab", ID: m.id, DataDir: dataDir, Peers: m.name + ":1", Insecure: true,
		PeerTimeout: peerTimeout, IOTimeout: ioTimeout, RingBytes: w.ring, Version: "bubble",
		Logger: slog.New(logHandler{w: w, name: m.name}),
		Clock:  func() replica.Time { return offset.Add(p.elapsed(begin)) },
		Wall:   func() time.Time { return time.Now().Add(time.Duration(m.wall.Load())) },
		Rand: func() uint64 {
			mu.Lock()
			defer mu.Unlock()
			return rng.Uint64()
		},
		Files: smallFiles{p.disk}, Net: p.port, OpenImage: p.disk.openImage,
		OpenJournal: func(o journal.Options) (*journal.Journal, error) {
			o.MemTableBytes, o.ReserveBytes, o.LargeBytes = w.memTable, journalReserve, w.large
			if o.FS == nil { // it lies on no drive
				o.FS, o.FreeBytes = p.disk.fs, func() (int64, error) { return p.disk.free.Load(), nil }
			}
			return journal.Open(o)
		},
		AfterStep: func(r *replica.Replica) {
			if err := r.CheckInvariants(); err != nil {
				reportOnce.Do(func() { w.errorf("%s: %v", m.name, err) })
			}
		},
	}
	if w.reflinks != nil && (uint64(m.i)+m.boots)%4 != 0 { // not on all servers, and not after each start
		o.OpenImage = func(o image.Options) (*image.Image, error) { return p.disk.openReflinkingImage(o, w.reflinks) }
	}
	for _, x := range w.machines {
		o.Servers = append(o.Servers, server.ServerAddr{ID: x.id, Addr: x.name + ":1"})
	}
	v := w.volume
	for _, x := range w.copies() {
		v.Servers = append(v.Servers, x.id)
	}
	if w.witness != nil {
		v.Witnesses = []record.ServerID{w.witness.id}
	}
	o.Volumes = []volume.Options{v}
	if w.change != nil {
		w.change(m, &o)
	}
	m.drives.install(p, &o)
	if w.amend != nil {
		w.amend(p, &o)
	}
	return o
}

// die ends the process at this very moment, as seen from outside: nothing it does
// from now on has an effect. Of the unsynced data keep percent are left; 100 is
// a killed process, less is a power cut. It may be called from any goroutine, also
// from within a call of the disk.
func (p *process) die(keep int, silent bool) {
	p.once.Do(func() {
		p.dying.Store(true)
		p.port.kill(silent)
		m := p.m
		rng := rand.New(rand.NewPCG(m.w.seed, 'c'<<40|uint64(m.i)<<32|m.boots))
		m.drives.cut(keep, rng, func() {
			p.left = p.disk.cut(keep, rng)
			close(p.gone)
		})
		p.resume()
		m.w.tracef("%s dies; %d%% of what was not synced is kept", m.name, keep)
	})
}

// use runs f unless the process is dead or closing. A paused process delays both the call and its return.
func (p *process) use(f func(ctx context.Context)) bool {
	if p == nil {
		return false
	}
	p.awake()
	p.using.Lock()
	if p.dead() || p.ctx.Err() != nil {
		p.using.Unlock()
		return false
	}
	p.users++
	p.using.Unlock()
	f(servertest.AsRoot(p.ctx))
	p.awake()
	p.using.Lock()
	defer p.using.Unlock()
	p.users--
	p.idle.Broadcast()
	return !p.dead()
}

// send runs a command about a volume, as servertest.Send does. id may be zero.
func (p *process) send(ctx context.Context, volume string, id record.VolumeID, what string, request, report any) error {
	api := servertest.API{API: p.door}
	if q, ok := request.(client.SetRequest); ok && q.KeepBytes > 0 && q.KeepBytes < option.KeepMin {
		_, err := api.SetUnchecked(ctx, volume, q)
		return err
	}
	c := api.Client()
	if !id.IsZero() {
		c.UUID = id.String()
	}
	return servertest.Send(ctx, c, volume, what, request, report)
}

// post sends a command to the process, as a peer would.
func (p *process) post(ctx context.Context, path string, request, report any) error {
	answer, err := relay.Post[json.RawMessage](servertest.AsRoot(ctx), p.srv.Relay, p.m.id, path, request)
	if err != nil {
		return err
	}
	return json.Unmarshal(answer, report)
}

// evict sends the users away.
func (p *process) evict() {
	p.using.Lock()
	defer p.using.Unlock()
	p.cancel()
	for p.users > 0 {
		p.idle.Wait()
	}
}

// bury waits for the goroutines of a dead process.
func (p *process) bury() {
	p.closing <- struct{}{}
	defer func() { <-p.closing }()
	p.evict()
	p.disk.slow.Store(0)
	_ = p.srv.Close() // whatever it says comes from a dead process
	m := p.m
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.proc == p {
		m.mem, m.proc = p.left, nil
	}
}

// crash kills the machine's process and waits until it is gone.
func (m *machine) crash(keep int) {
	if p := m.process(); p != nil {
		p.die(keep, keep < 100)
		p.bury()
	}
}

// stop ends the process gracefully.
func (m *machine) stop(handover bool) error {
	p := m.process()
	if p == nil {
		return nil
	}
	p.closing <- struct{}{}
	defer func() { <-p.closing }()
	m.w.tracef("%s stops, handover %v", m.name, handover)
	p.awake()
	p.evict()
	err := p.srv.Stop(context.Background(), handover)
	p.disk.slow.Store(0)
	if !p.dead() {
		p.once.Do(func() {
			p.port.kill(false)
			p.left = p.disk.mem
			close(p.gone)
			p.resume()
		})
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.proc == p {
		m.mem, m.proc = p.left, nil
	}
	return err
}

// status is the volume's, false while the server is off or paused.
func (m *machine) status() (st client.VolumeStatus, ok bool) {
	answered := false
	p := m.process()
	if p == nil || p.paused.Load() != nil {
		return st, false
	}
	ok = p.use(func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		st, _ = p.door.Volume(ctx, volumeName)
		answered = ctx.Err() == nil
	})
	return st, ok && answered
}

// replicaStatus returns the status as data; false while the server is off or paused.
func (m *machine) replicaStatus() (v replica.Status, ok bool) {
	p := m.process()
	if p == nil || p.paused.Load() != nil {
		return v, false
	}
	err := errOff
	p.use(func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		v, err = p.srv.Volume(volumeName).Status(ctx)
	})
	return v, err == nil
}

var errRuns = errors.New("the server runs already")

var errOff = errors.New("the server is off")

// command asks the machine's admin door; answer may be nil.
func (m *machine) command(what string, body, answer any) error {
	p, err := m.process(), errOff
	if !p.use(func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, commandTimeout)
		defer cancel()
		err = p.send(ctx, volumeName, record.VolumeID{}, what, body, answer)
	}) {
		return errOff
	}
	return err
}

// hard reads the volume's saved state from the machine's disk, even while it is running.
func (m *machine) hard() (h saved.Hard, ok bool, err error) {
	m.mu.Lock()
	mem := m.mem
	if m.proc != nil {
		mem = m.proc.disk.mem
		if m.proc.dead() {
			mem = m.proc.left
		}
	}
	m.mu.Unlock()
	return hardOf(mem)
}

// hardOf reads the volume's saved state from a disk.
func hardOf(mem *vfs.MemFS) (h saved.Hard, ok bool, err error) {
	clone := mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rand.New(rand.NewPCG(1, 1))})
	j, err := journal.Open(journal.Options{Dir: datadir.JournalDir(dataDir), FS: clone, ReserveBytes: -1})
	if err != nil {
		return h, false, err
	}
	defer func() { err = errors.Join(err, j.Close()) }()
	logs, err := servertest.LogsByName(j)
	if err != nil || logs[volumeName] == nil {
		return h, false, err
	}
	return datadir.LoadHard(logs[volumeName])
}
