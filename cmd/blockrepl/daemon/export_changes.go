package daemon

import (
	"cmp"
	"context"
	"strings"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/front/door"
	"github.com/blockrepl/blockrepl/blockrepl/snapshot/pointintime"
	"github.com/blockrepl/blockrepl/blockrepl/volume"
	"github.com/blockrepl/blockrepl/nbd"
)

// Comes from: an NBD client that makes an incremental copy. Does: exposes each snapshot as a QEMU
// dirty-bitmap metadata context, which backup tools understand. Goes to: pointintime.Changes.

// dirtyBitmap begins the name of each NBD metadata context; a snapshot's name follows. The only flag of such a context
// marks a range that was written after the snapshot.
const dirtyBitmap = "qemu:dirty-bitmap:"

var (
	_ nbd.MetaLister = (*exports)(nil)
	_ nbd.MetaReader = (*disk)(nil)
	_ nbd.MetaReader = (*snapshotDisk)(nil)
)

// ListMeta implements nbd.MetaLister.
func (e *exports) ListMeta(ctx context.Context, c *nbd.Client, name string) ([]string, error) {
	if asksForBackup(name) { // a backup's export has no snapshots to compare with
		return nil, nil
	}
	t, err := e.resolve(ctx, c, name, false)
	if err != nil {
		return nil, err
	}
	a, err := e.query(ctx, t, door.AskContexts)
	return a.Contexts, err
}

// dirtyBitmaps returns the names of a volume's NBD metadata contexts, one for each snapshot that is not automatic.
func dirtyBitmaps(ctx context.Context, v *volume.Volume) []string {
	list := v.PointInTime().AllSnapshots(ctx)
	var names []string
	for _, b := range list.Snapshots {
		if !b.Automatic { // automatic snapshots are numerous and short-lived
			names = append(names, dirtyBitmap+b.Name)
		}
	}
	return names
}

// ReadMeta implements nbd.MetaReader.
func (d *disk) ReadMeta(ctx context.Context, name string, off, n int64, limit int) ([]nbd.Mark, error) {
	if _, err := d.conn.SizeNow(ctx); err != nil { // SizeNow waits until this server has applied every write that a read would see
		return nil, clientError(err)
	}
	return d.dirty.marks(ctx, name, off, n, limit)
}

// ReadMeta implements nbd.MetaReader.
func (d *snapshotDisk) ReadMeta(ctx context.Context, name string, off, n int64, limit int) ([]nbd.Mark, error) {
	return d.dirty.marks(ctx, name, off, n, limit)
}

// dirty caches, for one connection, which ranges of the volume have been written since each snapshot.
type dirty struct {
	volume *volume.Volume
	at     string // the snapshot that is exported; "" for the volume's current content

	mu    sync.Mutex // no I/O under it
	since map[string]*pointintime.Changes
}

func (d *dirty) marks(ctx context.Context, name string, off, n int64, limit int) ([]nbd.Mark, error) {
	d.mu.Lock()
	c := d.since[name]
	d.mu.Unlock()
	if c == nil {
		var err error
		if c, err = d.volume.PointInTime().Changes(ctx, strings.TrimPrefix(name, dirtyBitmap), d.at); err != nil {
			return nil, clientError(err)
		}
	}
	list, next, err := c.Extents(ctx, off, limit/2+1)
	d.mu.Lock()
	defer d.mu.Unlock()
	if err != nil {
		delete(d.since, name) // so that a retry may find another server that has the snapshot
		return nil, clientError(err)
	}
	if d.since == nil {
		d.since = map[string]*pointintime.Changes{}
	}
	d.since[name] = c
	end := off + n
	var marks []nbd.Mark
	add := func(to int64, flags uint32) {
		to = min(to, end)
		if to > off {
			marks = append(marks, nbd.Mark{Len: to - off, Flags: flags})
			off = to
		}
	}
	for _, x := range list {
		add(x.Lo, 0)
		add(x.Hi, 1)
	}
	next = cmp.Or(next, end)
	add(next, 0)
	return marks, nil
}
