package attach

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/mdlayher/genetlink"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// The kernel's generic netlink family "nbd" (include/uapi/linux/nbd-netlink.h).
const (
	nbdFamily = "nbd"
	nbdGroup  = "nbd_mc_group" // the multicast group in which the kernel announces dead connections

	nbdConnect     = 1
	nbdDisconnect  = 2
	nbdReconfigure = 3
	nbdLinkDead    = 4

	nbdAttrIndex       = 1
	nbdAttrSize        = 2
	nbdAttrBlockSize   = 3
	nbdAttrTimeout     = 4
	nbdAttrServerFlags = 5
	nbdAttrClientFlags = 6
	nbdAttrSockets     = 7
	nbdAttrDeadTimeout = 8
	nbdAttrBackend     = 10

	// nbdDisconnectOnClose is the client flag that disconnects the device on its last close.
	nbdDisconnectOnClose = 1 << 1

	// deadLinkQueue bounds the pending reports of dead connections. A second report would add no information.
	deadLinkQueue = 1
)

// nbdKernel is a netlink client of the driver. It is not safe for concurrent use.
type nbdKernel struct {
	conn   *genetlink.Conn
	family genetlink.Family
	// listen opens another connection, subscribed to the multicast group.
	listen func(group uint32) (*genetlink.Conn, error)
	host   *os.File // the host's network namespace; nil if this process is in it
}

// deviceConfig holds the parameters of connect and reconfigure.
type deviceConfig struct {
	index                int
	backend              string
	blockBytes           int           // for connect; 0 means 512
	timeout, deadTimeout time.Duration // whole seconds; timeout 0 keeps the current one, and a new device has none
}

// openNBDKernel connects to the driver in the host's network namespace.
func openNBDKernel() (*nbdKernel, error) {
	host, err := hostNetwork("/proc")
	if err != nil {
		return nil, err
	}
	config := &netlink.Config{}
	if host != nil {
		config.NetNS = int(host.Fd())
	}
	conn, err := genetlink.Dial(config)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("attach: open netlink: %w", err), closeFile(host))
	}
	k, err := newNBDKernel(conn, func(group uint32) (*genetlink.Conn, error) {
		events, err := genetlink.Dial(config)
		if err != nil {
			return nil, err
		}
		if err := events.JoinGroup(group); err != nil {
			return nil, errors.Join(err, events.Close())
		}
		return events, nil
	})
	if err != nil {
		return nil, errors.Join(err, conn.Close(), closeFile(host))
	}
	k.host = host
	return k, nil
}

// hostNetwork opens the host's network namespace, or returns nil if this process is in it. In other
// namespaces, kernels up to 6.1 hide the driver, and newer ones never announce a dead link.
func hostNetwork(proc string) (*os.File, error) {
	// Every network namespace has somaxconn, but only the host's has netdev_budget.
	_, any := os.Stat(filepath.Join(proc, "sys/net/core/somaxconn"))
	_, hosts := os.Stat(filepath.Join(proc, "sys/net/core/netdev_budget"))
	if any != nil || hosts == nil {
		return nil, nil
	}
	own, err := os.Stat(filepath.Join(proc, "self/ns/net"))
	if err == nil {
		var host *os.File
		if host, err = os.Open(filepath.Join(proc, "1/ns/net")); err == nil {
			info, statErr := host.Stat()
			if statErr == nil && !os.SameFile(own, info) {
				return host, nil
			}
			host.Close()
			err = errors.New("process 1 is in the same network namespace")
		}
	}
	return nil, &term.Failure{Code: term.ExitError,
		Err:  fmt.Errorf("attach: this runs in its own network namespace (a container?), where the kernel does not report dead connections, and it cannot enter the host's: %w", err),
		Next: "run it in the host's network, for example with --network host"}
}

func closeFile(f *os.File) error {
	if f == nil {
		return nil
	}
	return f.Close()
}

// newNBDKernel looks up the netlink family, which is missing if the driver is not loaded.
func newNBDKernel(conn *genetlink.Conn, listen func(uint32) (*genetlink.Conn, error)) (*nbdKernel, error) {
	family, err := conn.GetFamily(nbdFamily)
	if err != nil {
		return nil, &term.Failure{Code: term.ExitError, Err: fmt.Errorf("attach: the kernel has no NBD driver loaded: %w", bareErrno(err)),
			Next: "modprobe nbd; if the kernel has none, use nbdfuse or QEMU"}
	}
	return &nbdKernel{conn: conn, family: family, listen: listen}, nil
}

