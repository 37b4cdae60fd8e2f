package attach

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"syscall"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/nbd/nbdclient"
	"golang.org/x/sys/unix"
)

// nbdConn is an opened export, ready for the kernel.
type nbdConn struct {
	server   client.Addr
	resolved client.Addr // the address that answered, since a host name may stand for several servers
	info     nbdclient.Export
	sockets  sockets
}

// flushFlags are NBD_FLAG_SEND_FLUSH and NBD_FLAG_SEND_FUA.
const flushFlags = 1<<2 | 1<<3

// kernelFlags returns the export's flags for the kernel's driver. For a blockrepl volume it clears the flush flags,
// because completed writes are already durable; each fsync then saves a round trip. A device that is attached to any
// other NBD server keeps its flushes.
func kernelFlags(e nbdclient.Export) uint16 {
	if strings.HasPrefix(e.Description, client.DescriptionPrefix) {
		return e.Flags &^ flushFlags
	}
	return e.Flags
}

// dialNBD connects and negotiates up to the transmission phase, where the kernel takes over. It does not
// request structured replies, which the kernel does not support. If first is not empty, it queries that
// export beforehand and fails if the server rejects it.
func dialNBD(ctx context.Context, server client.Addr, first, export string, silence time.Duration) (*nbdConn, error) {
	conn := &nbdConn{server: server, resolved: server}
	err := greetNBD(ctx, server, func(c net.Conn, h *nbdclient.Handshake) error {
		if first != "" {
			if _, err := h.Info(first); err != nil {
				return err
			}
		}
		opened, err := h.Go(export)
		if err != nil {
			return err
		}
		if server.Network() == "tcp" {
			conn.resolved = client.Addr(c.RemoteAddr().String())
		}
		socket, err := kernelSocket(c, silence)
		conn.info = opened.Export
		conn.sockets = sockets{socket}
		return err
	})
	if err != nil {
		return nil, err
	}
	return conn, nil
}

// greetNBD connects to the server, reads its NBD greeting, calls use and closes the connection, all within ctx.
func greetNBD(ctx context.Context, server client.Addr, use func(net.Conn, *nbdclient.Handshake) error) error {
	c, err := (&net.Dialer{}).DialContext(ctx, server.Network(), server.Target())
	if err != nil {
		return err
	}
	defer c.Close() // the kernel gets its own descriptor
	if deadline, ok := ctx.Deadline(); ok {
		if err := c.SetDeadline(deadline); err != nil {
			return err
		}
	}
	stop := context.AfterFunc(ctx, func() { c.Close() })
	defer stop()
	h, err := nbdclient.Greet(c)
	if err == nil {
		err = use(c, h)
	}
	return refusedNBD(err)
}

// refusedNBD translates a server's refusal into an error that the operator can act on.
func refusedNBD(err error) error {
	no, ok := errors.AsType[*nbdclient.Refusal](err)
	if !ok {
		return err
	}
	switch no.Kind {
	case nbdclient.TLSRequired:
		return errors.New("the server wants TLS, which the kernel's driver does not speak: use a tunnel, nbdfuse or QEMU")
	case nbdclient.UnknownExport:
		return errors.New("the server has no such volume")
	case nbdclient.NotPermitted:
		if old := client.ReadTokenRefusal(no.Text); old != nil {
			return old
		}
	}
	return err
}

// hungUp reports whether a connection has ended on either side.
func hungUp(socket *os.File) bool {
	n, err := unix.Poll([]unix.PollFd{{Fd: int32(socket.Fd()), Events: unix.POLLRDHUP}}, 0)
	return err == nil && n > 0
}

// kernelSocket returns a blocking duplicate of c's descriptor for the kernel. It avoids c's File method, because Go's
// poller must not watch the descriptor: every reply to the kernel would wake this process too.
func kernelSocket(c net.Conn, silence time.Duration) (*os.File, error) {
	if err := c.SetDeadline(time.Time{}); err != nil {
		return nil, err
	}
	socket, ok := c.(syscall.Conn)
	if !ok {
		return nil, fmt.Errorf("connection of type %T has no descriptor", c)
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return nil, err
	}
	var fd int
	var dupErr error
	err = raw.Control(func(own uintptr) { fd, dupErr = unix.FcntlInt(own, unix.F_DUPFD_CLOEXEC, 0) })
	if err = errors.Join(err, dupErr); err != nil {
		return nil, err
	}
	err = unix.SetNonblock(fd, false)
	_, tcp := c.(*net.TCPConn)
	growSendBuffer(fd, tcp)
	if tcp {
		err = errors.Join(err, tuneTCP(fd, silence))
	}
	if err != nil {
		return nil, errors.Join(err, unix.Close(fd))
	}
	return os.NewFile(uintptr(fd), "nbd socket"), nil
}

// tuneTCP turns on keepalive, which closes an idle connection to a silent host. The device's timeout covers
// requests in flight. TCP_USER_TIMEOUT stays off, because it would also drop a live server that stops reading
// for a moment.
func tuneTCP(fd int, silence time.Duration) error {
	return errors.Join(
		unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_NODELAY, 1),
		unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_KEEPALIVE, 1),
		unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_KEEPIDLE, 1),
		unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_KEEPINTVL, 1),
		unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_KEEPCNT, max(1, int(silence/time.Second)-1)))
}
