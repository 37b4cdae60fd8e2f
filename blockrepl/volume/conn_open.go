package volume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/health"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Comes from: the daemon, when a client has negotiated an export. Does: decides whether the client may connect
// and write, and waits until the volume's size is current. Goes to: conn.go.

// Connect opens a client connection that lasts as long as ctx. It waits until the volume has been created and Size
// reflects every completed resize (see settle for the exceptions). The connection is read-only if another identity
// holds the volume, or the volume is a standby.
//
// Connect returns ErrAborted if the volume has failed here, this server is excluded because its disk is full or hangs,
// the wait exceeds the I/O timeout, or a server that is not current knows of another holder. It returns an OldTokenError
// if the client has used a newer token or lost the volume, and a BarredError if the client is barred.
func (v *Volume) Connect(ctx context.Context, info ClientInfo) (_ *Conn, err error) {
	defer func() { v.noteConnect(&info, err) }()
	c, holder, err := v.connect(ctx, info)
	for try := 1; try < connectTries && err == nil && c.outdated(ctx, holder); try++ {
		_ = c.Close() // never fails
		c, holder, err = v.connect(ctx, info)
	}
	if holder != "" {
		v.logLimited(slog.LevelWarn, "volume is held by another client; offered read-only", "holder", holder, "client", info.Identity, "addr", info.Addr)
	}
	if err == nil && c.readOnly && holder == "" {
		if err := v.checkBar(ctx, &info); err != nil {
			c.Leave()
			return nil, errors.Join(err, c.Close())
		}
	}
	return c, err
}

// connectTries bounds the attempts of Connect while other clients come and go.
const connectTries = 3

// outdated reports whether a new connection was wrongly made read-only or writable, so that Connect must try again. A
// lagging server learns only in settle that the volume's holder has left, or that the client may no longer write.
func (c *Conn) outdated(ctx context.Context, holder string) bool {
	readOnly, holderNow, err := c.v.Offers(ctx, c.info)
	switch {
	case err != nil:
		return true // the next attempt reports the error
	case c.readOnly:
		return !readOnly || holder != "" && holderNow == ""
	}
	return readOnly
}

// connect is one attempt of Connect. If another client holds the volume, it returns that client too.
func (v *Volume) connect(ctx context.Context, info ClientInfo) (_ *Conn, holder string, err error) {
	if info.Gone == nil {
		info.Gone = func() bool { return false }
	}
	if info.Abort == nil {
		info.Abort = func(error) {}
	}
	select {
	case <-v.created:
	case <-v.fault.happened:
		return nil, "", v.closed()
	case <-v.loopDone:
		return nil, "", ErrStopped
	case <-ctx.Done():
		return nil, "", fmt.Errorf("volume %q: wait until it is created: %w", v.Name(), ctx.Err())
	}
	if err := v.rollbackAbort(); err != nil && !info.rollback {
		return nil, "", err
	}
	readOnly, holder, err := v.Offers(ctx, info)
	if err == nil {
		err = v.keepOff(ctx, &info)
	}
	if err != nil {
		return nil, "", err
	}
	info.Export = cmp.Or(info.Export, v.Name())
	c := &Conn{v: v, info: info, since: v.host.Wall(), gone: make(chan struct{}), readOnly: readOnly}
	if !v.clients.add(c) {
		return nil, "", v.closed()
	}
	c.stop = context.AfterFunc(ctx, func() { c.abandon(ErrAborted) })
	if c.excludedForDisk() { // after add, so that dismissExcludedForDisk cannot miss c
		c.Leave()
		return nil, "", errors.Join(fmt.Errorf("%w: volume %q: %s", ErrAborted, v.Name(), excludedForDiskText), c.Close())
	}
	err = c.settle(ctx, holder != "")
	if err == nil && holder != "" && !c.settled { // the holder may have changed, even to this client
		err = fmt.Errorf("%w: volume %q: this server is not current, so it cannot tell whether client %q still holds the volume", ErrAborted, v.Name(), holder)
	}
	if err == nil && !info.rollback {
		err = v.rollbackAbort() // a lagging server may have learned of a rollback only in settle
	}
	if err == nil && info.Addr != ownAddr {
		err = v.checkNotInStages()
	}
	if err == nil && !readOnly {
		// Check the token again, because this server has now seen the client's writes through other servers.
		err = v.checkToken(ctx, info)
	}
	if err == nil && !readOnly {
		err = c.begin(ctx)
	}
	if err != nil {
		return nil, "", errors.Join(err, c.Close())
	}
	return c, holder, nil
}

// keepOff rejects a writable connection during a split brain if the client has written on the other side. The
// client then retries, or returns to that side.
func (v *Volume) keepOff(ctx context.Context, info *ClientInfo) error {
	if info.ReadOnly || info.StaleOK || info.Addr == ownAddr || !v.published.split.Load() {
		return nil
	}
	by, err := askLoop(ctx, v, func() record.ServerID { return v.rep.KeepOff(info.Identity) })
	if err != nil || by.IsZero() {
		return err
	}
	return fmt.Errorf("%w: split brain of volume %q: client %q has written on the side of server %v, and this server lacks those writes", ErrAborted, v.Name(), info.Identity, by)
}

