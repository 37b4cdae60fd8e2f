package nfs

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"syscall"

	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/address"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/portal"
	"golang.org/x/sys/unix"
)

// Comes from: the clients of a share with an address, through the host's firewall. Does: connects to nfsd from the
// client's own address and port, inside the share's namespace, and joins the two connections. Goes to: nfsd, which
// applies the share's rules as if the client had reached it directly (access.go).
//
// nfsd exempts connections through loopback from the host's limit of dirty pages. So a client on the gateway's own host
// cannot stop nfsd by filling that limit with pages that only nfsd can clean.
//
// Rejected: sharing the port with an nfsd of the host that listens on all addresses. After a crash of this process that
// nfsd would answer the share's clients until the address's lease ends, and they would give up their files and locks.

func portalAt(ip netip.Addr) portal.Portal {
	return portal.Portal{Address: netip.AddrPortFrom(ip, port),
		IfTaken: "another NFS server on this host; stop it, or give it the host's own address with host= in the section [nfsd] of /etc/nfs.conf"}
}

// relay connects the clients of a share with an address to its nfsd.
type relay struct {
	log     *slog.Logger
	dir     shareDir
	address netip.AddrPort // of the share, in the host's namespace and in the share's
	own     netip.Addr     // the host's own address on the share's network
	stop    context.CancelFunc
	running sync.WaitGroup
	clients sync.Map // its keys are the clients' *net.TCPConn
}

func startRelay(ctx context.Context, log *slog.Logger, dir shareDir, share netip.Prefix) (*relay, error) {
	network, err := new(address.Networks).Find(share)
	if err != nil {
		return nil, err
	}
	at := portalAt(share.Addr())
	listener, err := at.Listen(ctx)
	if err != nil {
		return nil, err
	}
	r := &relay{log: log, dir: dir, address: at.Address, own: network.Own.Addr()}
	ctx, r.stop = context.WithCancel(ctx)
	r.running.Go(func() { portal.Serve(ctx, log, listener, connectionsMax, r.serve) })
	return r, nil
}

// close returns when the port is closed and all connections are reset. It may be repeated, and r may be nil.
func (r *relay) close() {
	if r != nil {
		r.stop()
		r.running.Wait()
	}
}

// serve ends both connections when either ends. The client then repeats the requests whose replies it lacks.
func (r *relay) serve(ctx context.Context, client *net.TCPConn) {
	from := client.RemoteAddr().(*net.TCPAddr).AddrPort()
	from = netip.AddrPortFrom(from.Addr().Unmap().WithZone(""), from.Port())
	switch {
	case from.Addr().IsLoopback(): // nfsd would take it for the gateway itself
		return
	case from.Addr() == r.address.Addr(): // IPv6 gives that source to a client on this host
		from = netip.AddrPortFrom(r.own, from.Port())
	}
	nfsd, err := dialNfsd(ctx, r.dir, from, r.address)
	if err != nil {
		if ctx.Err() == nil {
			r.log.Info("cannot pass a client's connection on to nfsd", "client", from, "err", err)
		}
		return
	}
	defer portal.ResetAtEnd(ctx, nfsd)()
	r.clients.Store(client, nil)
	defer r.clients.Delete(client)
	var requests sync.WaitGroup
	requests.Go(func() { pass(ctx, nfsd, client) })
	pass(ctx, client, nfsd)
	requests.Wait()
}

// pass copies in one direction, and then closes both connections.
func pass(ctx context.Context, to, from *net.TCPConn) {
	defer to.Close()
	defer from.Close()
	// The error does not matter, because the client and nfsd report the end of a connection themselves.
	_ = passMessages(portal.SocketOf(ctx, to), portal.SocketOf(ctx, from), func(count int64) error {
		_, err := io.CopyN(to, from, count)
		return err
	})
}

// dialNfsd connects from any address, which the share's namespace need not have. A port of 0 means any.
func dialNfsd(ctx context.Context, dir shareDir, from, to netip.AddrPort) (conn *net.TCPConn, err error) {
	dialer := net.Dialer{Timeout: dialTimeMax, KeepAlive: -1, Control: func(_, _ string, raw syscall.RawConn) error {
		var optionErr error
		err := raw.Control(func(fd uintptr) {
			optionErr = errors.Join(unix.SetsockoptInt(int(fd), unix.SOL_IP, unix.IP_FREEBIND, 1),
				unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_REUSEADDR, 1))
		})
		return errors.Join(err, optionErr)
	}}
	err = inNamespace(dir, func() (err error) {
		// For one numeric address, the dialer opens its socket on the calling thread.
		conn, err = dialer.DialTCP(ctx, "tcp", from, to)
		return err
	})
	return conn, err
}

// isSending reports whether a client has not acknowledged all replies. r may be nil.
func (r *relay) isSending() (sending bool) {
	if r == nil {
		return false
	}
	for client := range r.clients.Range {
		raw, _ := client.(*net.TCPConn).SyscallConn() // it fails only for a nil connection
		_ = raw.Control(func(fd uintptr) {            // a closed connection sends nothing
			unacknowledged, _ := unix.IoctlGetInt(int(fd), unix.SIOCOUTQ)
			sending = sending || unacknowledged > 0
		})
	}
	return sending
}
