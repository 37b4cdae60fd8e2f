package nbd_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/nbd"
	"github.com/blockrepl/blockrepl/nbd/internal/proto"
	"github.com/blockrepl/blockrepl/nbd/nbdtest"
)

// lasting is one disk, whose connections can be suspended.
type lasting struct {
	nbdtest.Exports
	disk *nbdtest.MemDisk
	away bool // Resume waits
}

type lastingDisk struct{ *nbdtest.MemDisk }

func (lastingDisk) Suspendable() bool { return true }
func (lastingDisk) State() []byte     { return []byte("state") }

func (l lasting) Resume(ctx context.Context, _ *nbd.Client, state []byte) (nbd.Disk, error) {
	if l.away {
		<-ctx.Done()
	}
	if string(state) != "state" {
		return nil, errors.New("wrong state")
	}
	return lastingDisk{l.disk}, ctx.Err()
}

func serveLasting(t *testing.T, d *nbdtest.MemDisk, away bool) *nbd.Server {
	return serve(t, nbd.Options{Exports: lasting{nbdtest.Exports{"disk": lastingDisk{d}}, d, away}})
}

// splitConn holds back the end of a write until rest is called.
type splitConn struct {
	net.Conn
	keep int
	held []byte
}

func (c *splitConn) Write(p []byte) (int, error) {
	c.held = bytes.Clone(p[len(p)-c.keep:])
	_, err := c.Conn.Write(p[:len(p)-c.keep])
	return len(p), err
}

func (c *splitConn) rest() {
	c.Conn.Write(c.held)
	c.keep = 0
}

func TestSuspendedConnectionResumesInAnotherServer(t *testing.T) {
	data := pattern(4096, 1)
	for where, keep := range map[string]int{"between requests": 0, "in a payload": 100, "in a header": len(data) + 10} {
		t.Run(where, func(t *testing.T) {
			d := memDisk()
			s := serveLasting(t, d, false)
			conn := &splitConn{Conn: pipe(t, s, true)}
			c := attach(t, conn, true)
			conn.keep = keep
			w := nbdtest.Request{Cmd: proto.CmdWrite, Length: uint32(len(data)), Data: data}
			if _, err := c.Send(w, w); err != nil {
				t.Fatal(err)
			}
			await(t, "the first write", func() bool { return d.Writes() > 0 && (keep != 100 || d.Allocs() > 0) })
			suspended := make(chan []nbd.Suspended)
			go func() { suspended <- s.Suspend(t.Context()) }()
			if keep == 100 {
				await(t, "the drain", func() bool { return nbd.Draining(s) })
				conn.rest()
			}
			list := <-suspended
			for _, away := range []bool{true, false} { // the first successor restarts before it has found the disk
				if len(list) != 1 {
					t.Fatalf("%d connections were suspended", len(list))
				}
				s = serveLasting(t, d, away)
				if err := s.Resume(t.Context(), list[0]); err != nil {
					t.Fatal(err)
				}
				if away {
					list = s.Suspend(t.Context())
				}
			}
			if keep != 100 {
				conn.rest()
			}
			for range 2 {
				if r, err := c.Recv(); err != nil || r.Errno != 0 {
					t.Fatalf("got %+v, %v", r, err)
				}
			}
			if !bytes.Equal(read(t, c, 0, len(data)), data) || d.Writes() != 2 {
				t.Errorf("the disk has other data, or %d writes instead of 2", d.Writes())
			}
		})
	}
}

// hurriedDisk holds its writes until it is asked to hurry.
type hurriedDisk struct {
	lastingDisk
	arrived, hurried chan struct{}
}

func (d hurriedDisk) Hurry(context.Context) { close(d.hurried) }

func (d hurriedDisk) Submit(ctx context.Context, w *nbd.Write) {
	close(d.arrived)
	select {
	case <-d.hurried:
	case <-ctx.Done():
	}
	d.MemDisk.Submit(ctx, w)
}

func TestSuspendAsksTheDiskToHurry(t *testing.T) {
	d := hurriedDisk{lastingDisk{memDisk()}, make(chan struct{}), make(chan struct{})}
	s := serve(t, nbd.Options{Exports: nbdtest.Exports{"disk": d}})
	c := attach(t, pipe(t, s, true), true)
	if _, err := c.Send(nbdtest.Request{Cmd: proto.CmdWrite, Length: 512, Data: pattern(512, 1)}); err != nil {
		t.Fatal(err)
	}
	<-d.arrived
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	list := s.Suspend(ctx)
	if len(list) != 1 {
		t.Fatalf("%d connections were suspended", len(list))
	}
	list[0].Socket.Close()
}

func TestBusyConnectionIsClosedInsteadOfSuspended(t *testing.T) {
	d := memDisk()
	hold, arrived := nbdtest.Hold("write", nil)
	d.SetFault(hold)
	s := serveLasting(t, d, false)
	c := attach(t, pipe(t, s, true), false)
	if _, err := c.Send(nbdtest.Request{Cmd: proto.CmdWrite, Length: 1, Data: []byte{1}}); err != nil {
		t.Fatal(err)
	}
	<-arrived
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if list := s.Suspend(ctx); len(list) > 0 {
		t.Error("a connection with an unanswered write was suspended")
	}
	if _, err := c.Conn.Read(make([]byte, 1)); err != io.EOF {
		t.Errorf("got %v, want the end", err)
	}
}
