package attach

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/nbd/nbdclient"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
)

// The connections of a device lead to one server and carry one fencing token. When one connection ends, all are
// replaced.
//
// With several connections, the kernel has no resend-only mode (silence.go). Its timer closes the connection of an
// overdue request and resends the request on a sibling connection, where no newer token protects it. The export option
// queues= makes the server refuse such a write (daemon/export_queues.go).

// sockets are a device's connections to one server, which share one fencing token.
type sockets []*os.File

func (s sockets) hungUp() bool { return slices.ContainsFunc(s, hungUp) }

// shutdown ends the connections, and the kernel reports a dead link for each.
func (s sockets) shutdown() {
	for _, f := range s {
		// Without lingering, the last close frees the large send buffer even if the server never reads it.
		_ = unix.SetsockoptLinger(int(f.Fd()), unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1})
		_ = unix.Shutdown(int(f.Fd()), unix.SHUT_RDWR) // the error is ignored, because the socket may already be closed
	}
}

// close releases this process's descriptors. The kernel has its own.
func (s sockets) close() {
	for _, f := range s {
		f.Close()
	}
}

func (a *attachment) several() bool { return a.Connections > 1 }

// backendSeveral begins the backend identifier of a device with several connections; their number and a colon follow.
const backendSeveral = "blockrepl*"

// adoptConnections sets a.Connections from the backend identifier that an earlier process has left on the device,
// because the kernel cannot change the number of connections of an attached device.
func (a *attachment) adoptConnections(backendID string) {
	wanted := max(a.Connections, 1)
	a.Connections = 1
	if rest, ok := strings.CutPrefix(backendID, backendSeveral); ok {
		number, _, _ := strings.Cut(rest, ":")
		a.Connections, _ = strconv.Atoi(number) // a bad number fails the comparison below
	}
	switch {
	case backendID != a.backend() || a.Connections > client.QueuesMax:
		a.Connections = wanted
	case a.Connections != wanted:
		a.logf("%s keeps --connections %d until it is detached", a.device.path, a.Connections)
	}
}

// errOneOnly means that several connections to an address would not be safe.
var errOneOnly = errors.New("gets only one connection")

// dialAll opens all of the device's connections to a server, or only one if several would not be safe. If first is not
// empty, the server must accept a query for that export beforehand; see dialNBD.
func (a *attachment) dialAll(ctx context.Context, server client.Addr, first string, name client.ExportName) (*nbdConn, error) {
	if a.several() {
		conn, err := a.dialSeveral(ctx, server, first, name)
		if !errors.Is(err, errOneOnly) {
			return conn, err
		}
		a.logf("%s %v", server, err)
	}
	return dialNBD(ctx, server, first, name.String(), a.Silence)
}

func (a *attachment) dialSeveral(ctx context.Context, server client.Addr, first string, name client.ExportName) (*nbdConn, error) {
	if a.At == "" && !a.ReadOnly {
		name.Queues = a.Connections
	}
	conn, err := dialNBD(ctx, server, first, name.String(), a.Silence)
	if err != nil {
		return nil, err
	}
	name = client.Sibling(name, conn.info)
	more := make([]*nbdConn, a.Connections-1)
	var all errgroup.Group
	for i := range more {
		all.Go(func() (err error) {
			more[i], err = dialNBD(ctx, conn.resolved, "", name.String(), a.Silence)
			if err == nil && !sameExport(more[i].info, conn.info) {
				err = fmt.Errorf("%w, because the server's answers on the connections differ, as those of a load balancer do", errOneOnly)
			}
			return err
		})
	}
	err = all.Wait()
	for _, m := range more {
		if m != nil {
			conn.sockets = append(conn.sockets, m.sockets...)
		}
	}
	if err != nil {
		conn.sockets.close()
		return nil, err
	}
	return conn, nil
}

// sameExport reports whether two answers come from one server and describe one export.
func sameExport(a, b nbdclient.Export) bool {
	a.Description, _, _ = strings.Cut(a.Description, client.SinceText)
	b.Description, _, _ = strings.Cut(b.Description, client.SinceText)
	return a == b
}

// onDeadLink handles the kernel's report of a dead connection, usually by reconnecting. With several connections, the
// report may concern a connection that was already replaced, or one that a spare socket can now replace.
func (a *attachment) onDeadLink(ctx context.Context) (err error) {
	if a.several() && a.sockets != nil && !a.sockets.hungUp() {
		if a.spare, err = a.offer(a.spare); err == nil {
			return nil
		}
	}
	return a.reconnect(ctx)
}

// stayIfSlow makes the reconnect try the current server first, if the kernel's timeout may have closed the connection
// and the server still answers. abandonSilentServer decides when to abandon a server that is hung rather than slow.
func (a *attachment) stayIfSlow(ctx context.Context) {
	if a.leaving || time.Since(a.connected) < a.usualConfig().timeout {
		return
	}
	if i := slices.Index(a.servers(), a.server); i >= 0 && isResponsive(ctx, a.server) {
		a.next = i
	}
}

// timeout returns Options.Timeout or its default. With several connections it is rounded up to whole seconds.
func (a *attachment) timeout() time.Duration {
	if !a.several() {
		return cmp.Or(a.Timeout, DefaultTimeout)
	}
	return wholeSeconds(cmp.Or(a.Timeout, DefaultTimeoutSeveral))
}
