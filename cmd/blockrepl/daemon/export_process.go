package daemon

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"

	"github.com/blockrepl/blockrepl/blockrepl/base/proc"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/writers"
	"github.com/blockrepl/blockrepl/blockrepl/front/door"
	"github.com/blockrepl/blockrepl/nbd"
)

// Comes from: a client that opens an export. Does: finds out which process it is, and supplies that process's token and
// volume id (rules D10 and D11 of package door). Goes to: tenants.go, and back to export.go.

// visit is a resolved export name, with the process that has asked for it.
type visit struct {
	*target
	tenant *tenant  // nil if the server does not watch the process
	before progress // of the tenant, before this connection
}

// resolveVisit is resolve for a client that opens the export. If the result has a tenant, the caller must drop the
// connection from it in the end.
func (e *exports) resolveVisit(ctx context.Context, c *nbd.Client, name string) (v visit, err error) {
	id, visible, err := e.processOf(c)
	if err != nil {
		return v, err
	}
	if visible {
		v.tenant = e.tenants.join(c, isTenant(id, name))
	}
	if v.target, err = e.resolve(ctx, c, name, false); err != nil {
		return v, err
	}
	// QEMU does not say whether it reconnects. Unlike Linux's driver and most tools that write, it asks for block status.
	v.Resends = c.AsksBlockStatus()
	n := &v.Export
	hasFixedName := (v.Resends || n.Reconnects) && !n.Begin && n.Since == 0 && n.Queues == 0
	v.Stays = hasFixedName && !n.ReadOnly && !n.Stale && n.At == ""
	if v.tenant == nil && visible && hasFixedName && !v.speaksForItself() && !v.ID.IsZero() {
		v.tenant, err = e.addTenant(ctx, c, id, name, v.target)
	}
	if v.tenant == nil {
		return v, err
	}
	if err := e.tenants.remember(v.tenant); err != nil {
		return v, err
	}
	v.before = e.tenants.progress(v.tenant)
	if err := v.continueTenure(); err != nil {
		return v, err
	}
	if v.tenant.Request.Successor && !v.before.served {
		return v, e.arriveAsSuccessor(ctx, v.target)
	}
	return v, nil
}

// speaksForItself reports whether the export name says who the client is. The process on the socket may then be a relay,
// whose start and end prove nothing about the client. A reader with "reconnects" is watched all the same, because that
// only keeps it from other data.
func (t *target) speaksForItself() bool {
	if t.Export.Reconnects {
		return t.Stays
	}
	return t.Export.Token != 0
}

// processOf returns the process behind a connection, if this server can see it.
func (e *exports) processOf(c *nbd.Client) (id proc.ID, visible bool, err error) {
	if e.tenants == nil || c.PID == 0 {
		return id, false, nil
	}
	p, err := proc.Open(c.PID)
	switch {
	case errors.Is(err, proc.ErrEnded), errors.Is(err, errors.ErrUnsupported): // it has passed the socket on, or Linux is older than 5.3
		return id, false, nil
	case err != nil: // a process that has lost its volume must not pass for an unknown one
		return id, false, fmt.Errorf("%w: %w", nbd.ErrHang, err)
	}
	defer p.Close()
	return p.ID, true, nil
}

// addTenant binds a new process to the volume, and chooses its token. The process gets none if it may
// only read, or the volume reports no tokens. addTenant returns nil if the name is barred, because a token would override
// the bar, and the process may be the barred client itself.
func (e *exports) addTenant(ctx context.Context, c *nbd.Client, id proc.ID, name string, t *target) (*tenant, error) {
	r := t.Request
	if !r.Stays {
		return e.tenants.add(c, id, name, r)
	}
	asked := *t
	asked.Process = true
	asked.Successor = e.expected.take(r.Export.Volume)
	a, err := e.query(ctx, &asked, door.AskInfo)
	switch {
	case err != nil:
		return nil, err
	case a.Tokens == nil:
		return e.tenants.add(c, id, name, r)
	case a.Tokens.Barred:
		return nil, nil
	}
	if r.Unnamed && a.Tokens.Shared { // a token under the default name would shut out the other programs on this host
		r.Identity += "/" + strconv.Itoa(id.PID)
		asked.Identity = r.Identity
		if a, err = e.query(ctx, &asked, door.AskInfo); err != nil { // an earlier process may have had this pid
			return nil, err
		}
		if a.Tokens == nil { // another member has answered
			return e.tenants.add(c, id, name, t.Request)
		}
	}
	r.Process = true
	r.Successor = a.Tokens.Succeeds
	r.Export.Token = writers.TokenAbove(a.Tokens.Highest, rand.Uint64())
	if r.Export.Token <= a.Tokens.Highest {
		return nil, fmt.Errorf("%w: client %q has used the highest token; choose another client= name", nbd.ErrNotPermitted, r.Identity)
	}
	return e.tenants.add(c, id, name, r)
}

