package client_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/porttest"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/seeds"
	"github.com/blockrepl/blockrepl/nbd"
	"github.com/blockrepl/blockrepl/nbd/nbdtest"
	"go.uber.org/goleak"
)

const diskBytes = 8 << 20

// store is the volume that all doors serve.
type store struct {
	*nbdtest.MemDisk
	size atomic.Int64
}

func newStore() *store {
	s := &store{MemDisk: nbdtest.NewMemDisk(nbd.Info{MultiConn: true})}
	s.size.Store(diskBytes)
	return s
}

// door is a server of the volume: the store, with faults of its own.
type door struct {
	*store
	addr client.Addr
	hold atomic.Pointer[chan struct{}] // changes wait until it is closed, or their connection
	// masterless makes reads wait, while writers can still attach.
	masterless atomic.Bool
	asked      chan nbdtest.Call // the changes that came while hold was set
	// refuse decides whether a client may open the volume; nil admits all.
	refuse func(name string) (readOnly bool, err error)

	mu      sync.Mutex
	names   []string // under which it was opened
	clients []*nbd.Client
}

func newDoor(t *testing.T, s *store) *door {
	t.Helper()
	d := &door{store: s, asked: make(chan nbdtest.Call, 100)}
	ctx, cancel := context.WithCancel(context.Background())
	var served sync.WaitGroup
	t.Cleanup(func() { cancel(); served.Wait() })
	if err := d.serve(ctx, &served); err != nil {
		t.Fatal(err)
	}
	return d
}

