package daemon

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/browse"
	"github.com/blockrepl/blockrepl/blockrepl/base/proc"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/access"
	"github.com/blockrepl/blockrepl/blockrepl/front/door"
	"github.com/blockrepl/blockrepl/nbd"
)

// Comes from: export.go, for a client that asked for VOLUME?backup. Does: checks that the client may read backups, and
// opens the backup once per NBD negotiation, so that all its options see the same point in time. Goes to: package
// browse, or from a limited door to member_backup.go on a server.

// remarksMax bounds the remarks in an export's description, in bytes, because NBD bounds the description.
const remarksMax = 2048

// asksForBackup reports whether an export name is a valid one that has the option backup.
func asksForBackup(name string) bool {
	want, err := parseExportName(name)
	return err == nil && want.Backup
}

// openedBackup is one client's connection to a backup.
type openedBackup struct {
	nbd.Disk
	info  nbd.Info
	owner backupOwner
}

// described caches the open backup that each negotiating NBD client has last asked about. Without the cache, the newest
// backup could change between NBD_OPT_INFO and NBD_OPT_GO, and each option would list the archive again.
type described struct {
	mu       sync.Mutex                       // no I/O under it
	byClient map[*nbd.Client]*describedBackup // take sets a value to nil; the key is deleted when the client's connection ends
}

type describedBackup struct {
	name string // of the export
	disk *openedBackup
}

// keep caches an open backup until take is called for the client, or until ctx, the connection's context, ends.
func (d *described) keep(ctx context.Context, c *nbd.Client, name string, disk *openedBackup) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.byClient == nil {
		d.byClient = map[*nbd.Client]*describedBackup{}
	}
	if _, known := d.byClient[c]; !known {
		context.AfterFunc(ctx, func() { d.forget(c) })
	}
	d.byClient[c] = &describedBackup{name, disk}
}

// take removes the client's open backup from the cache, and returns it if it belongs to the export name. Otherwise take
// closes the cached backup, if any, and returns nil.
func (d *described) take(c *nbd.Client, name string) *openedBackup {
	d.mu.Lock()
	defer d.mu.Unlock()
	kept := d.byClient[c]
	if kept == nil {
		return nil
	}
	d.byClient[c] = nil
	if kept.name == name {
		return kept.disk
	}
	_ = kept.disk.Close() // it never fails
	return nil
}

func (d *described) forget(c *nbd.Client) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if kept := d.byClient[c]; kept != nil {
		_ = kept.disk.Close()
	}
	delete(d.byClient, c)
}

// describeBackup implements Describe for the export of a backup. It opens the backup, because only the archived records
// show what size the volume had.
func (e *exports) describeBackup(ctx context.Context, c *nbd.Client, name string) (nbd.Info, error) {
	b, _, err := e.findBackup(ctx, c, name)
	if err != nil {
		return nbd.Info{}, err
	}
	e.described.keep(ctx, c, name, b)
	return b.info, nil
}

// openBackup implements Open for the export of a backup. The newest state and times such as -7d move, so a process is
// bound to the state that it has got first, until it disconnects. For other clients, see export_moving.go.
func (e *exports) openBackup(ctx context.Context, c *nbd.Client, name string) (_ nbd.Disk, _ nbd.Info, err error) {
	id, visible, err := e.processOf(c)
	if err != nil {
		return nil, nbd.Info{}, err
	}
	var t *tenant
	if visible {
		t = e.tenants.join(c, isTenant(id, name))
	}
	defer func() {
		if err != nil && t != nil {
			e.tenants.drop(t, c, false)
		}
	}()
	b, r, err := e.findBackup(ctx, c, boundName(name, t))
	if err != nil {
		return nil, nbd.Info{}, err
	}
	pin := client.PinOf(b.info.Name)
	team := door.TeamOf(b.Disk) // before the disk is wrapped
	switch {
	case r.Export.At == pin, keepsFixedName(c, &r.Export):
	case visible:
		t, err = e.bindToBackup(c, id, name, pin)
	case c.AsksBlockStatus() && !r.Export.Reconnects: // nbdinfo --map negotiates just as QEMU does, but reads no data
		b.Disk = mapOnly{b.Disk, b.info.Name}
	default:
		err = refuseMovingName(nbd.ErrNotPermitted, b.info.Name)
	}
	if err == nil {
		err = e.register(ctx, c, &session{Request: r, backup: b.owner, team: team})
	}
	if err == nil && t != nil {
		err = e.tenants.serve(t, b.info)
	}
	switch {
	case err != nil:
		return nil, nbd.Info{}, errors.Join(err, b.Close())
	case t == nil:
		return b.Disk, b.info, nil
	}
	return &boundBackup{Disk: b.Disk, closed: func(left bool) { e.tenants.drop(t, c, left || door.HungUp(context.Cause(ctx))) }}, b.info, nil
}

