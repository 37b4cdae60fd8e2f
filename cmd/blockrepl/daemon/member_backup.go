package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"syscall"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/front/door"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/blockrepl/blockrepl/nbd"
)

// Comes from: the tunnel of a limited door that has an operator's rights. Does: serves a backup of the door's projects.
// Goes to: export_backup.go.

// connectBackup is Connect for a backup.
func (m *backend) connectBackup(ctx context.Context, r *door.Request, c door.Client) (_ door.Upstream, none door.Opened, _ error) {
	want, err := parseExportName(r.Export.String()) // the door is not trusted to have checked the name
	if err != nil || len(r.DoorProjects) == 0 {
		return nil, none, fmt.Errorf("%w: %.64q", nbd.ErrUnknownExport, r.Export.Volume)
	}
	reader, err := m.admission.backupReader(r)
	if err = cmp.Or(m.checkTLS(r), err); err != nil {
		return nil, none, err
	}
	b, err := m.readBackup(ctx, reader, (*client.ExportName)(&want))
	if err != nil {
		return nil, none, err
	}
	if err := m.admission.enter(ctx, &session{Request: r, client: c, backup: b.owner}); err != nil {
		return nil, none, errors.Join(err, b.Close())
	}
	return backupUpstream{b}, door.Opened{Info: b.info}, nil
}

// backupUpstream is a backup as a door.Upstream.
type backupUpstream struct{ *openedBackup }

func (b backupUpstream) SizeNow(context.Context) (int64, error)    { return b.info.Size, nil }
func (backupUpstream) Leave()                                      {}
func (backupUpstream) Position() epochs.Point                      { return epochs.Point{} }
func (backupUpstream) Layout(context.Context) (door.Layout, error) { return door.Layout{}, nil }

func (backupUpstream) Attach(context.Context, volume.Trail) (record.Seq, error) {
	return 0, syscall.EPERM
}

func (backupUpstream) ReadMeta(context.Context, string, int64, int64, int) ([]nbd.Mark, error) {
	return nil, syscall.EINVAL
}