func (k *nbdKernel) close() { _ = errors.Join(k.conn.Close(), closeFile(k.host)) }

// owners keeps this process from connecting a device between cut's check and its disconnect. A device that was cut before
// is free as soon as its last user closes it, so a repeated cut would disconnect the next owner.
var owners sync.Mutex

func (k *nbdKernel) connect(c deviceConfig, conn *nbdConn) error {
	owners.Lock()
	defer owners.Unlock()
	// Do not request an ack. The connect command has its own reply, so the ack would stay unread and confuse the next
	// call.
	return k.call(nbdConnect, 0, c.index, func(e *netlink.AttributeEncoder) {
		e.Uint64(nbdAttrSize, uint64(conn.info.Size))
		// The block size is 512 unless a share fixes another, because a file system made on 512-byte sectors must stay
		// mountable.
		e.Uint64(nbdAttrBlockSize, uint64(cmp.Or(c.blockBytes, sectorBytes)))
		e.Uint64(nbdAttrServerFlags, uint64(kernelFlags(conn.info)))
		e.String(nbdAttrBackend, c.backend)
		encodeTimes(e, c)
		encodeSockets(e, conn.sockets...)
	})
}

// reconfigure offers the kernel a socket to replace a dead one. It returns false if no socket was dead, so that the
// kernel dropped the new one. If c.timeout is 0, that case cannot be detected, and the caller must know that the old
// socket is dead. The device's size is omitted on purpose; see resize.
func (k *nbdKernel) reconfigure(c deviceConfig, socket *os.File) (taken bool, err error) {
	err = k.change(c.index, c.backend, func(e *netlink.AttributeEncoder) {
		encodeTimes(e, c)
		encodeSockets(e, socket)
	})
	return err == nil && (c.timeout == 0 || kernelHas(socket)), err
}

// kernelHas reports whether the driver adopted the socket. The netlink reply is the same either way, but the
// driver sets the device's timeout on sockets that it adopts.
func kernelHas(socket *os.File) bool {
	limit, err := unix.GetsockoptTimeval(int(socket.Fd()), unix.SOL_SOCKET, unix.SO_SNDTIMEO)
	return err == nil && limit.Nano() != 0
}

// resize changes the device's size. Since Linux 6.9 this waits for in-flight requests and blocks reconnects
// meanwhile, so call it only while requests are completing.
func (k *nbdKernel) resize(index int, backend string, size int64) error {
	return k.change(index, backend, func(e *netlink.AttributeEncoder) { e.Uint64(nbdAttrSize, uint64(size)) })
}

// setTimes changes the timeouts of requests that start from now on.
func (k *nbdKernel) setTimes(c deviceConfig) error {
	return k.change(c.index, c.backend, func(e *netlink.AttributeEncoder) { encodeTimes(e, c) })
}

// clearTimeout stops the kernel from closing connections to slow servers. It also resets the queue's timeout.
func (k *nbdKernel) clearTimeout(index int, backend string) error {
	return k.change(index, backend, func(e *netlink.AttributeEncoder) { e.Uint64(nbdAttrTimeout, 0) })
}

// disconnectOnClose sets or clears the flag that disconnects the device on its last close.
func (k *nbdKernel) disconnectOnClose(index int, backend string, on bool) error {
	flags := uint64(0)
	if on {
		flags = nbdDisconnectOnClose
	}
	return k.change(index, backend, func(e *netlink.AttributeEncoder) { e.Uint64(nbdAttrClientFlags, flags) })
}

// has reports whether the device is attached with this backend identifier. It sends an empty reconfigure, which the
// kernel rejects otherwise.
func (k *nbdKernel) has(index int, backend string) bool {
	return !errors.Is(k.change(index, backend, func(*netlink.AttributeEncoder) {}), unix.EINVAL)
}

