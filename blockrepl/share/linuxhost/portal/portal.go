// Package portal accepts the clients of a share in the host's network, for a relay that passes each connection on to a
// server of the kernel. That server listens in a network namespace that has only loopback. So the host's firewall and
// routing apply to the share, and the host gets no further interface. iSCSI and NFS work this way.
package portal

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"golang.org/x/sys/unix"
)

const (
	// silenceTimeMax is how long a client may acknowledge nothing before its connection ends.
	silenceTimeMax = 60 * time.Second
	// acceptInterval is the pause after a failure to accept, for example for want of file descriptors.
	acceptInterval = time.Second
)

// Portal is the address and port at which a share's clients connect.
type Portal struct {
	Address netip.AddrPort
	// IfTaken ends the message for a port that another server has. It names the likely server, and what to do.
	IfTaken string
}

// Listen opens the port. The host need not have the address yet.
func (p Portal) Listen(ctx context.Context) (*net.TCPListener, error) {
	config := net.ListenConfig{Control: func(_, _ string, raw syscall.RawConn) error {
		var optionErr error
		err := raw.Control(func(fd uintptr) { optionErr = setListenerOptions(int(fd)) })
		return errors.Join(err, optionErr)
	}}
	config.SetMultipathTCP(false)
	listener, err := config.Listen(ctx, "tcp", p.Address.String())
	if err != nil {
		return nil, p.explain(err)
	}
	return listener.(*net.TCPListener), nil
}

func setListenerOptions(fd int) error {
	return errors.Join(
		unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1),
		unix.SetsockoptInt(fd, unix.SOL_IP, unix.IP_FREEBIND, 1), // also for IPv6
		unix.SetsockoptInt(fd, unix.SOL_TCP, unix.TCP_USER_TIMEOUT, int(silenceTimeMax.Milliseconds())))
}

// CheckFree returns an error if Listen would fail. It only binds a socket, which hinders nobody.
func (p Portal) CheckFree() error {
	if err := TryBind(p.Address); err != nil {
		return p.explain(err)
	}
	return nil
}

// TryBind binds a socket and closes it. The address may be absent, and connections that linger there do not count.
func TryBind(address netip.AddrPort) error {
	fd, err := Bind(address, setListenerOptions)
	if err == nil {
		unix.Close(fd)
	}
	return err
}

// Bind returns a TCP socket that prepare has set up, and that is bound to address.
func Bind(address netip.AddrPort, prepare func(fd int) error) (fd int, err error) {
	family := unix.AF_INET6
	var name unix.Sockaddr = &unix.SockaddrInet6{Addr: address.Addr().As16(), Port: int(address.Port())}
	if address.Addr().Is4() {
		family = unix.AF_INET
		name = &unix.SockaddrInet4{Addr: address.Addr().As4(), Port: int(address.Port())}
	}
	if fd, err = unix.Socket(family, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0); err != nil {
		return 0, err
	}
	if err = errors.Join(prepare(fd), unix.Bind(fd, name)); err != nil {
		unix.Close(fd)
	}
	return fd, err
}

func (p Portal) explain(err error) error {
	if errors.Is(err, unix.EADDRINUSE) {
		return fmt.Errorf("%s is taken by %s", p.Address, p.IfTaken)
	}
	return fmt.Errorf("listen at %s: %w", p.Address, err)
}

// Serve calls relay for each connection, on a goroutine of its own, and closes a connection beyond connectionsMax at
// once. When ctx ends, Serve closes the listener and the connections, and waits for those goroutines.
//
// Each connection ends with a reset, as it also does if the process dies. A normal close would leave unsent replies in
// the kernel, which could still deliver them after a takeover.
func Serve(ctx context.Context, log *slog.Logger, listener *net.TCPListener, connectionsMax int, relay func(context.Context, *net.TCPConn)) {
	var connections sync.WaitGroup
	defer connections.Wait()
	defer listener.Close()
	defer context.AfterFunc(ctx, func() { listener.Close() })()
	slots := make(chan struct{}, connectionsMax)
	for {
		client, err := listener.AcceptTCP()
		if err != nil {
			if !clock.Sleep(ctx, acceptInterval) {
				return
			}
			log.Warn("cannot accept a client's connection", "err", err)
			continue
		}
		select {
		case slots <- struct{}{}:
			connections.Go(func() {
				defer func() { <-slots }()
				defer ResetAtEnd(ctx, client)()
				relay(ctx, client)
			})
		default:
			client.Close()
		}
	}
}

// ResetAtEnd resets the connection when ctx ends, or when reset is called.
func ResetAtEnd(ctx context.Context, conn *net.TCPConn) (reset func()) {
	_ = conn.SetLinger(0) // it fails only for a connection that has ended
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	return func() {
		stop()
		conn.Close()
	}
}