// continueTenure gives the connection the identity and token of its process. Only the process's first connection takes
// the volume over.
func (v *visit) continueTenure() error {
	first := &v.tenant.Request
	if v.ID != first.ID {
		return fmt.Errorf("%w: this process has opened another volume under the name %s, so it must be restarted", nbd.ErrNotPermitted, v.Export.Volume)
	}
	v.Identity = first.Identity
	v.Process = first.Process
	v.Watched = true
	v.Export.Token = first.Export.Token
	v.Export.Takeover = v.Export.Takeover && !v.before.served
	v.Export.ReadOnly = v.Export.ReadOnly || v.before.reads || v.before.lost
	v.OnlyRead = v.before.served && v.before.unwritten && !v.Export.ReadOnly
	return nil
}

// connectOrRead is like connect, but a process that has only read gets a connection even if it has lost the volume,
// because it has nothing to lose. That connection refuses writes. It is not marked read-only, because QEMU would answer
// with a goodbye, and then come back as a new tenant.
func (e *exports) connectOrRead(ctx context.Context, v visit, c *nbd.Client) (volumeDisk, nbd.Info, error) {
	d, info, err := e.connect(ctx, v, c)
	lost := v.before.lost
	switch {
	case !v.OnlyRead:
	case err == nil && info.ReadOnly:
		lost = true
		if err := e.tenants.noteLost(v.tenant); err != nil {
			return nil, info, errors.Join(err, d.Close())
		}
	case isTokenRefusal(err): // the volume's records keep that refusal in force
		lost = true
		v.Export.ReadOnly = true
		d, info, err = e.connect(ctx, v, c)
	}
	info.ReadOnly = info.ReadOnly && !lost
	return d, info, err
}

// isTokenRefusal reports whether a member has refused a token for good. The error may have come through a tunnel.
func isTokenRefusal(err error) bool {
	return errors.Is(err, nbd.ErrNotPermitted) && client.ReadTokenRefusal(err.Error()) != nil
}

// originOf describes the program behind a connection to the door. t may be nil.
func (e *exports) originOf(c *nbd.Client, r door.Request, t *tenant) (o door.Origin) {
	if t != nil {
		o.Attached = func() { e.tenants.noteAttached(t) }
		o.Closed = func(left bool) { e.tenants.drop(t, c, left) }
	}
	switch {
	case !r.Unnamed || r.Export.Token != 0 && !r.Process, t != nil && t.Request.Successor:
		return o
	case c.PID != 0:
		o.Program = "process " + strconv.Itoa(c.PID)
	case r.Resends: // QEMU has one connection at a time
		o.Program = "connection " + strconv.FormatUint(c.ID, 10)
	default:
		o.Program = r.Addr
	}
	if e.tenants != nil {
		o.Others = func() []uint64 { return e.tenants.others(c.PID, &r) }
	}
	return o
}

// resumedTenant adds a connection that the previous process has left open to its tenant, and returns that tenant or nil.
func (e *exports) resumedTenant(c *nbd.Client, r *door.Request) *tenant {
	if e.tenants == nil {
		return nil
	}
	return e.tenants.join(c, func(t *tenant) bool {
		o := &t.Request
		sameExport := o.ID == r.ID && o.Export.At == r.Export.At
		return t.Process.PID == c.PID && sameExport && o.Identity == r.Identity && o.Export.Token == r.Export.Token && o.Stays == r.Stays
	})
}
