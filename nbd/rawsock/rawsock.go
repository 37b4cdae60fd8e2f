// Package rawsock reads and writes sockets with system calls that bypass Go's scheduler.
//
// An ordinary call wakes the runtime's monitor thread. If the call lasts 20 µs, as a send that wakes its receiver
// may, the monitor also hands the caller's processor to another thread. A socket's calls never block, so small
// ones need neither. Waiting, deadlines and large transfers are left to package net.
package rawsock

import (
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	// bytesMax bounds a raw call, in bytes, since the garbage collector must wait for its end.
	bytesMax = 128 << 10
	// buffersMax is IOV_MAX of Linux.
	buffersMax = 1024
	// ordinaryEvery: one read in so many is an ordinary one. It wakes the monitor, which alone can preempt a
	// reader whose socket never runs empty.
	ordinaryEvery = 64
)

// Conn is a TCP or unix connection that uses raw calls.
type Conn struct {
	net.Conn
	raw         syscall.RawConn
	read, write call
}

// call is the state of one direction. It is reused, so that no call allocates.
type call struct {
	mu    sync.Mutex
	do    func(fd uintptr) bool
	iov   []unix.Iovec
	n     int
	errno syscall.Errno
	count uint
}

// Wrap returns conn as a *Conn, or unchanged if it is not a plain socket.
func Wrap(conn net.Conn) net.Conn {
	var raw syscall.RawConn
	switch t := conn.(type) {
	case *net.TCPConn:
		raw, _ = t.SyscallConn() // nil for an invalid connection
	case *net.UnixConn:
		raw, _ = t.SyscallConn()
	}
	if raw == nil {
		return conn
	}
	c := &Conn{Conn: conn, raw: raw}
	c.read.do = func(fd uintptr) bool {
		c.read.n, c.read.errno = transfer(unix.SYS_READV, fd, c.read.iov)
		return c.read.errno != unix.EAGAIN
	}
	c.write.do = func(fd uintptr) bool {
		c.write.n, c.write.errno = Writev(fd, c.write.iov)
		return true
	}
	return c
}

func (c *call) add(p []byte) {
	v := unix.Iovec{Base: unsafe.SliceData(p)}
	v.SetLen(len(p))
	c.iov = append(c.iov, v)
}

// forget drops the references to the caller's buffers.
func (c *call) forget() {
	clear(c.iov)
	c.iov = c.iov[:0]
}

// Read is part of net.Conn.
func (c *Conn) Read(p []byte) (int, error) {
	r := &c.read
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.count++; race || len(p) == 0 || r.count%ordinaryEvery == 0 {
		return c.Conn.Read(p)
	}
	r.add(p)
	err := c.raw.Read(r.do)
	r.forget()
	switch {
	case err != nil: // closed or past the deadline; package net words the error
		return c.Conn.Read(p)
	case r.errno != 0:
		return 0, c.failed("read", r.errno)
	case r.n == 0:
		return 0, io.EOF
	}
	return r.n, nil
}

// Write is part of net.Conn.
func (c *Conn) Write(p []byte) (int, error) {
	c.write.mu.Lock()
	defer c.write.mu.Unlock()
	n, err := c.tryLocked([][]byte{p})
	if err != nil || n == len(p) {
		return n, err
	}
	rest, err := c.Conn.Write(p[n:])
	return n + rest, err
}

// WriteBuffers writes all of bufs, with one system call if the socket has room. It may modify the list, but not
// the bytes.
func (c *Conn) WriteBuffers(bufs [][]byte) error {
	c.write.mu.Lock()
	defer c.write.mu.Unlock()
	n, err := c.tryLocked(bufs)
	for len(bufs) > 0 && n >= len(bufs[0]) {
		n, bufs = n-len(bufs[0]), bufs[1:]
	}
	if err != nil || len(bufs) == 0 {
		return err
	}
	bufs[0] = bufs[0][n:]
	rest := net.Buffers(bufs)
	_, err = rest.WriteTo(c.Conn)
	return err
}

// tryLocked writes as much as the socket takes without waiting. It leaves a closed connection and a passed
// deadline to the ordinary write that follows.
func (c *Conn) tryLocked(bufs [][]byte) (int, error) {
	if race {
		return 0, nil
	}
	w := &c.write
	for _, p := range bufs[:min(len(bufs), buffersMax)] {
		w.add(p)
	}
	defer w.forget()
	switch {
	case len(w.iov) == 0, c.raw.Write(w.do) != nil, w.errno == unix.EAGAIN:
		return 0, nil
	case w.errno != 0:
		return 0, c.failed("write", w.errno)
	}
	return w.n, nil
}

// failed returns the error that package net would.
func (c *Conn) failed(op string, errno syscall.Errno) error {
	local := c.LocalAddr()
	return &net.OpError{Op: op, Net: local.Network(), Source: local, Addr: c.RemoteAddr(), Err: os.NewSyscallError(op, errno)}
}

// Writev makes one writev call on a non-blocking socket. iov must not be empty.
func Writev(fd uintptr, iov []unix.Iovec) (int, syscall.Errno) {
	return transfer(unix.SYS_WRITEV, fd, iov)
}

func transfer(trap, fd uintptr, iov []unix.Iovec) (int, syscall.Errno) {
	size := 0
	for i := range iov {
		size += int(iov[i].Len)
	}
	for {
		var n uintptr
		var errno syscall.Errno
		if size <= bytesMax {
			n, _, errno = unix.RawSyscall(trap, fd, uintptr(unsafe.Pointer(&iov[0])), uintptr(len(iov)))
		} else {
			n, _, errno = unix.Syscall(trap, fd, uintptr(unsafe.Pointer(&iov[0])), uintptr(len(iov)))
		}
		if errno != unix.EINTR {
			return int(n), errno
		}
	}
}