// serve serves vol0 until ctx ends.
func (d *door) serve(ctx context.Context, served *sync.WaitGroup) error {
	server, err := nbd.NewServer(nbd.Options{Exports: d, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return err
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	d.addr = client.Addr(ln.Addr().String())
	served.Go(func() { server.Serve(ctx, ln) })
	served.Go(func() { <-ctx.Done(); server.Close() })
	return nil
}

func (d *door) List(context.Context, *nbd.Client) ([]string, error) { return []string{"vol0"}, nil }

func (d *door) Describe(_ context.Context, _ *nbd.Client, name string) (nbd.Info, error) {
	volume, _, _ := strings.Cut(name, "?")
	if volume != "vol0" {
		return nbd.Info{}, nbd.ErrUnknownExport
	}
	info := nbd.Info{Name: volume, Size: d.size.Load(), MultiConn: true, ReadOnly: strings.Contains(name, "&readonly")}
	if d.refuse != nil {
		readOnly, err := d.refuse(name)
		info.ReadOnly = info.ReadOnly || readOnly
		return info, err
	}
	return info, nil
}

func (d *door) Open(ctx context.Context, c *nbd.Client, name string) (nbd.Disk, nbd.Info, error) {
	d.mu.Lock()
	d.names, d.clients = append(d.names, name), append(d.clients, c)
	d.mu.Unlock()
	info, err := d.Describe(ctx, c, name)
	return d, info, err
}

func (d *door) SizeNow(context.Context) (int64, error) { return d.size.Load(), nil }

// ReadAt waits while there is no master.
func (d *door) ReadAt(ctx context.Context, p []byte, off int64) error {
	if d.masterless.Load() {
		<-ctx.Done()
		return ctx.Err()
	}
	return d.store.ReadAt(ctx, p, off)
}

// Submit holds a change back, or does it.
func (d *door) Submit(ctx context.Context, w *nbd.Write) {
	hold := d.hold.Load()
	if hold == nil {
		d.store.Submit(ctx, w)
		return
	}
	d.asked <- nbdtest.Call{Op: w.Op.String(), Off: w.Off, N: w.Len}
	go func() {
		select {
		case <-*hold:
			d.store.Submit(ctx, w)
		case <-ctx.Done():
			if w.Op == nbd.OpWrite {
				d.Free(w.Data)
			}
			w.Done(ctx.Err())
		}
	}()
}

// proxy passes connections on to a door and cuts each after some bytes.
func proxy(t *testing.T, to client.Addr, survive func() int64) client.Addr {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var all sync.WaitGroup
	all.Go(func() {
		for {
			in, err := ln.Accept()
			if err != nil {
				return
			}
			all.Go(func() {
				defer in.Close()
				out, err := net.Dial("tcp", string(to))
				if err != nil {
					return
				}
				defer out.Close()
				up, down := survive(), survive()
				all.Go(func() { io.CopyN(out, in, up); in.Close(); out.Close() })
				io.CopyN(in, out, down)
			})
		}
	})
	t.Cleanup(func() { ln.Close(); all.Wait() })
	return client.Addr(ln.Addr().String())
}

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// open opens vol0 as a disk on which no call hangs.
func open(t *testing.T, o client.Opener, addrs ...client.Addr) *client.Disk {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	d, err := o.Open(ctx, "vol0", addrs...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		d.Close()
		cancel()
	})
	return d.WithContext(ctx)
}

func pattern(n int, seed uint64) []byte {
	p := make([]byte, n)
	r := rand.New(rand.NewPCG(seed, 0))
	for i := range p {
		p[i] = byte(r.Uint32())
	}
	return p
}

func write(t *testing.T, d *client.Disk, p []byte, off int64) {
	t.Helper()
	if n, err := d.WriteAt(p, off); n != len(p) || err != nil {
		t.Fatalf("write %d bytes at %d: %d, %v", len(p), off, n, err)
	}
}

func wantAt(t *testing.T, d *client.Disk, want []byte, off int64) {
	t.Helper()
	got := make([]byte, len(want))
	if n, err := d.ReadAt(got, off); n != len(got) || err != nil {
		t.Fatalf("read %d bytes at %d: %d, %v", len(got), off, n, err)
	}
	if !bytes.Equal(got, want) {
		t.Fatalf("another content at %d", off)
	}
}

func TestDiskReadsBackItsWrites(t *testing.T) {
	d := open(t, client.Opener{}, newDoor(t, newStore()).addr)
	data := pattern(3<<20+5, 1)
	write(t, d, data, 12345)
	clear(data[1<<20:][:4096])
	clear(data[2<<20:][:1<<20])
	if err := errors.Join(d.Zero(12345+1<<20, 4096), d.Trim(12345+2<<20, 1<<20), d.Flush()); err != nil {
		t.Fatal(err)
	}
	wantAt(t, d, data, 12345)

	p := make([]byte, 100)
	if n, err := d.ReadAt(p, diskBytes-60); n != 60 || err != io.EOF {
		t.Errorf("read over the end: %d, %v", n, err)
	}
	var outside *client.RangeError
	if n, err := d.WriteAt(p, diskBytes-60); n != 0 || !errors.As(err, &outside) || outside.Size != diskBytes {
		t.Errorf("write over the end: %d, %v", n, err)
	}
	if _, err := d.ReadAt(p, -1); !errors.As(err, &outside) {
		t.Errorf("read before the beginning: %v", err)
	}
	d.Close()
	if _, err := d.ReadAt(p, 0); !errors.Is(err, os.ErrClosed) {
		t.Errorf("read after the end: %v", err)
	}
	if _, err := d.Size(); !errors.Is(err, os.ErrClosed) {
		t.Errorf("size after the end: %v", err)
	}
}

// Connections break in the middle of requests, replies and negotiations, and callers see no error.
func TestBrokenConnectionsLoseNothing(t *testing.T) {
	seed := seeds.Next(t)
	t.Logf("seed %d", seed)
	var mu sync.Mutex
	rng := rand.New(rand.NewPCG(seed, 0))
	survive := func() int64 {
		mu.Lock()
		defer mu.Unlock()
		return rng.Int64N(200 << 10)
	}
	s := newStore()
	a, b := newDoor(t, s), newDoor(t, s)
	d := open(t, client.Opener{}, proxy(t, a.addr, survive), proxy(t, b.addr, survive))
	var all sync.WaitGroup
	for worker := range uint64(4) {
		all.Go(func() {
			rng := rand.New(rand.NewPCG(seed, 1+worker))
			base := int64(worker) * diskBytes / 4
			have := make([]byte, 256<<10)
			for range 60 {
				off := rng.IntN(len(have))
				n := 1 + rng.IntN(min(32<<10, len(have)-off))
				copy(have[off:], pattern(n, rng.Uint64()))
				if _, err := d.WriteAt(have[off:off+n], base+int64(off)); err != nil {
					t.Errorf("write: %v", err)
					return
				}
				off = rng.IntN(len(have))
				got := make([]byte, 1+rng.IntN(min(32<<10, len(have)-off)))
				if _, err := d.ReadAt(got, base+int64(off)); err != nil || !bytes.Equal(got, have[off:off+len(got)]) {
					t.Errorf("read %d bytes at %d: %v, or another content", len(got), base+int64(off), err)
					return
				}
			}
		})
	}
	all.Wait()
	if n := len(a.names) + len(b.names); n < 10 {
		t.Errorf("the volume was opened %d times: do connections break?", n)
	}
}

// A hung server keeps its connection and the requests on it.
func TestDiskLeavesASilentServer(t *testing.T) {
	mute, err := net.Listen("tcp", "127.0.0.1:0") // accepts connections but never responds
	if err != nil {
		t.Fatal(err)
	}
	defer mute.Close()
	s := newStore()
	a, b := newDoor(t, s), newDoor(t, s)
	d := open(t, client.Opener{Silence: 100 * time.Millisecond}, client.Addr(mute.Addr().String()), a.addr, b.addr)
	never := make(chan struct{})
	a.hold.Store(&never)
	write(t, d, []byte("over b"), 0)
	wantAt(t, d, []byte("over b"), 0)
	if len(a.asked) == 0 {
		t.Error("the server that hangs was not asked")
	}
}

// A master that was stopped, or cut off, was left after Opener.Silence only, though others served the
// volume long before. One that is slow is not left for them.
func TestDiskFailsOverFromAHungServer(t *testing.T) {
	mute, err := net.Listen("tcp", "127.0.0.1:0") // as a stopped process: connections are taken, and hang
	if err != nil {
		t.Fatal(err)
	}
	defer mute.Close()
	s := newStore()
	slow, other := newDoor(t, s), newDoor(t, s)
	hung := client.Addr(mute.Addr().String())
	for _, tt := range []struct {
		at, want   client.Addr
		masterless bool // the other one misses its master, too
	}{{hung, other.addr, false}, {slow.addr, slow.addr, false}, {hung, other.addr, true}} {
		at, want := tt.at, tt.want
		l := client.Lookout{Volume: "vol0", Servers: []client.Addr{at, other.addr}}
		if other.masterless.Store(tt.masterless); tt.masterless {
			l.Token = 1
		}
		var next client.Addr
		tick := time.NewTicker(10 * time.Millisecond)
		for range 1000 {
			if next = l.Look(<-tick.C, at, true, 0); next != "" {
				break
			}
		}
		tick.Stop()
		l.Close()
		if next != want {
			t.Errorf("at %s: go to %q, want %s", at, next, want)
		}
	}
}

// Without a master every server greets, and none reads. A client that took the next one's welcome for an
// answer went round among them.
func TestDiskDoesNotCycleServersWithoutAMaster(t *testing.T) {
	s := newStore()
	at, other := newDoor(t, s), newDoor(t, s)
	at.masterless.Store(true)
	other.masterless.Store(true)
	l := client.Lookout{Volume: "vol0", Servers: []client.Addr{at.addr, other.addr}, Token: 1}
	defer l.Close()
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	asked := func() []string {
		other.mu.Lock()
		defer other.mu.Unlock()
		return other.names
	}
	for range 1000 {
		if next := l.Look(<-tick.C, at.addr, true, 0); next != "" {
			t.Fatalf("go to %s, which has no master either", next)
		}
		if names := asked(); len(names) > 0 {
			if !strings.Contains(names[0], "readonly") {
				t.Errorf("the other server was opened as %s, want to see whether it reads", names[0])
			}
			return
		}
	}
	t.Error("the other server was not asked")
}

func TestEachConnectionHasANewerToken(t *testing.T) {
	a := newDoor(t, newStore())
	cuts := int64(1 << 20)
	d := open(t, client.Opener{Client: "db 1&2", Takeover: true}, proxy(t, a.addr, func() int64 { return cuts }))
	for range 4 {
		write(t, d, make([]byte, 400<<10), 0)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	last := uint64(0)
	for i, name := range a.names {
		var token uint64
		if _, err := fmt.Sscanf(name, "vol0?client=db%%201%%262&token=%d", &token); err != nil || token <= last {
			t.Errorf("%s after token %d: %v", name, last, err)
		}
		if strings.HasSuffix(name, "&takeover") != (i == 0) { // else two clients would take it from each other for ever
			t.Errorf("connection %d: %s", i, name)
		}
		last = token
	}
	if len(a.names) < 2 {
		t.Error("no connection broke")
	}
}

func TestCanceledContextEndsOnlyItsCall(t *testing.T) {
	a := newDoor(t, newStore())
	d := open(t, client.Opener{}, a.addr)
	release := make(chan struct{})
	a.hold.Store(&release)
	ctx, cancel := context.WithCancel(t.Context())
	go func() { <-a.asked; a.hold.Store(nil); cancel() }()
	if _, err := d.WithContext(ctx).WriteAt([]byte("old"), 0); !errors.Is(err, context.Canceled) || !strings.Contains(err.Error(), "has not answered yet") {
		t.Fatalf("got %v", err)
	}
	newer := make(chan error, 1)
	go func() {
		_, err := d.WriteAt([]byte("new"), 0)
		newer <- err
	}()
	for range 50 { // time for the newer write to overtake the old one, if it could
		write(t, d, []byte("beside"), 100)
	}
	close(release)
	if err := <-newer; err != nil {
		t.Fatal(err)
	}
	wantAt(t, d, []byte("new"), 0)
}

func TestFailedOpenNamesItsCause(t *testing.T) {
	held, unknown := newDoor(t, newStore()), newDoor(t, newStore())
	held.refuse = func(string) (bool, error) { return true, nil }
	unknown.refuse = func(string) (bool, error) { return false, nbd.ErrUnknownExport }
	none := porttest.Reserve(t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if _, err := client.Open(ctx, "vol0", held.addr); !errors.Is(err, client.ErrHeld) {
		t.Errorf("a held volume: %v", err)
	}
	if _, err := client.Open(ctx, "vol0", unknown.addr); !errors.Is(err, client.ErrNoVolume) {
		t.Errorf("no volume: %v", err)
	}
	ctx, cancel = context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	if _, err := client.Open(ctx, "vol0", client.Addr(none)); !errors.Is(err, context.DeadlineExceeded) || !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("no server: %v", err)
	}
	if _, err := client.Open(ctx, "vol0?takeover", held.addr); err == nil || !strings.Contains(err.Error(), "no volume's name") {
		t.Errorf("a bad name: %v", err)
	}
	if _, err := (&client.Opener{Client: "a\nb"}).Open(ctx, "vol0", held.addr); err == nil || !strings.Contains(err.Error(), "printable") {
		t.Errorf("a bad name of a client: %v", err)
	}
}

func TestReadOnlyDiskRefusesChanges(t *testing.T) {
	a := newDoor(t, newStore())
	d := open(t, client.Opener{ReadOnly: true}, a.addr)
	wantAt(t, d, make([]byte, 100), 0)
	if _, err := d.WriteAt([]byte("x"), 0); !errors.Is(err, client.ErrReadOnly) {
		t.Errorf("write: %v", err)
	}
	if err := d.Trim(0, 1); !errors.Is(err, client.ErrReadOnly) {
		t.Errorf("trim: %v", err)
	}
}

func TestDiskGrowsWithItsVolume(t *testing.T) {
	a := newDoor(t, newStore())
	d := open(t, client.Opener{}, a.addr)
	a.size.Store(2 * diskBytes)
	write(t, d, []byte("beyond the old end"), diskBytes)
	wantAt(t, d, []byte("beyond the old end"), diskBytes)
	if size, err := d.Size(); size != 2*diskBytes || err != nil {
		t.Errorf("size %d, %v", size, err)
	}
	if len(a.names) != 3 { // one connection, and two questions for the size
		t.Errorf("opened as %q", a.names)
	}
}

// The program that opened the volume last writes, and the other one does not take it back.
func TestNewerDiskDisplacesOlderWithSameIdentity(t *testing.T) {
	a := newDoor(t, newStore())
	var newest atomic.Uint64
	a.refuse = func(name string) (bool, error) {
		var token uint64
		fmt.Sscanf(name, "vol0?client=db1&token=%d", &token)
		if old := newest.Load(); token > 0 && token < old {
			return false, fmt.Errorf("%w: "+client.OldTokenText+", with which", nbd.ErrNotPermitted, token, old)
		}
		newest.Store(max(newest.Load(), token))
		return false, nil
	}
	first := open(t, client.Opener{Client: "db1"}, a.addr)
	write(t, first, []byte("first"), 0)
	second := open(t, client.Opener{Client: "db1"}, a.addr)
	for _, c := range a.clients {
		c.Abort(errors.New("replaced"))
	}
	write(t, second, []byte("second"), 0)
	if _, err := first.WriteAt([]byte("first"), 0); !errors.Is(err, client.ErrReplaced) {
		t.Errorf("got %v", err)
	}
	wantAt(t, second, []byte("second"), 0)

	newest.Store(uint64(time.Now().Add(time.Hour).UnixNano())) // a clock was ahead
	third := open(t, client.Opener{Client: "db1"}, a.addr)
	write(t, third, []byte("third"), 0)
}