// settle waits until this server is current, as a read does, so that a lagging server does not advertise the size from
// before a completed resize. It stops waiting after the peer timeout in two cases. One is a volume without a master:
// the client needs a server where its requests can wait, and it could have seen the same size by connecting earlier.
// The other is a resync, which may take hours, and starts with the master's size.
//
// A client with a token reconnects by itself. Without a master it is admitted immediately if no resize can be missing,
// so that its unanswered requests are already queued here when the next master takes over. It waits like other clients
// on its first connection, and if another client seems to hold the volume, because that information may be outdated.
func (c *Conn) settle(ctx context.Context, held bool) error {
	if c.info.StaleOK {
		return nil
	}
	v := c.v
	c.awaitFreshLease(ctx)
	began := v.host.Clock()
	patience := v.host.PeerTimeout
	for {
		if c.info.Token != 0 && !held && !c.info.Begin {
			masterless, err := askLoop(ctx, v, func() bool {
				status := v.rep.Status(v.host.Clock())
				return status.State == health.Suspended && !status.Serving && v.rep.SizeStands()
			})
			if err != nil || masterless {
				return err
			}
			patience = v.host.PeerTimeout / 8 // the master may have died just now
		}
		wait, cancel := context.WithTimeout(ctx, patience)
		err := c.whenCurrent(wait, func() error { return nil })
		late := wait.Err() != nil
		cancel()
		c.settled = err == nil
		if err == nil || ctx.Err() != nil || !late || c.ended() {
			return err
		}
		status, err := v.Status(ctx)
		if err != nil {
			return err
		}
		switch status.State {
		case health.Healthy, health.Degraded, health.CatchingUp:
		default:
			return nil
		}
		if v.host.Clock().Sub(began) > v.host.IOTimeout {
			return fmt.Errorf("%w: volume %q on this server has been behind for %v", ErrAborted, v.Name(), v.host.IOTimeout)
		}
	}
}

// awaitFreshLease waits until a master's lease has been renewed or has expired. The clock of a paused virtual machine
// stands still, so the lease may seem valid although the client has already written at the next master.
func (c *Conn) awaitFreshLease(ctx context.Context) {
	if v := c.v; c.info.Addr != ownAddr && v.published.hasLease() && !v.published.alone.Load() {
		ctx, cancel := context.WithTimeout(ctx, v.host.PeerTimeout)
		defer cancel()
		_, _ = v.confirm(ctx, replica.Confirm{Wait: v.host.PeerTimeout, Lease: true}) // no lease outlasts the timeout
	}
}

// closed returns the reason why the volume accepts no connections.
func (v *Volume) closed() error {
	if why := v.fault.reason.Load(); why != nil {
		return fmt.Errorf("%w: volume %q failed on this server: %s", ErrAborted, v.Name(), *why)
	}
	if v.witness {
		return fmt.Errorf("this server is a witness of volume %q, and holds no data of it", v.Name())
	}
	return ErrStopped
}

// Offers reports whether Connect would return a read-only connection. If the reason is that another client holds the
// volume, it returns that client too. It returns an OldTokenError if Connect would.
func (v *Volume) Offers(ctx context.Context, info ClientInfo) (readOnly bool, holder string, err error) {
	if info.ReadOnly || info.StaleOK {
		return true, "", nil
	}
	if err := v.checkTenure(ctx, info); err != nil {
		return false, "", err
	}
	switch {
	case info.Resumed && v.Standby().IsStandby():
		return false, "", fmt.Errorf("%w: the volume has become a standby", ErrSuperseded)
	case v.barsWriter(&info):
		return true, "", nil
	case info.overridesBar(), info.Resumed: // Conn.Resume checks for a bar
		return false, "", v.checkToken(ctx, info)
	}
	var barred bool
	holder, err = askLoop(ctx, v, func() string {
		barred = v.isBarred(&info)
		return v.rep.HolderAgainst(writers.Tenure{Identity: info.Identity, Token: info.Token})
	})
	if err != nil {
		return false, "", err
	}
	if holder != "" && holder != info.Identity && !info.Takeover {
		return true, holder, nil
	}
	return barred, "", v.checkToken(ctx, info)
}

// WhyReadOnly says why a client that asks to write gets a read-only connection, and names the cure. It names the holder
// even if that has the client's own name, because a door keeps apart the clients that share a default name.
func (v *Volume) WhyReadOnly(ctx context.Context, info ClientInfo) (string, error) {
	if v.barsWriter(&info) {
		return fmt.Sprintf("it is a standby, or its standby has taken over; see `%v`", finding.Run("volume show", v.Name())), nil
	}
	return askLoop(ctx, v, func() string {
		if holder := v.rep.HolderAgainst(writers.Tenure{}); holder != "" {
			return fmt.Sprintf("client %q holds it; stop that client; or, if its host is dead, type `%v`; or announce a migration with `%v`",
				holder, finding.Run("volume release", v.Name()), finding.Run("volume expect", v.Name()))
		}
		if v.isBarred(&info) {
			return (&BarredError{Volume: v.Name(), Identity: info.Identity}).Error()
		}
		return ""
	})
}
