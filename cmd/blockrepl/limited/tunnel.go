package limited

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/front/door"
	"github.com/blockrepl/blockrepl/journal/record"
	"github.com/blockrepl/blockrepl/nbd"
)

// Comes from: host.go. Does: checks the requests in the tunnel of a limited door (proxy) before they reach this
// server's copies. That includes the checks that a trusted door's NBD server would have made. Goes to: the server's
// door.Backend.

const (
	// recheckEvery is the interval at which an open tunnel's rights are checked again. It bounds how long the tunnel
	// stays open after a rename of its volume, a change of the door's project, or the revocation
	// of the door's certificate.
	recheckEvery = time.Second
	// textMax bounds a door's description of its client, which reaches the log and the status; bytes.
	textMax = 2 * client.ClientMax
	// extentsMax bounds the extents in one answer.
	extentsMax = 1 << 16
)

// tunnel serves conn until it ends, or the door loses its right to the volume.
func (h *Host) tunnel(ctx context.Context, conn abruptConn, g *guard) {
	if conn.SetDeadline(time.Time{}) != nil {
		return
	}
	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	b := &backend{guard: g}
	watcher.Go(func() {
		if err := b.watch(ctx); err != nil {
			h.Logger.Warn("tunnel closed", "peer", g.door.String(), "err", err)
			cancel()
		}
	})
	h.Server.Serve(ctx, conn, g.door, func(all door.Backend) door.Backend {
		b.all = all
		return b
	})
}

// backend is the door.Backend of one tunnel. It offers only the volumes that the door's certificate allows.
type backend struct {
	*guard
	all    door.Backend
	volume atomic.Pointer[record.VolumeID] // nil before the first request
}

// watch calls recheck periodically and returns its first error, which must end the tunnel. It returns nil when ctx
// ends.
func (b *backend) watch(ctx context.Context) error {
	for clock.Sleep(ctx, recheckEvery) {
		if err := b.recheck(); err != nil {
			return err
		}
	}
	return nil
}

// recheck returns an error if the door's certificate is no longer accepted, or does not allow the volume's current
// name. The name in this server's copy and the name in the directory must both be allowed, because either may have
// missed a rename.
func (b *backend) recheck() error {
	if err := b.server.Admits(b.cert); err != nil {
		return err
	}
	if id := b.volume.Load(); id != nil {
		for _, name := range b.server.Names(*id) {
			if err := b.checkName(name); err != nil {
				return err
			}
		}
	}
	return nil
}

// admit checks a tunnel's first request. The request must carry the volume's id, so that the checked volume is the one
// that is opened.
func (b *backend) admit(r *door.Request) error {
	if r.Export.Backup {
		return b.admitToBackups(r)
	}
	if r.Import || r.ID.IsZero() || len(b.server.Names(r.ID)) == 0 {
		return fmt.Errorf("%w: %.64q", nbd.ErrUnknownExport, r.Export.Volume)
	}
	id := r.ID
	b.volume.Store(&id)
	err := b.recheck()
	if err == nil {
		err = b.checkName(r.Export.Volume) // the requested name too, because the clients' permissions are looked up by it
	}
	if err != nil {
		return fmt.Errorf("%w: %w", nbd.ErrNotPermitted, err)
	}
	return checkClient(r)
}

// admitToBackups is admit for a backup. The server then finds only the backups of r.DoorProjects.
func (b *backend) admitToBackups(r *door.Request) error {
	if err := b.recheck(); err != nil {
		return fmt.Errorf("%w: %w", nbd.ErrNotPermitted, err)
	}
	if !b.limit.Operator || r.Import {
		return fmt.Errorf("%w: a limited door opens backups only if it was invited with --project and --operator", nbd.ErrNotPermitted)
	}
	if r.DoorProjects == nil { // at the second call the server is reading r
		r.DoorProjects = b.server.ProjectsOf(b.cert)
	}
	return checkClient(r)
}

// checkClient checks the door's description of its client.
func checkClient(r *door.Request) error {
	for _, text := range []string{r.Addr, r.Identity, r.TLSName} {
		if !printable(text) {
			return fmt.Errorf("%w: the client's name or address %.64q is too long, or not printable", nbd.ErrNotPermitted, text)
		}
	}
	return nil
}

