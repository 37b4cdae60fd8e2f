package daemon

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"syscall"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/link/peer"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/nbd"
	"github.com/coreos/go-systemd/v22/activation"
)

// listener is an open address.
type listener struct {
	net.Listener
	service string      // nbd, admin or metrics
	addr    client.Addr // as configured; "" where systemd passed the socket
}

// listeners holds a server's open addresses, except the peer address, which package server owns.
type listeners struct {
	mu   sync.Mutex
	list []listener
	// nbdHosts holds the IP addresses of this host that the key nbd names. It is filled only if systemd passed the sockets.
	nbdHosts []netip.Addr

	kept []*os.File // the client sockets and state that the previous process left with systemd, for resumeClients
}

// openListeners opens all addresses or none. Sockets from systemd with FileDescriptorName "admin" or
// "metrics" replace that address; all others replace nbd.
func openListeners(ctx context.Context, cfg *config.Config) (*listeners, error) {
	l := &listeners{}
	for _, f := range activation.Files(true) {
		if err := l.take(f); err != nil {
			l.close()
			return nil, fmt.Errorf("take sockets from systemd: %w", err)
		}
	}
	more, err := l.open(ctx, cfg)
	if err != nil {
		l.close()
		return nil, err
	}
	l.replace(ctx, cfg, more)
	return l, nil
}

// take adds a file descriptor that systemd has passed: a listening socket, or a file that the previous process left for
// resumeClients.
func (l *listeners) take(f *os.File) error {
	service := f.Name()
	switch service {
	case keptSocket, keptState:
		l.kept = append(l.kept, f)
		return nil
	case "admin", "metrics":
		if len(l.of(service)) > 0 { // never serve NBD on a socket meant for the operator
			return fmt.Errorf("two sockets from systemd are named %q, but there can be only one", service)
		}
	default:
		service = "nbd"
	}
	defer f.Close()                                 // net.FileListener duplicates the descriptor
	if ln, err := net.FileListener(f); err == nil { // files that are not listeners, such as datagram sockets, are ignored
		l.list = append(l.list, listener{ln, service, ""})
	}
	return nil
}

// passed reports whether systemd provides the service's sockets, overriding the configuration.
func (l *listeners) passed(service string) bool {
	of := l.of(service)
	return len(of) > 0 && of[0].addr == ""
}

// of returns a service's listeners.
func (l *listeners) of(service string) []listener {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(l.list), func(ln listener) bool { return ln.service != service })
}

// configured returns a service's configured addresses.
func configured(c *config.Config, service string) (list []client.Addr) {
	switch service {
	case "nbd":
		return c.NBD
	case "admin":
		return []client.Addr{c.Admin}
	}
	if c.Metrics == "" {
		return nil
	}
	return []client.Addr{c.Metrics}
}

// services lists the services that this package listens for.
var services = []string{"nbd", "admin", "metrics"}

// open opens the addresses of cfg that are not open yet: all, or none.
func (l *listeners) open(ctx context.Context, cfg *config.Config) (more []listener, err error) {
	for _, service := range services {
		if l.passed(service) {
			continue
		}
		socket := &cfg.NBDSocket
		if service != "nbd" {
			socket = &config.AdminSocket
		}
		was := l.of(service)
		for _, addr := range configured(cfg, service) {
			if slices.ContainsFunc(was, func(ln listener) bool { return ln.addr == addr }) {
				continue
			}
			ln, err := listen(ctx, service, addr, socket, was...)
			if err != nil {
				closeAll(more)
				return nil, err
			}
			more = append(more, listener{ln, service, addr})
		}
	}
	return more, nil
}

// replace adds more and closes the listeners that cfg no longer names. Established connections are
// unaffected.
func (l *listeners) replace(ctx context.Context, cfg *config.Config, more []listener) {
	var hosts []netip.Addr
	if l.passed("nbd") {
		hosts = resolveHosts(ctx, cfg.NBD)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.nbdHosts = hosts
	var keep, gone []listener
	for _, ln := range l.list {
		if ln.addr == "" || slices.Contains(configured(cfg, ln.service), ln.addr) {
			keep = append(keep, ln)
		} else {
			gone = append(gone, ln)
		}
	}
	l.list = append(keep, more...)
	closeAll(gone)
}

// close closes all listeners. It is idempotent.
func (l *listeners) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	closeAll(l.list)
}

func closeAll(list []listener) {
	for _, ln := range list {
		ln.Close() // an error means closed already
	}
}

// listen opens addr. previous holds the service's current listeners, which may occupy the same port until the
// reload closes them.
func listen(ctx context.Context, service string, addr client.Addr, socket *config.Socket, previous ...listener) (net.Listener, error) {
	if addr.Network() == "unix" {
		return listenUnix(service, addr, socket)
	}
	ln, err := peer.ListenTCP(ctx, addr.Target())
	for _, old := range previous {
		if errors.Is(err, syscall.EADDRINUSE) {
			ln, err = peer.ListenBeside(ctx, addr.Target(), old.Listener)
		}
	}
	if errors.Is(err, syscall.EADDRINUSE) {
		return nil, fmt.Errorf("%s: %q is in use by another process; `ss -ltnp` names it: %w", service, addr, err)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: listen at %q: %w", service, addr, err)
	}
	return ln, nil
}

// listenUnix creates the socket with its mode and owner. It replaces an existing file only if that is a stale
// socket.
func listenUnix(what string, addr client.Addr, socket *config.Socket) (net.Listener, error) {
	u := nbd.UnixSocket{Path: addr.Target()}
	var err error
	if u.Mode, err = socket.FileMode(); err != nil {
		return nil, err
	}
	if u.UID, u.GID, err = socket.OwnerIDs(); err != nil {
		return nil, err
	}
	ln, err := nbd.ListenUnix(u)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", what, err)
	}
	return ln, nil
}
