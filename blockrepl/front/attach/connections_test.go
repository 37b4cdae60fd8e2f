package attach

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/sim/cmdtest"
	"github.com/blockrepl/blockrepl/nbd"
	"golang.org/x/sys/unix"
)

func fourConnections(a *attachment) { a.Connections, a.Timeout = 4, time.Second }

// await waits for a state of the kernel.
func (k *fakeKernel) await(what string, ok func() bool) {
	k.t.Helper()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for end, reached := time.Now().Add(cmdtest.Timeout/2), false; ; <-tick.C {
		if k.others(func() { reached = ok() }); reached {
			return
		}
		if time.Now().After(end) {
			k.t.Fatalf("timed out: %s", what)
		}
	}
}

// reap marks the sockets dead that the program has shut down, as the driver's receivers do.
func (k *fakeKernel) reap() {
	k.others(func() {
		for slot, f := range k.slots {
			if f != nil && hungUp(f) {
				k.dropSlot(slot)
			}
		}
	})
	k.announce()
}

// awaitAllAt waits until every connection leads to server.
func (k *fakeKernel) awaitAllAt(server client.Addr) {
	k.t.Helper()
	k.await("all connections lead to "+string(server), func() bool {
		return len(k.slots) == 4 && !slices.ContainsFunc(k.slots, func(f *os.File) bool {
			if f == nil || hungUp(f) {
				return true
			}
			peer, err := unix.Getpeername(int(f.Fd()))
			return err != nil || peer.(*unix.SockaddrUnix).Name != server.Target()
		})
	})
	if err := k.write(0); err != nil {
		k.t.Error(err)
	}
}

func TestAllConnectionsMoveWhenOneDies(t *testing.T) {
	a, b := twoServers(t)
	k := newFakeKernel(t)
	p := k.attachAs(func(at *attachment) { at.Connections, at.Timeout = 4, time.Hour }, false, a.addr, b.addr)
	p.awaitLine("is vol0 at " + string(a.addr) + " over 4 connections")
	k.awaitAllAt(a.addr)
	k.others(func() { k.dropSlot(2) })
	k.announce()
	p.awaitLine("continues at " + string(b.addr))
	k.announce() // a late report, which must not start another move
	k.reap()
	k.awaitAllAt(b.addr)
	k.others(func() {
		if k.sockets != 8 || k.timeout != time.Hour {
			t.Errorf("the kernel took %d sockets and a timeout of %v, want 8 and 1h", k.sockets, k.timeout)
		}
	})
}

// The kernel's timer closes the connection of a slow request, and resends the request on a sibling.
func TestResentWriteWaitsForANewTokenAtTheSameServer(t *testing.T) {
	t.Parallel()
	a, b := twoServers(t)
	k := newFakeKernel(t)
	p := k.attachAs(fourConnections, false, a.addr, b.addr)
	p.awaitLine("is vol0 at " + string(a.addr))
	for began := time.Now(); time.Since(began) < time.Second; { // the least age of a request that is resent
		if err := k.write(0); err != nil {
			t.Fatal(err)
		}
	}
	k.others(func() {
		if err := writeSector(k.slots[0], 0); err != nil {
			t.Error(err)
		}
		if k.dropSlot(0); writeSector(k.slots[1], 0) == nil {
			t.Error("the server took a write of the same queue on a sibling")
		}
	})
	k.announce()
	p.awaitLine("continues at " + string(a.addr))
	k.reap()
	k.awaitAllAt(a.addr)
}

func TestRestartKeepsTheNumberOfConnections(t *testing.T) {
	r := startServer(t)
	k := newFakeKernel(t)
	p := k.attachAs(fourConnections, false, r.addr)
	p.awaitLine("is vol0 at")
	k.others(func() { k.openers = 1 })
	p.stop()
	p.wait()
	p = k.attach(false, r.addr)
	p.awaitLine("keeps --connections 4")
	p.awaitLine("over the connection that it had")
	k.others(func() { k.dropSlot(1) })
	k.announce()
	p.awaitLine("continues at")
	k.others(func() { // the server closes the old connections after the first write with the new token
		if err := writeSector(k.slots[1], 0); err != nil {
			t.Error(err)
		}
		for _, slot := range []int{0, 2, 3} {
			k.dropSlot(slot)
		}
	})
	k.announce()
	k.await("the spares are taken", func() bool { return !slices.Contains(k.slots, nil) && k.sockets == 8 })
}

// oddExports is an empty disk whose description comes from a function.
type oddExports struct {
	*layer
	describe func(name string) (string, error)
}

func (e oddExports) Open(_ context.Context, _ *nbd.Client, name string) (nbd.Disk, nbd.Info, error) {
	text, err := e.describe(name)
	return e.layer, nbd.Info{Name: "vol0", Size: e.size, MultiConn: true, Description: text}, err
}

func TestFirstAttachWaitsForAMaster(t *testing.T) {
	master, elect := context.WithCancel(t.Context())
	server, err := nbd.NewServer(nbd.Options{Logger: slog.New(slog.DiscardHandler), Exports: oddExports{&layer{size: 1 << 20}, func(string) (string, error) {
		<-master.Done()
		return "", nil
	}}})
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	defer elect()
	ln, err := net.Listen("unix", filepath.Join(t.TempDir(), "nbd"))
	if err != nil {
		t.Fatal(err)
	}
	go server.Serve(t.Context(), ln)
	p := newFakeKernel(t).attach(false, client.Addr("unix:"+ln.Addr().String()))
	p.awaitLine("may have no master")
	elect()
	p.awaitLine("is vol0 at")
}

func TestUnsafeServerGetsOneConnection(t *testing.T) {
	var opened atomic.Int32
	for why, describe := range map[string]func(string) (string, error){
		"load balancer": func(string) (string, error) { return fmt.Sprint("server ", opened.Add(1)%2), nil },
	} {
		server, err := nbd.NewServer(nbd.Options{Exports: oddExports{&layer{size: 1 << 20}, describe}, Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		defer server.Close()
		ln, err := net.Listen("unix", filepath.Join(t.TempDir(), "nbd"))
		if err != nil {
			t.Fatal(err)
		}
		go server.Serve(t.Context(), ln)
		k := newFakeKernel(t)
		p := k.attachAs(fourConnections, false, client.Addr("unix:"+ln.Addr().String()))
		p.awaitLine(why)
		p.awaitLine("is vol0 at")
		k.others(func() {
			if len(k.slots) != 1 || k.timeout != 0 {
				t.Errorf("%s: %d connections that end after %v, want one that never does", why, len(k.slots), k.timeout)
			}
		})
	}
}