func printable(text string) bool {
	return len(text) <= textMax && utf8.ValidString(text) && !strings.ContainsFunc(text, unicode.IsControl)
}

// Query implements door.Backend. It names no NBD address, since a client must not bypass its door.
func (b *backend) Query(ctx context.Context, r *door.Request, q door.Question) (door.Answer, error) {
	if r.Export.Backup { // the answer would be about the living volume, which admit does not check for a backup
		return door.Answer{}, fmt.Errorf("%w: a backup takes no queries", nbd.ErrNotPermitted)
	}
	if err := b.admit(r); err != nil || q == door.AskAddresses {
		return door.Answer{}, err
	}
	if q == door.AskHurry && !b.restarts.allow() {
		return door.Answer{}, fmt.Errorf("%w: %w", nbd.ErrNotPermitted, errRestarts)
	}
	return b.all.Query(ctx, r, q)
}

// Connect implements door.Backend.
func (b *backend) Connect(ctx context.Context, r *door.Request, c door.Client) (door.Upstream, door.Opened, error) {
	if err := b.admit(r); err != nil {
		return nil, door.Opened{}, err
	}
	team, err := b.takeShare(ctx, r.Export.Volume)
	if err != nil {
		return nil, door.Opened{}, err
	}
	upstream, opened, err := b.all.Connect(ctx, r, c)
	if err != nil {
		return nil, opened, err
	}
	// Check the door's right to the volume again, because the volume may have been renamed while Connect waited.
	if err := b.admit(r); err != nil {
		upstream.Leave()
		upstream.Close()
		return nil, door.Opened{}, err
	}
	u := &bounded{Upstream: upstream}
	u.now, _ = upstream.(nbd.NowReader)
	u.size.Store(opened.Info.Size)
	opened.Team = team
	return u, opened, nil
}

// bounded wraps a limited door's connection to a volume, and refuses reads and extent queries that are empty or reach
// beyond the export. The volume itself checks the range of writes.
type bounded struct {
	door.Upstream
	now  nbd.NowReader // nil if every read may block
	size atomic.Int64  // the export's last known size; it may have grown since
}

func (u *bounded) within(off, n int64) bool { return n > 0 && off >= 0 && off <= u.size.Load()-n }

func (u *bounded) check(ctx context.Context, off, n int64) error {
	if u.within(off, n) {
		return nil
	}
	size, err := u.SizeNow(ctx)
	if err != nil {
		return err
	}
	u.size.Store(size)
	if n <= 0 || off < 0 || off > size-n {
		return fmt.Errorf("%d bytes at %d, but the volume has %d: %w", n, off, size, syscall.EINVAL)
	}
	return nil
}

// ReadNow implements nbd.NowReader.
func (u *bounded) ReadNow(p []byte, off int64) (bool, error) {
	if u.now == nil || !u.within(off, int64(len(p))) {
		return false, nil
	}
	return u.now.ReadNow(p, off)
}

func (u *bounded) ReadAt(ctx context.Context, p []byte, off int64) error {
	if err := u.check(ctx, off, int64(len(p))); err != nil {
		return err
	}
	return u.Upstream.ReadAt(ctx, p, off)
}

func (u *bounded) Submit(ctx context.Context, w *nbd.Write) {
	if w.Op != nbd.OpWrite && len(w.Data) > 0 {
		record.Free(w.Data)
		w.Done(fmt.Errorf("%s with a payload: %w", w.Op, syscall.EINVAL))
		return
	}
	u.Upstream.Submit(ctx, w)
}

func (u *bounded) Extents(ctx context.Context, off, n int64, limit int) ([]nbd.Extent, error) {
	if err := u.check(ctx, off, n); err != nil {
		return nil, err
	}
	return u.Upstream.Extents(ctx, off, n, min(limit, extentsMax))
}

func (u *bounded) ReadMeta(ctx context.Context, name string, off, n int64, limit int) ([]nbd.Mark, error) {
	if err := u.check(ctx, off, n); err != nil {
		return nil, err
	}
	return u.Upstream.ReadMeta(ctx, name, off, n, min(limit, extentsMax))
}
