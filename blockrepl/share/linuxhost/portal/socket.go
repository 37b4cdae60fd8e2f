package portal

import (
	"context"
	"io"
	"net"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// socket reads and writes a connection with raw system calls, which is right because they never wait. An ordinary call
// wakes Go's monitor thread whenever the process was idle, and so twice for each request of a client that sends one at
// a time.
type socket struct {
	// ctx is checked before each write. The connections are closed only a moment after it has ended, and by then the device
	// may be answering with errors.
	ctx context.Context
	raw syscall.RawConn
}

// SocketOf returns the connection for a relay to read and write. It writes nothing after ctx has ended.
func SocketOf(ctx context.Context, conn *net.TCPConn) io.ReadWriter {
	raw, _ := conn.SyscallConn() // fails only for a nil connection
	return socket{ctx: ctx, raw: raw}
}

func (s socket) Read(data []byte) (int, error) {
	n, err := transfer(s.raw.Read, unix.SYS_READ, data)
	if n == 0 && err == nil {
		return 0, io.EOF
	}
	return n, err
}

func (s socket) Write(data []byte) (int, error) {
	written := 0
	for written < len(data) {
		if err := s.ctx.Err(); err != nil {
			return written, err
		}
		n, err := transfer(s.raw.Write, unix.SYS_WRITE, data[written:])
		if err != nil {
			return written, err
		}
		written += n
	}
	return written, nil
}

// transfer makes the system call until the socket is ready for it. The data must not be empty.
func transfer(whenReady func(func(fd uintptr) bool) error, call uintptr, data []byte) (int, error) {
	var n uintptr
	var errno syscall.Errno
	err := whenReady(func(fd uintptr) bool {
		n, _, errno = unix.RawSyscall(call, fd, uintptr(unsafe.Pointer(&data[0])), uintptr(len(data)))
		return errno != unix.EAGAIN
	})
	if err != nil {
		return 0, err
	}
	if errno != 0 {
		return 0, errno
	}
	return int(n), nil
}
