package peer

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"syscall"

	"golang.org/x/sys/unix"
)

// Comes from: the configuration, at the start and at a reload. Does: opens the address for other servers. Goes
// to: accept.go.

// Listen moves the peer listener to addr. It opens the new address before closing the old, and keeps
// established links. On error nothing changes.
func (ls *Links) Listen(ctx context.Context, addr string) error {
	ls.configMu.Lock()
	defer ls.configMu.Unlock()
	return ls.listen(ctx, addr)
}

// listen implements Listen. The caller holds configMu.
func (ls *Links) listen(ctx context.Context, addr string) error {
	if ls.ctx.Err() != nil {
		return errors.New("this server stops")
	}
	old := ls.ln.Load()
	ln, err := ls.cfg.Net.Listen(ctx, addr)
	if errors.Is(err, syscall.EADDRINUSE) && old != nil {
		ln, err = ListenBeside(ctx, addr, *old)
	}
	if err != nil {
		return fmt.Errorf("listen for other servers on %s: %w", addr, err)
	}
	ls.ln.Store(&ln)
	ls.at = addr
	ls.wg.Go(func() { ls.accept(ln) })
	if old != nil {
		(*old).Close() // stops its accept loop
	}
	return nil
}

// Listens reports whether this server accepts links and remote commands. A single server without TLS does not
// until Use adds a peer.
func (ls *Links) Listens() bool { return ls.ln.Load() != nil }

// ListenTCP listens at host:port. Unlike package net, it limits "0.0.0.0" to IPv4, because the operator may
// not have protected the IPv6 addresses.
func ListenTCP(ctx context.Context, addr string) (net.Listener, error) {
	return listenTCP(ctx, addr, new(net.ListenConfig))
}

// ListenBeside is ListenTCP while this process still listens at old, which is to be closed: addr may have the
// same port and overlap with it, as 0.0.0.0 does with 127.0.0.1.
func ListenBeside(ctx context.Context, addr string, old net.Listener) (net.Listener, error) {
	share := func(c syscall.RawConn) (err error) {
		failed := c.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_REUSEPORT, 1) })
		return errors.Join(failed, err)
	}
	if t, ok := old.(*net.TCPListener); ok {
		if c, err := t.SyscallConn(); err == nil {
			_ = share(c) // on failure, listenTCP reports that the address is in use
		}
	}
	return listenTCP(ctx, addr, &net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) error { return share(c) }})
}

func listenTCP(ctx context.Context, addr string, c *net.ListenConfig) (net.Listener, error) {
	network := "tcp"
	if at, err := netip.ParseAddrPort(addr); err == nil && at.Addr().Is4() {
		network = "tcp4"
	}
	return c.Listen(ctx, network, addr)
}
