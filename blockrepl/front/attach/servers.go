package attach

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/base/term"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/nbd/nbdclient"
)

// servers returns the server addresses from the command line, followed by those learned from the cluster since.
func (a *attachment) servers() []client.Addr { return a.known.With(a.Servers) }

// greetWait is the time within which a server must send its NBD greeting to count as responsive.
const greetWait = 300 * time.Millisecond

func isResponsive(ctx context.Context, server client.Addr) bool {
	ctx, cancel := context.WithTimeout(ctx, greetWait)
	defer cancel()
	return greetNBD(ctx, server, func(net.Conn, *nbdclient.Handshake) error { return nil }) == nil
}

// preferResponsive makes the reconnect start with the first server that sends its NBD greeting. It is for an adopted
// device: the server of the earlier process's connection is unknown, and may be hung.
func (a *attachment) preferResponsive(ctx context.Context) {
	if i := slices.IndexFunc(a.servers(), func(server client.Addr) bool { return isResponsive(ctx, server) }); i >= 0 {
		a.next = i
	}
}

// dialAny tries the servers in turn, starting after the last one that worked, until one serves the volume. If once is
// set, it fails after one round over the servers, so that an interactive user sees the reasons, unless a server is
// only waiting for the volume's master.
func (a *attachment) dialAny(ctx context.Context, once bool) (*nbdConn, error) {
	began := time.Now()
	warned := false
	pauses := backoff.Between(retryMin, retryMax)
	if a.Backup {
		pauses = backoff.Between(retryMin, backupRetry)
	}
	for wait := retryMin; ; wait = pauses.Next(wait) {
		var errs []error
		var why []string
		masterless := false
		servers := a.servers()
		for range servers {
			a.next %= len(servers)
			server := servers[a.next]
			a.next++
			dialed := time.Now()
			conn, err := a.dial(ctx, server)
			if err == nil {
				a.admitted = true
				a.waitReason = ""
				return conn, nil
			}
			if errors.Is(err, client.ErrLost) {
				return nil, err
			}
			if a.awaitsMaster(ctx, server, time.Since(dialed)) {
				masterless = true
				err = errNoMaster
			}
			errs = append(errs, fmt.Errorf("attach: %s: %w", server, err))
			why = append(why, fmt.Sprintf("%s: %v", server, err))
		}
		err := errors.Join(errs...)
		_, refused := errors.AsType[*client.OldTokenError](err)
		switch {
		case once && (!masterless || refused || isHeld(err) || time.Since(began) > masterWait):
			return nil, refusedOnce(err, refused)
		case refused && !warned:
			warned = true
			a.logf("%v\n%s", err, a.supersededHint())
		case !refused && ctx.Err() == nil:
			a.logWait("no server serves " + a.Volume + " (" + strings.Join(why, "; ") + ")")
		}
		if !clock.Sleep(ctx, wait) {
			return nil, ctx.Err()
		}
		if a.ours {
			if err := a.checkOwned(); err != nil {
				return nil, err
			}
		}
	}
}

// masterWait is how long a first attach waits for a master: as long as the requests of an attached device would.
const masterWait = 24 * time.Hour

var errNoMaster = finding.Errorf("the server answers, but has not opened the volume, which may have no master; `%v` says why", finding.Run("status"))

// awaitsMaster reports whether a writer's first connection has failed, after took, because the server has held it. A
// server does that until the volume has a master. A takeover never waits, because it might take effect much later.
func (a *attachment) awaitsMaster(ctx context.Context, server client.Addr, took time.Duration) bool {
	writes := !a.ReadOnly && !a.showsFixedState()
	return writes && !a.admitted && !a.Takeover && took >= dialWait && isResponsive(ctx, server)
}

// refusedOnce adds an exit status to err, the errors with which every server failed the first attempt to attach. If
// refused is set, it also advises how to take the volume over from another client.
func refusedOnce(err error, refused bool) error {
	f := &term.Failure{Code: term.ExitError, Err: err}
	if refused {
		f.Code = term.ExitRefused
		f.Next = "end the use of the volume by that client (umount), then attach with another --client and --takeover"
	}
	if isHeld(err) {
		f.Code = term.ExitRefused
	}
	return f
}

var errHeld = finding.Errorf("offers the volume read-only, because another client holds it: take it over with --takeover, or attach with --readonly; if `%v` calls it a standby or superseded, it takes no writer until it is activated",
	finding.Run("status"))

func isHeld(err error) bool { return errors.Is(err, errHeld) || errors.Is(err, errNamesake) }

// open opens the export at one server. It opens the live volume through a.tenure, which chooses the fencing token and
// refuses a device that has lost the volume.
func (a *attachment) open(ctx context.Context, server client.Addr) (conn *nbdConn, err error) {
	if a.showsFixedState() {
		return a.dialAll(ctx, server, "", a.exportName())
	}
	err = a.tenure.Connect(a.exportName(), time.Now(), func(probe string, name client.ExportName) (info nbdclient.Export, err error) {
		if conn, err = a.dialAll(ctx, server, probe, name); err != nil {
			return info, err
		}
		return conn.info, nil
	})
	return conn, err
}

// dial connects to one server and checks that it offers the features that the device needs.
func (a *attachment) dial(ctx context.Context, server client.Addr) (*nbdConn, error) {
	if a.Backup && !a.Writable { // with Writable, runLayered has already opened the backup
		if _, err := a.openBackup(ctx, server); err != nil {
			return nil, err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, dialWait)
	defer cancel()
	if a.mayHaveNamesake && !a.admitted {
		if err := a.checkNoNamesake(ctx, server); err != nil {
			return nil, err
		}
	}
	conn, err := a.open(ctx, server)
	if err != nil {
		return nil, err
	}
	switch {
	case conn.info.ReadOnly() && !a.ReadOnly && !a.showsFixedState():
		err = errHeld
	case conn.info.Size < a.size:
		err = fmt.Errorf("the volume has %d bytes there, but the device %d: is it another volume?", conn.info.Size, a.size)
	case a.showsFixedState() && a.export != "" && conn.info.Name != a.export:
		err = fmt.Errorf("the server shows %s, and not %s any more: the device would change to another state of the volume", conn.info.Name, a.export)
	case a.At != "" && !a.Backup:
		number := client.NumberOf(conn.info.Description)
		err = client.CheckNumber(a.pin, number)
		a.pin = cmp.Or(a.pin, number)
	}
	if err != nil {
		conn.sockets.close()
		return nil, err
	}
	a.export = conn.info.Name
	if !a.admitted && !a.Backup { // learn the other servers' addresses; an error is ignored, because ServerList.Follow asks again
		_ = greetNBD(ctx, server, func(_ net.Conn, h *nbdclient.Handshake) error { a.known.Ask(h, a.Volume); return nil })
	}
	a.size = cmp.Or(a.size, conn.info.Size)
	return conn, nil
}