// cut disconnects the device, even if it is in use, provided that it still has this backend identifier. The kernel does
// not check the identifier for this command.
func (k *nbdKernel) cut(d nbdDevice, backend string) error {
	owners.Lock()
	defer owners.Unlock()
	if !k.has(d.index, backend) {
		return nil
	}
	if err := k.call(nbdDisconnect, netlink.Acknowledge, d.index, func(*netlink.AttributeEncoder) {}); err != nil {
		return fmt.Errorf("disconnect %s: %w", d.path, err)
	}
	return nil
}

// checkPermission returns unix.EPERM if this process may not configure devices. It changes nothing.
func (k *nbdKernel) checkPermission(index int) error {
	if err := k.change(index, "blockrepl probe", func(*netlink.AttributeEncoder) {}); errors.Is(err, unix.EPERM) {
		return err
	}
	return nil
}

func (k *nbdKernel) change(index int, backend string, what func(*netlink.AttributeEncoder)) error {
	return k.call(nbdReconfigure, netlink.Acknowledge, index, func(e *netlink.AttributeEncoder) {
		e.String(nbdAttrBackend, backend)
		what(e)
	})
}

func (k *nbdKernel) call(command uint8, flags netlink.HeaderFlags, index int, what func(*netlink.AttributeEncoder)) error {
	e := netlink.NewAttributeEncoder()
	e.Uint32(nbdAttrIndex, uint32(index))
	what(e)
	data, err := e.Encode()
	if err != nil {
		return fmt.Errorf("ask the kernel: %w", err)
	}
	message := genetlink.Message{Header: genetlink.Header{Command: command, Version: k.family.Version}, Data: data}
	_, err = k.conn.Execute(message, k.family.ID, netlink.Request|flags)
	return bareErrno(err)
}

// bareErrno unwraps err to its errno, if any, because the netlink library's prefix means nothing to an
// operator.
func bareErrno(err error) error {
	if errno, ok := errors.AsType[unix.Errno](err); ok {
		return errno
	}
	return err
}

func encodeTimes(e *netlink.AttributeEncoder, c deviceConfig) {
	if c.timeout > 0 {
		e.Uint64(nbdAttrTimeout, uint64(c.timeout/time.Second))
	}
	e.Uint64(nbdAttrDeadTimeout, uint64(c.deadTimeout/time.Second))
}

// encodeSockets adds the sockets to a netlink message, as a list of items that each hold one file descriptor.
func encodeSockets(e *netlink.AttributeEncoder, all ...*os.File) {
	e.Nested(nbdAttrSockets, func(list *netlink.AttributeEncoder) error {
		for _, socket := range all {
			list.Nested(1, func(item *netlink.AttributeEncoder) error {
				item.Uint32(1, uint32(socket.Fd()))
				return nil
			})
		}
		return nil
	})
}

// deadLinks returns a channel that signals each time a connection of the device dies. Its goroutine closes
// the channel and exits when ctx is cancelled or netlink fails.
func (k *nbdKernel) deadLinks(ctx context.Context, index int) (<-chan struct{}, error) {
	group := uint32(0)
	for _, g := range k.family.Groups {
		if g.Name == nbdGroup {
			group = g.ID
		}
	}
	events, err := k.listen(group)
	if err != nil {
		return nil, fmt.Errorf("attach: listen for dead connections: %w", err)
	}
	stop := context.AfterFunc(ctx, func() { events.Close() })
	dead := make(chan struct{}, deadLinkQueue)
	go func() {
		defer close(dead)
		defer events.Close()
		defer stop()
		for ctx.Err() == nil {
			messages, _, err := events.Receive()
			if err != nil && !errors.Is(err, unix.ENOBUFS) {
				return
			}
			// Treat lost messages (ENOBUFS) as a dead link; the kernel ignores a needless reconnect.
			if err == nil && !announcesDeath(messages, index) {
				continue
			}
			clock.Signal(dead)
		}
	}()
	return dead, nil
}

func announcesDeath(messages []genetlink.Message, index int) bool {
	for _, m := range messages {
		attributes, err := netlink.NewAttributeDecoder(m.Data)
		if err != nil || m.Header.Command != nbdLinkDead {
			continue
		}
		for attributes.Next() {
			if attributes.Type() == nbdAttrIndex && len(attributes.Bytes()) == 4 && int(attributes.Uint32()) == index {
				return true
			}
		}
	}
	return false
}
