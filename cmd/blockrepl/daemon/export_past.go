package daemon

import (
	"context"
	"fmt"
	"syscall"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/blockrepl/blockrepl/nbd"
)

// Comes from: export.go, for a client that asked for VOLUME?at=…. Does: serves what the volume held
// then, read-only. Goes to: blockrepl.LookBack.

// pastDisk serves a past state of a volume to one connection.
type pastDisk struct {
	*blockrepl.LookBack
	admission *admission
	dirty     dirty
}

var _ nbd.Disk = (*pastDisk)(nil)

// ReadAt implements nbd.Disk.
func (d *pastDisk) ReadAt(ctx context.Context, p []byte, off int64) error {
	return clientError(d.LookBack.ReadAt(ctx, p, off))
}

// Alloc implements nbd.Disk.
func (d *pastDisk) Alloc(n int) []byte { return record.Alloc(n) }

// Free implements nbd.Disk.
func (d *pastDisk) Free(p []byte) { record.Free(p) }

// Submit implements nbd.Disk.
func (d *pastDisk) Submit(_ context.Context, r *nbd.Write) {
	record.Free(r.Data)
	r.Done(fmt.Errorf("write to the volume as it was at %s: the past is read-only: %w", d.Name, syscall.EPERM))
}

// Flush implements nbd.Disk.
func (d *pastDisk) Flush(context.Context) error { return nil }

// Cache implements nbd.Disk.
func (d *pastDisk) Cache(context.Context, int64, int64) error { return nil }

// Extents implements nbd.Disk.
func (d *pastDisk) Extents(_ context.Context, off, n int64, limit int) ([]nbd.Extent, error) {
	return extentsOf(d.LookBack.Extents(off, n, limit))
}

// Close implements nbd.Disk.
func (d *pastDisk) Close() error {
	d.admission.leave(d)
	d.LookBack.Close()
	return nil
}

// openPast connects a client to the volume as it was.
func (e *exports) openPast(ctx context.Context, c *nbd.Client, want *exportName, v *blockrepl.Volume) (nbd.Disk, nbd.Info, error) {
	back, err := v.LookBack(ctx, want.At)
	if err != nil {
		return nil, nbd.Info{}, fmt.Errorf("%w: %w", nbd.ErrNotPermitted, clientError(err)) // this error's text is sent to the client
	}
	d := &pastDisk{LookBack: back, admission: e.admission, dirty: dirty{volume: v, at: back.Name}}
	if !e.admission.enter(d, session{client: c, volume: want.Volume}) {
		back.Close()
		return nil, nbd.Info{}, fmt.Errorf("%w: %w", nbd.ErrHang, errRevoked)
	}
	return d, e.pastInfo(v, &back.Bookmark), nil
}

// describePast returns the same information as openPast without opening the export.
func (e *exports) describePast(ctx context.Context, want *exportName, v *blockrepl.Volume) (nbd.Info, error) {
	b, _, err := v.FindMoment(ctx, want.At)
	if err != nil {
		return nbd.Info{}, fmt.Errorf("%w: %w", nbd.ErrNotPermitted, clientError(err))
	}
	return e.pastInfo(v, &b), nil
}

func (e *exports) pastInfo(v *blockrepl.Volume, b *client.Bookmark) nbd.Info {
	what := "bookmark"
	if !client.ValidBookmark(b.Name) {
		what = "number"
	}
	return nbd.Info{
		Name:        v.Name() + "?at=" + b.Name,
		Description: fmt.Sprintf("blockrepl volume %s as it was at %s (%s %s), %s", v.Name(), b.Time.Local().Format(time.DateTime), what, b.Name, e.about),
		Size:        b.SizeBytes,
		ReadOnly:    true,
		MultiConn:   true,
	}
}
