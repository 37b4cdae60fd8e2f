// Package servertest runs a cluster of real servers in one process, for the tests of the packages that use a
// server or that a server uses. It sees a server only through its exported methods and its admin API.
//
// If a package that the server imports also has internal tests, those that use this one belong in its subdirectory
// onservers. Otherwise go test compiles everything between it and the server once more.
package servertest

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/porttest"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/blockrepl/server"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal"
	"github.com/blockrepl/blockrepl/journal/record"
	"go.uber.org/goleak"
)

// All tests on servers, and the simulator, must notice if a server uses a record after it has freed its buffer.
func init() { record.PoisonRetired() }

// Cluster is a test cluster whose servers run in one process and connect over loopback. They have real journals and
// images in temporary directories.
type Cluster struct {
	T       *testing.T
	Dir     string
	Addrs   []server.ServerAddr
	Volume  volume.Options        // configured on every server
	Servers []*server.Server      // nil: not running
	Change  func(*server.Options) // adjusts the options at each start; may be nil
	memory  func(*server.Options) // adjusts the options for a synctest bubble, before Change; else nil
	// Hasty makes Start return at once in a synctest bubble, while the links are still coming up.
	Hasty bool
}

const (
	// VolumeSize is the default size of the volume, in bytes.
	VolumeSize = 16 << 20
	// Timeout ends a hung test. It is shorter than the servers' I/O timeout, and longer than any step takes on a
	// heavily loaded machine.
	Timeout = 45 * time.Second
)

// NewCluster returns a cluster of n servers, none of them started. The end of the test kills them.
func NewCluster(t *testing.T, n int, change func(*server.Options)) *Cluster {
	t.Helper()
	t.Cleanup(func() { noneLeft(t) })
	c := newCluster(t, n, change, func(string) string { return porttest.Reserve(t) })
	t.Cleanup(c.KillAll)
	return c
}

// newCluster returns a cluster of the servers a, b and so on, each at the address that addrOf returns for its name.
func newCluster(t *testing.T, n int, change func(*server.Options), addrOf func(name string) string) *Cluster {
	c := &Cluster{T: t, Dir: t.TempDir(), Servers: make([]*server.Server, n), Change: change}
	c.Volume = volume.Options{Name: "vol0", Size: VolumeSize, OnDegraded: roster.Suspend}
	for i := range n {
		id := record.MustServerID(string(rune('a' + i)))
		c.Addrs = append(c.Addrs, server.ServerAddr{ID: id, Addr: addrOf(id.String())})
		c.Volume.Servers = append(c.Volume.Servers, id)
	}
	return c
}

// noneLeft waits until the goroutines of a test have ended, and fails the test if some leak. It retries until Timeout,
// because goleak itself waits less than half a second.
func noneLeft(t *testing.T) {
	t.Helper()
	idle := []goleak.Option{goleak.IgnoreTopFunction("net/http.(*persistConn).readLoop"), goleak.IgnoreTopFunction("net/http.(*persistConn).writeLoop")}
	deadline := time.Now().Add(Timeout)
	err := goleak.Find(idle...)
	for err != nil && time.Now().Before(deadline) {
		err = goleak.Find(idle...)
	}
	if err != nil {
		t.Error(err)
	}
}

// Patient raises the peer timeout, so that a stalled machine does not make a server look silent.
func Patient(o *server.Options) { o.PeerTimeout = 12 * time.Second }

// Options returns the options of server i.
func (c *Cluster) Options(i int) server.Options {
	o := server.Options{
		Cluster: "lab", ID: c.Addrs[i].ID, DataDir: filepath.Join(c.Dir, c.Addrs[i].ID.String()),
		Peers: c.Addrs[i].Addr, Servers: c.Addrs, Volumes: []volume.Options{c.Volume},
		PeerTimeout: time.Second, Version: "test", TinyVolumes: true,
		Logger: slog.New(slog.NewTextHandler(c.T.Output(), nil)).With("at", c.Addrs[i].ID.String()),
		OpenJournal: func(o journal.Options) (*journal.Journal, error) {
			o.MemTableBytes = 4 << 20
			o.ReserveBytes = -1
			return journal.Open(o)
		},
	}
	if c.memory != nil {
		c.memory(&o)
	}
	if c.Change != nil {
		c.Change(&o)
	}
	return o
}

