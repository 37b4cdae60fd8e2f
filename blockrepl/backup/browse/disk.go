package browse

import (
	"context"
	"fmt"
	"syscall"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/backup/archive"
	"github.com/blockrepl/blockrepl/blockrepl/backup/restore"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/blockrepl/blockrepl/nbd"
)

// Comes from: the requests of one NBD connection. Does: answers them from the restore.View of the open backup. Goes to:
// package nbd, which logs each error with its cause.

// statusBytesMax bounds the range that one request for block status examines. The client asks again for the rest.
const statusBytesMax = 4 << 30

// Disk is one connection to a backup.
type Disk struct {
	// Pin is the permanent name of this state of the volume. It opens the same state again on any server that has the
	// archive.
	Pin    string
	Size   int64 // of the volume in this backup, in bytes
	Number record.Seq
	Time   time.Time // when the record with sequence number Number was written
	// Remarks are what a restore would tell the operator about the choice of this state.
	Remarks []string
	// Volume is the archived volume, and ProjectID the project that the archive records for it.
	Volume    record.VolumeID
	ProjectID string

	library *Library
	moment  *moment
}

var _ nbd.Disk = (*Disk)(nil)

// withView calls use with the view of the open backup. If use meets a lost or damaged object, withView plans the backup
// anew to avoid that object, and calls use once more.
func (d *Disk) withView(ctx context.Context, use func(*restore.View) error) error {
	view := d.moment.view.Load()
	err := use(view)
	if archive.IsDamage(err) {
		if other := d.library.replan(ctx, d.moment, view); other != view {
			err = use(other)
		}
	}
	if err == nil || ctx.Err() != nil {
		return ctx.Err()
	}
	// Only the text of err is kept. If err were wrapped, a timeout of the archive's store would close the NBD
	// connection, and the store's permission error would look like the client's.
	return fmt.Errorf("read the archive: %s: %w", err.Error(), syscall.EIO)
}

// ReadAt implements nbd.Disk.
func (d *Disk) ReadAt(ctx context.Context, p []byte, off int64) error {
	return d.withView(ctx, func(v *restore.View) error { return v.ReadAt(ctx, p, off) })
}

// Extents implements nbd.Disk.
func (d *Disk) Extents(ctx context.Context, off, n int64, limit int) ([]nbd.Extent, error) {
	var data []record.Extent
	var end int64
	err := d.withView(ctx, func(v *restore.View) (err error) {
		data, end, err = v.Data(ctx, record.Extent{Lo: off, Hi: off + min(n, statusBytesMax)}, limit)
		return err
	})
	if err != nil {
		return nil, err
	}
	var list []nbd.Extent
	for _, x := range data {
		if x.Lo > off {
			list = append(list, nbd.Extent{Len: x.Lo - off, Hole: true, Zero: true})
		}
		list = append(list, nbd.Extent{Len: x.Len()})
		off = x.Hi
	}
	if end > off {
		list = append(list, nbd.Extent{Len: end - off, Hole: true, Zero: true})
	}
	return list[:min(len(list), limit)], nil
}

// Alloc implements nbd.Disk.
func (d *Disk) Alloc(n int) []byte { return make([]byte, n) }

// Free implements nbd.Disk.
func (d *Disk) Free([]byte) {}

// Submit implements nbd.Disk.
func (d *Disk) Submit(_ context.Context, w *nbd.Write) {
	w.Done(fmt.Errorf("a backup is read-only: %w", syscall.EPERM))
}

// Flush implements nbd.Disk.
func (d *Disk) Flush(context.Context) error { return nil }

// Cache implements nbd.Disk. It ignores the hint, because downloads cost money.
func (d *Disk) Cache(context.Context, int64, int64) error { return nil }

// Close implements nbd.Disk.
func (d *Disk) Close() error {
	d.library.release(d.moment)
	return nil
}
