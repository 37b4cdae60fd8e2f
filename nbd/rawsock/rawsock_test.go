package rawsock

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"syscall"
	"testing"
	"time"
)

// pair returns both ends of a TCP connection whose buffers are small, so that writes are cut short.
func pair(t *testing.T) (a, b *Conn) {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	end := func(conn net.Conn, err error) *Conn {
		if err == nil {
			t.Cleanup(func() { conn.Close() })
			err = errors.Join(conn.(*net.TCPConn).SetWriteBuffer(64<<10), conn.SetDeadline(time.Now().Add(time.Minute)))
		}
		if err != nil {
			t.Fatal(err)
		}
		return Wrap(conn).(*Conn)
	}
	return end(net.Dial("tcp", ln.Addr().String())), end(ln.Accept())
}

func TestWritesOfAnyShapeArriveInOrder(t *testing.T) {
	a, b := pair(t)
	data := make([]byte, 2<<20)
	rand.NewChaCha8([32]byte{1}).Read(data)
	sizes := []int{100, 4099, bytesMax + 1, len(data)}
	sent := make(chan error, 1)
	go func() {
		_, err := a.Write(nil)
		err = errors.Join(err, a.WriteBuffers(nil))
		for _, size := range sizes {
			err = errors.Join(err, a.WriteBuffers(append([][]byte{nil}, slices.Collect(slices.Chunk(data, size))...)))
			for p := range slices.Chunk(data, max(size, 1000)) {
				if n, e := a.Write(p); e != nil || n != len(p) {
					err = errors.Join(err, e, io.ErrShortWrite)
				}
			}
		}
		sent <- errors.Join(err, a.Close())
	}()
	got, err := io.ReadAll(b)
	if err = errors.Join(err, <-sent); err != nil {
		t.Fatal(err)
	}
	if want := bytes.Repeat(data, 2*len(sizes)); !bytes.Equal(got, want) {
		t.Errorf("got %d bytes that differ from the %d sent", len(got), len(want))
	}
}

func TestErrorsAreThoseOfPackageNet(t *testing.T) {
	read := func(c *Conn) error { _, err := c.Read(make([]byte, 1)); return err }
	write := func(c *Conn) error { _, err := c.Write([]byte{1}); return err }
	want := func(what string, got, want error) {
		t.Helper()
		if _, ok := got.(*net.OpError); !ok || !errors.Is(got, want) {
			t.Errorf("%s: got %v, want a net.OpError of %v", what, got, want)
		}
	}

	a, _ := pair(t)
	a.SetDeadline(time.Now().Add(10 * time.Millisecond))
	want("read until the deadline", read(a), os.ErrDeadlineExceeded)
	a.SetDeadline(time.Unix(1, 0))
	want("write after the deadline", write(a), os.ErrDeadlineExceeded)

	a, _ = pair(t)
	go a.Close()
	want("read until Close", read(a), net.ErrClosed)
	want("write after Close", write(a), net.ErrClosed)

	a, b := pair(t)
	b.Conn.(*net.TCPConn).SetLinger(0)
	b.Close()
	want("read after a reset", read(a), syscall.ECONNRESET)
	want("write after a reset", write(a), syscall.EPIPE)
}

func TestSmallTransfersDoNotAllocate(t *testing.T) {
	a, b := pair(t)
	p := make([]byte, 1)
	n := testing.AllocsPerRun(100, func() {
		_, sent := a.Write(p)
		if _, err := b.Read(p); err != nil || sent != nil {
			t.Fatal(err, sent)
		}
	})
	if n > 0 {
		t.Errorf("a write and a read allocate %v times", n)
	}
}