// Start starts servers, each with its admin API.
func (c *Cluster) Start(which ...int) {
	c.T.Helper()
	for _, i := range which {
		s, err := server.NewServer(c.Options(i))
		if err != nil {
			c.T.Fatalf("NewServer %d: %v", i, err)
		}
		if err := s.Start(context.Background()); err != nil {
			c.T.Fatalf("Start %d: %v", i, err)
		}
		APIOf(s)
		c.Servers[i] = s
		if c.memory != nil && !c.Hasty {
			synctest.Wait() // Wait until the links have settled. Otherwise a command could find a link missing, or replaced by the peer's own dial.
		}
	}
}

// Kill ends a server without handover, drain or checkpoint.
func (c *Cluster) Kill(i int) {
	c.T.Helper()
	s := c.Servers[i]
	c.Servers[i] = nil
	if s == nil {
		return
	}
	defer apis.Delete(s)
	if err := s.Close(); err != nil && !errors.Is(err, journal.ErrFailed) {
		c.T.Errorf("Close %d: %v", i, err)
	}
}

// KillAll kills the servers that run.
func (c *Cluster) KillAll() {
	c.T.Helper()
	for i := range c.Servers {
		c.Kill(i)
	}
}

// Stop ends a server gracefully.
func (c *Cluster) Stop(i int, handover bool) {
	c.T.Helper()
	s := c.Servers[i]
	c.Servers[i] = nil
	defer apis.Delete(s)
	ctx, cancel := context.WithTimeout(context.Background(), Timeout)
	defer cancel()
	if err := s.Stop(ctx, handover); err != nil {
		c.T.Errorf("Stop %d: %v", i, err)
	}
}

// Vol returns the volume on server i.
func (c *Cluster) Vol(i int) *volume.Volume { return c.Servers[i].Volume(c.Volume.Name) }

// Status returns the volume's status on server i.
func (c *Cluster) Status(i int) client.VolumeStatus { return statusAt(c.Servers[i], c.Vol(i)) }

// StatusOf returns the status of any volume. It is empty if the volume has been replaced or removed.
func StatusOf(v *volume.Volume) client.VolumeStatus {
	if s := ServerOf(v); s != nil {
		return statusAt(s, v)
	}
	return client.VolumeStatus{}
}

// statusAt returns the status of volume v on server s. It asks again if the volume's event loop does not answer in
// time, as on a stalled machine.
func statusAt(s *server.Server, v *volume.Volume) client.VolumeStatus {
	ctx, cancel := context.WithTimeout(context.Background(), Timeout)
	defer cancel()
	for {
		st, _ := APIOf(s).Volume(ctx, v.Name())
		if st.UUID != "" || ctx.Err() != nil {
			return st
		}
		if _, err := v.Status(ctx); errors.Is(err, volume.ErrStopped) {
			return st
		}
	}
}

// Await waits until server i's status satisfies ok.
func (c *Cluster) Await(i int, what string, ok func(client.VolumeStatus) bool) client.VolumeStatus {
	c.T.Helper()
	deadline := time.Now().Add(Timeout)
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for {
		st := c.Status(i)
		if ok(st) {
			return st
		}
		if time.Now().After(deadline) {
			c.T.Fatalf("server %s never got to: %s; it is %s %s at %d/%d/%d: %s", c.Addrs[i].ID, what, st.Role, st.State, st.Last, st.Committed, st.Applied, st.Reason+fmt.Sprintf(" checkpoint %d first %d", st.Checkpoint, st.FirstKept))
		}
		<-tick.C
	}
}

// AwaitHealthy waits until the volume is healthy on these servers.
func (c *Cluster) AwaitHealthy(which ...int) {
	c.T.Helper()
	for _, i := range which {
		c.Await(i, "healthy", func(s client.VolumeStatus) bool { return s.State == client.StateHealthy })
	}
}

// Conn is a test's client connection to a volume. Its methods, except Begin, wait for the outcome of the request.
type Conn struct {
	*volume.Conn
	Cluster *Cluster
	Aborted atomic.Bool // the server has closed the connection
}