// boundName returns the export name of the backup to which a process is bound, or name if t is nil.
func boundName(name string, t *tenant) string {
	if t == nil {
		return name
	}
	want, _ := parseExportName(name) // asksForBackup has checked it
	want.At = t.Request.Export.At
	want.AsOf = ""
	return client.ExportName(want).String()
}

// bindToBackup makes a process the tenant of the backup with this pin.
func (e *exports) bindToBackup(c *nbd.Client, id proc.ID, name, pin string) (*tenant, error) {
	t, err := e.tenants.add(c, id, name, door.Request{Export: client.ExportName{At: pin}})
	if err == nil && t.Request.Export.At != pin {
		err = fmt.Errorf("%w: another connection of the process has just opened another backup under that name", nbd.ErrHang)
	}
	return t, err
}

// boundBackup is a tenant's connection to its backup.
type boundBackup struct {
	nbd.Disk
	left   atomic.Bool
	closed func(left bool)
}

// Leave implements nbd.Leaver.
func (b *boundBackup) Leave() { b.left.Store(true) }

func (b *boundBackup) Close() error {
	b.closed(b.left.Load())
	return b.Disk.Close()
}

func (e *exports) findBackup(ctx context.Context, c *nbd.Client, name string) (*openedBackup, *door.Request, error) {
	want, err := parseExportName(name)
	if err != nil {
		return nil, nil, fmt.Errorf("%w: %w", nbd.ErrNotPermitted, err)
	}
	if err := e.admit(ctx, c); err != nil {
		return nil, nil, err
	}
	r := &door.Request{Export: client.ExportName(want), Addr: c.Addr, TLS: c.TLS, TLSName: c.TLSName}
	limitToProjects(r, c)
	r.Operator = len(r.Projects) > 0 && client.HolderOf(c.TLSCert).Role == client.HolderOperator
	reader, err := e.admission.backupReader(r)
	if err != nil {
		return nil, nil, err
	}
	b := e.described.take(c, name)
	switch {
	case b != nil:
	case e.outside != nil && !r.Operator && !e.config().DoorBackups:
		err = fmt.Errorf("%w: a limited door opens backups only for an operator's certificate, unless its configuration has door_backups = true", nbd.ErrNotPermitted)
	case onAnotherHost(c) && !r.Operator && !e.config().DoorBackups:
		err = fmt.Errorf("%w: a client on another host opens backups only with an operator's certificate, unless the server's configuration has door_backups = true", nbd.ErrNotPermitted)
	case e.outside != nil:
		b = new(openedBackup)
		b.Disk, b.info, err = e.door.OpenBackup(ctx, r, e.outside.AskOrder())
	default:
		b, err = e.readBackup(ctx, reader, &r.Export)
	}
	return b, r, err
}

// onAnotherHost reports whether a client has connected over a network. Its right to use the volumes does not extend to
// the backups, which include those of removed volumes.
func onAnotherHost(c *nbd.Client) bool {
	from := hostOf(c.RemoteAddr)
	return from.IsValid() && !from.IsLoopback()
}

// readBackup opens a backup in this server's archive.
func (m *backend) readBackup(ctx context.Context, reader access.Identity, want *client.ExportName) (*openedBackup, error) {
	var asOf time.Time
	if want.AsOf != "" {
		asOf, _ = client.ParseAsOf(want.AsOf, time.Now()) // parseExportName has checked it
	}
	if reader.Limited() {
		ctx = access.With(ctx, reader)
	}
	disk, err := m.backups.OpenAsOf(ctx, want.Volume, want.At, asOf)
	if err != nil && (ctx.Err() != nil || m.server.Host().Jobs.Context().Err() != nil) {
		return nil, fmt.Errorf("%w: %w", nbd.ErrHang, err)
	}
	if err != nil { // err is not wrapped, because package nbd would answer the archive's timeout by hanging up without a reason
		return nil, fmt.Errorf("%w: open the backup of %s: %s", nbd.ErrNotPermitted, want.Volume, err.Error())
	}
	return &openedBackup{disk, m.backupInfo(want, disk), backupOwner{disk.Volume, disk.ProjectID}}, nil
}

func (m *backend) backupInfo(want *client.ExportName, disk *browse.Disk) nbd.Info {
	about := fmt.Sprintf("backup of %s as it was at %s (record number %d), %s", want.Volume, client.FormatTime(disk.Time), disk.Number, m.about)
	if remarks := strings.Join(disk.Remarks, "; "); remarks != "" {
		about += "; " + strings.ToValidUTF8(remarks[:min(len(remarks), remarksMax)], "")
	}
	return nbd.Info{
		Name:        client.ExportName{Volume: want.Volume, Backup: true, At: disk.Pin}.String(),
		Description: client.DescriptionPrefix + about,
		Size:        disk.Size,
		ReadOnly:    true,
		MultiConn:   want.At == disk.Pin, // unless the name pins the point in time, the next connection may get another state
	}
}
