package daemon

import (
	"context"
	"fmt"
	"syscall"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/replica/epochs"
	"github.com/blockrepl/blockrepl/blockrepl/front/door"
	"github.com/blockrepl/blockrepl/blockrepl/link/throttle"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/pointintime"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/blockrepl/blockrepl/nbd"
)

// Comes from: member.go, for a client that asked for VOLUME?at=…. Does: serves the volume's content
// at that time, read-only. Goes to: pointintime.Reader.

// snapshotDisk serves a past state of a volume to one connection.
type snapshotDisk struct {
	*pointintime.Reader
	volume *volume.Volume
	flow   *throttle.Flow
	dirty  dirty
}

var errSnapshotReadOnly = fmt.Errorf("a snapshot or past state of a volume is read-only: %w", syscall.EPERM)

// ReadAt implements door.Upstream.
func (d *snapshotDisk) ReadAt(ctx context.Context, p []byte, off int64) error {
	if err := d.flow.Read(ctx, len(p)); err != nil {
		return err
	}
	err := d.Reader.ReadAt(ctx, p, off)
	if err != nil && !d.volume.State().Serves {
		return fmt.Errorf("%w: %w", nbd.ErrHang, err)
	}
	return clientError(err)
}

// Extents implements door.Upstream.
func (d *snapshotDisk) Extents(_ context.Context, off, n int64, limit int) ([]nbd.Extent, error) {
	return extentsOf(d.Reader.Extents(off, n, limit))
}

// Position implements door.Upstream. It returns the record number of the exported state, so that a resumed connection
// can detect that the snapshot's name has been reused for another state.
func (d *snapshotDisk) Position() epochs.Point { return epochs.Point{Seq: record.Seq(d.Seq)} }

func (d *snapshotDisk) Layout(ctx context.Context) (door.Layout, error) {
	return currentLayout(ctx, d.volume)
}
func (d *snapshotDisk) SizeNow(context.Context) (int64, error) { return d.SizeBytes, nil }
func (d *snapshotDisk) Submit(_ context.Context, r *nbd.Write) { r.Done(errSnapshotReadOnly) }
func (d *snapshotDisk) Leave()                                 {}

func (d *snapshotDisk) Attach(context.Context, volume.Trail) (record.Seq, error) {
	return 0, errSnapshotReadOnly
}

func (d *snapshotDisk) Close() error {
	d.Reader.Close()
	return nil
}

// openSnapshot connects a client to the snapshot or earlier state of the volume that the export option at= names.
func (m *backend) openSnapshot(ctx context.Context, r *door.Request) (*snapshotDisk, door.Opened, error) {
	v, _, err := m.find(r)
	if err != nil {
		return nil, door.Opened{}, err
	}
	back, err := v.PointInTime().LookBack(ctx, r.Export.At)
	if err != nil {
		return nil, door.Opened{}, fmt.Errorf("%w: %w", nbd.ErrNotPermitted, clientError(err)) // this error's text is sent to the client
	}
	d := &snapshotDisk{Reader: back, volume: v, flow: flowOf(v, r), dirty: dirty{volume: v, at: back.Name}}
	if r.Resume != nil && r.Resume.Seen != d.Position() {
		back.Close()
		return nil, door.Opened{}, fmt.Errorf("%w: %s now means another state of the volume than when the client connected", nbd.ErrNotPermitted, r.Export.At)
	}
	return d, door.Opened{Info: m.snapshotInfo(v, &back.Snapshot), At: back.Name}, nil
}

// describeSnapshot returns the same information as openSnapshot without opening the export.
func (m *backend) describeSnapshot(ctx context.Context, at string, v *volume.Volume) (nbd.Info, error) {
	b, _, err := v.PointInTime().FindMoment(ctx, at)
	if err != nil {
		return nbd.Info{}, fmt.Errorf("%w: %w", nbd.ErrNotPermitted, clientError(err))
	}
	return m.snapshotInfo(v, &b), nil
}

func (m *backend) snapshotInfo(v *volume.Volume, b *client.Snapshot) nbd.Info {
	what := fmt.Sprintf("record number %d", b.Seq) // for client.NumberOf
	if client.ValidSnapshot(b.Name) {
		what = "snapshot " + b.Name + ", " + what
	}
	return nbd.Info{
		Name:        v.Name() + "?at=" + b.Name,
		Description: client.DescriptionPrefix + fmt.Sprintf("%s as it was at %s (%s), %s", v.Name(), client.FormatTime(b.Time), what, m.about),
		Size:        b.SizeBytes,
		ReadOnly:    true,
		MultiConn:   true,
	}
}