// Connect attaches a client to server i.
func (c *Cluster) Connect(i int, identity string) *Conn {
	return c.ConnectAs(i, volume.ClientInfo{Identity: identity})
}

// ConnectAs is like Connect, with all of a client's options.
func (c *Cluster) ConnectAs(i int, info volume.ClientInfo) *Conn {
	c.T.Helper()
	tc := &Conn{Cluster: c}
	info.Addr = "test"
	if info.Abort == nil {
		info.Abort = func(error) { tc.Aborted.Store(true) }
	}
	ctx, cancel := context.WithCancel(context.Background())
	c.T.Cleanup(cancel)
	late := time.AfterFunc(Timeout, cancel)
	defer late.Stop()
	var err error
	if tc.Conn, err = c.Vol(i).Connect(ctx, info); err != nil {
		c.T.Fatalf("Connect to %s: %v", c.Addrs[i].ID, err)
	}
	return tc
}

// Begin submits one write, zero or trim without waiting. The returned channel delivers its result.
func (tc *Conn) Begin(kind volume.OpKind, off int64, data []byte, n int64) <-chan error {
	done := make(chan error, 1)
	w := &volume.Write{Kind: kind, Off: off, Len: n, Done: func(err error) { done <- err }}
	if kind == volume.OpWrite {
		w.Data = tc.Alloc(len(data))
		w.Len = int64(len(data))
		copy(w.Data, data)
	}
	tc.Submit(context.Background(), w)
	return done
}

// Change submits one write, zero or trim, and waits for its result.
func (tc *Conn) Change(kind volume.OpKind, off int64, data []byte, n int64) error {
	select {
	case err := <-tc.Begin(kind, off, data, n):
		return err
	case <-time.After(Timeout):
		return fmt.Errorf("no answer in %v", Timeout)
	}
}

// Write fails the test unless the write succeeds.
func (tc *Conn) Write(off int64, data []byte) {
	tc.Cluster.T.Helper()
	if err := tc.Change(volume.OpWrite, off, data, 0); err != nil {
		tc.Cluster.T.Fatalf("write %d bytes at %d: %v", len(data), off, err)
	}
}

// Read fails the test unless the read succeeds.
func (tc *Conn) Read(off int64, n int) []byte {
	tc.Cluster.T.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), Timeout)
	defer cancel()
	p := make([]byte, n)
	if err := tc.ReadAt(ctx, p, off); err != nil {
		tc.Cluster.T.Fatalf("read %d bytes at %d: %v", n, off, err)
	}
	return p
}

// WantRead fails the test unless the volume holds want at off.
func (tc *Conn) WantRead(off int64, want []byte) {
	tc.Cluster.T.Helper()
	if got := tc.Read(off, len(want)); !bytes.Equal(got, want) {
		tc.Cluster.T.Fatalf("read at %d: got %x…, want %x…", off, got[:min(16, len(got))], want[:min(16, len(want))])
	}
}

// Noise returns n bytes that do not compress.
func Noise(r *rand.Rand, n int) []byte {
	p := make([]byte, 0, n+8)
	for len(p) < n {
		p = binary.LittleEndian.AppendUint64(p, r.Uint64())
	}
	return p[:n:n]
}

// Seeded returns a random generator with a random seed, and logs the seed.
func Seeded(t *testing.T) *rand.Rand {
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	return rand.New(rand.NewPCG(seed, seed))
}

// EqualImages waits until the given servers have applied all committed records, and fails the test if their images
// differ.
func (c *Cluster) EqualImages(which ...int) {
	c.T.Helper()
	st := c.Status(which[0])
	for _, i := range which {
		c.Await(i, fmt.Sprintf("applied %d", st.Committed), func(s client.VolumeStatus) bool { return s.Applied >= st.Committed && s.Last == s.Applied })
	}
	var first []uint64
	for _, i := range which {
		img := c.Vol(i).Image
		got, err := img.HashBlocks(nil, 0, img.Size(), 64<<10)
		if err != nil {
			c.T.Fatal(err)
		}
		if first == nil {
			first = got
		}
		for b := range got {
			if got[b] != first[b] {
				c.T.Fatalf("images of %s and %s differ in block %d", c.Addrs[which[0]].ID, c.Addrs[i].ID, b)
			}
		}
	}
}
