package door

import (
	"cmp"
	"context"
	"fmt"
	"syscall"
	"time"

	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/blockrepl/blockrepl/nbd"
)

// Comes from: a client that asks a limited door for a backup. Such a door has no keys to the archive. Does: reads the
// backup through a tunnel to any server. There is no failover: the client reconnects, with the name of the same state.

const (
	// backupOpenTimeout bounds the opening of a backup, for which a server may have to download a day's records.
	backupOpenTimeout = time.Hour
	// backupSilence is how long a request may go unanswered before the tunnel is closed. It is longer than a server
	// waits for the archive's store.
	backupSilence = 3 * time.Minute
)

// OpenBackup opens the backup that r names at the first of the servers that agrees. The disk ends with ctx.
// r has no ID, because that would name a living volume.
func (d *Door) OpenBackup(ctx context.Context, r *Request, servers []record.ServerID) (nbd.Disk, nbd.Info, error) {
	opening, cancel := context.WithTimeout(ctx, backupOpenTimeout)
	defer cancel()
	var refusal error
	for _, id := range servers {
		t, err := d.dial(ctx, id, nil)
		if err != nil {
			continue
		}
		opened, err := ask[Opened](opening, t, header{op: opConnect}, &arguments{Request: r, Backup: true, AsOf: r.Export.AsOf})
		if err == nil {
			return remoteBackup{t, opened.Team}, opened.Info, nil
		}
		t.Close()
		if !denied(err) {
			continue
		}
		if refusal != nil { // one server may lack room, but each attempt reads the archive's catalog
			break
		}
		refusal = err
	}
	return nil, nbd.Info{}, cmp.Or(refusal, fmt.Errorf("%w: this door reaches no server that opens backups for it", nbd.ErrNotPermitted))
}

// remoteBackup is the nbd.Disk of a backup that another server has open.
type remoteBackup struct {
	tunnel *remote
	team   string
}

// watch closes the tunnel after backupSilence, unless the timer is stopped.
func (b remoteBackup) watch() *time.Timer {
	return time.AfterFunc(backupSilence, func() { b.tunnel.cancel(context.DeadlineExceeded) })
}

func (b remoteBackup) ReadAt(ctx context.Context, p []byte, off int64) error {
	defer b.watch().Stop()
	return b.tunnel.ReadAt(ctx, p, off)
}

func (b remoteBackup) Extents(ctx context.Context, off, n int64, limit int) ([]nbd.Extent, error) {
	defer b.watch().Stop()
	return b.tunnel.Extents(ctx, off, n, limit)
}

func (remoteBackup) Submit(_ context.Context, w *nbd.Write)    { w.Done(syscall.EPERM) }
func (remoteBackup) Alloc(n int) []byte                        { return make([]byte, n) }
func (remoteBackup) Free([]byte)                               {}
func (remoteBackup) Flush(context.Context) error               { return nil }
func (remoteBackup) Cache(context.Context, int64, int64) error { return nil }
func (b remoteBackup) Close() error                            { return b.tunnel.Close() }
