package daemon

import (
	"context"
	"errors"
	"fmt"

	"github.com/blockrepl/blockrepl/blockrepl"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/cmd/blockrepl/config"
	"github.com/blockrepl/blockrepl/nbd"
)

// Comes from: an NBD client's negotiation. Does: parses the export name, resolves volume, identity and
// permission, and connects. Goes to: disk.go.

// exports shows the server's volumes to NBD clients.
type exports struct {
	server    *blockrepl.Server
	admission *admission
	about     string // "cluster lab, server a"
}

var _ nbd.Exports = (*exports)(nil)

// List returns the volumes that the client may open.
func (e *exports) List(_ context.Context, c *nbd.Client) ([]string, error) {
	var names []string
	for _, v := range e.server.Volumes() {
		if _, ok := e.admission.access(c.TLSName, v.Name()); ok && v.Exported() {
			names = append(names, v.Name())
		}
	}
	return names, nil
}

// Describe returns the same information as Open without waiting, so a lagging server may report the size from
// before a resize.
func (e *exports) Describe(ctx context.Context, c *nbd.Client, name string) (nbd.Info, error) {
	want, v, err := e.find(c, name)
	if err != nil {
		return nbd.Info{}, err
	}
	if want.At != "" {
		return e.describePast(ctx, &want, v)
	}
	readOnly, _, err := v.Offers(ctx, clientInfo(c, &want))
	if err != nil {
		return nbd.Info{}, clientError(err)
	}
	return e.info(v, v.Size(), readOnly, want.Stale), nil
}

// Open connects the client. It waits until the volume has been created.
func (e *exports) Open(ctx context.Context, c *nbd.Client, name string) (nbd.Disk, nbd.Info, error) {
	want, v, err := e.find(c, name)
	if err != nil {
		return nil, nbd.Info{}, err
	}
	if want.At != "" {
		return e.openPast(ctx, c, &want, v)
	}
	conn, err := v.Connect(ctx, clientInfo(c, &want))
	if err != nil {
		return nil, nbd.Info{}, clientError(err)
	}
	d := &disk{conn: conn, admission: e.admission, dirty: dirty{volume: v}}
	if !e.admission.enter(d, session{client: c, volume: want.Volume, writes: !conn.ReadOnly()}) {
		return nil, nbd.Info{}, errors.Join(fmt.Errorf("%w: %w", nbd.ErrHang, errRevoked), conn.Close())
	}
	return d, e.info(v, conn.Size(), conn.ReadOnly(), want.Stale), nil
}

// clientInfo converts an NBD client for package blockrepl.
func clientInfo(c *nbd.Client, want *exportName) blockrepl.ClientInfo {
	return blockrepl.ClientInfo{
		Addr:     c.Addr,
		Export:   want.Volume,
		Identity: want.identity(c.TLSName, c.Addr),
		Unnamed:  c.TLSName == "" && want.Client == "",
		Token:    want.Token,
		Takeover: want.Takeover,
		ReadOnly: want.ReadOnly,
		StaleOK:  want.Stale,
		Gone:     c.Gone,
		Abort:    c.Abort,
	}
}

// find parses the export name and checks the client's permission. A forbidden volume is reported as unknown.
func (e *exports) find(c *nbd.Client, name string) (exportName, *blockrepl.Volume, error) {
	want, err := parseExportName(name)
	if err != nil {
		return want, nil, fmt.Errorf("%w: %w", nbd.ErrNotPermitted, err)
	}
	if want.Volume == "" {
		all := e.server.Volumes()
		if len(all) != 1 {
			return want, nil, fmt.Errorf("%w: an empty name means the only volume, but there are %d", nbd.ErrUnknownExport, len(all))
		}
		want.Volume = all[0].Name()
	}
	writes, ok := e.admission.access(c.TLSName, want.Volume)
	v := e.server.Volume(want.Volume)
	if !ok || v == nil || !v.Exported() {
		return want, nil, fmt.Errorf("%w: %q", nbd.ErrUnknownExport, want.Volume)
	}
	want.ReadOnly = want.ReadOnly || !writes
	return want, v, nil
}

func (e *exports) info(v *blockrepl.Volume, size int64, readOnly, stale bool) nbd.Info {
	return nbd.Info{
		Name:        v.Name(),
		Description: "blockrepl volume " + v.Name() + ", " + e.about,
		Size:        size,
		ReadOnly:    readOnly,
		// Completed writes are durable and visible on every connection to any server, so one flush covers
		// all. Only a stale=ok connection may read older data.
		MultiConn: !stale,
		// A zero is a record without payload, so its speed depends only on the local image.
		FastZero: v.FastZero(),
		AsksGone: true, // the volume checks liveness once per batch
	}
}

// clientError translates errors of package blockrepl into those of package nbd.
func clientError(err error) error {
	if errors.Is(err, blockrepl.ErrAborted) || errors.Is(err, blockrepl.ErrStopped) {
		return fmt.Errorf("%w: %w", nbd.ErrHang, err)
	}
	var old *blockrepl.OldTokenError
	if errors.As(err, &old) {
		return fmt.Errorf("%w: %w", nbd.ErrNotPermitted, oldTokenRefusal(old))
	}
	return err
}

// permissions maps certificate names to their access. A nil map allows everything.
type permissions map[string]config.Permission

func newPermissions(list []config.Permission) permissions {
	if len(list) == 0 {
		return nil
	}
	p := permissions{}
	for _, c := range list {
		p[c.Name] = c
	}
	return p
}

// access reports whether the named client may open the volume, and write to it.
func (p permissions) access(tlsName, volume string) (writes, ok bool) {
	if p == nil {
		return true, true
	}
	c, ok := p[tlsName]
	if !ok || tlsName == "" {
		return false, false
	}
	for _, v := range c.Volumes {
		if v == volume {
			return c.Access == config.AccessReadWrite, true
		}
	}
	return c.Access == config.AccessReadWrite, len(c.Volumes) == 0
}

// oldTokenRefusal formats the refusal that the server logs and sends to the client.
func oldTokenRefusal(old *blockrepl.OldTokenError) error {
	return fmt.Errorf(client.OldTokenText+", with which client %q has written already", old.Token, old.Newest, old.Identity)
}
