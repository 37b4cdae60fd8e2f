package attach

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/nbd"
	"golang.org/x/sys/unix"
)

// Comes from: attach --writable. Does: serves an earlier state of the volume on a private socket, and stores writes in
// an unlinked file that disappears with the process. Goes to: the kernel, like a connection to any server.

const (
	// layerBlock is the copy-on-write granularity in bytes.
	layerBlock = 4096
	// DefaultChangesDir is the default for Options.ChangesDir. It is not /tmp, which is often in memory.
	DefaultChangesDir = "/var/tmp"
)

// layer is a copy-on-write overlay on an immutable disk. Its file grows to at most the size of the disk, and
// its bitmap takes 32 MiB of memory per TiB.
type layer struct {
	below func(context.Context) io.ReaderAt
	file  *os.File
	size  int64

	change  sync.Mutex // serializes writes, because a partly written block is first copied into the file
	mu      sync.Mutex // guards written; no I/O under it
	written []uint64   // bitmap of the blocks that have been written to the file
}

func newLayer(below func(context.Context) io.ReaderAt, size int64, dir string) (*layer, error) {
	f, err := os.CreateTemp(dir, "blockrepl-layer-")
	if err != nil {
		return nil, err
	}
	l := &layer{below: below, file: f, size: size, written: make([]uint64, size/layerBlock/64+1)}
	if err = errors.Join(os.Remove(f.Name()), f.Truncate(size)); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return l, nil
}

// nextRun returns the length, at most n, of the run at off that is either all written or all unwritten.
func (l *layer) nextRun(off, n int64) (run int64, written bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	is := func(block int64) bool { return l.written[block/64]&(1<<(block%64)) != 0 }
	block := off / layerBlock
	written = is(block)
	for block++; block*layerBlock < off+n && is(block) == written; block++ {
	}
	return min(block*layerBlock-off, n), written
}

// markWritten sets the bits of all blocks that overlap the range.
func (l *layer) markWritten(off, n int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for block, end := off/layerBlock, (off+n+layerBlock-1)/layerBlock; block < end; {
		if block%64 == 0 && end-block >= 64 {
			l.written[block/64] = ^uint64(0)
			block += 64
			continue
		}
		l.written[block/64] |= 1 << (block % 64)
		block++
	}
}

// ReadAt implements nbd.Disk.
func (l *layer) ReadAt(ctx context.Context, p []byte, off int64) error {
	for len(p) > 0 {
		n, written := l.nextRun(off, int64(len(p)))
		from := io.ReaderAt(l.file)
		if !written {
			from = l.below(ctx)
		}
		if _, err := from.ReadAt(p[:n], off); err != nil {
			return err
		}
		p = p[n:]
		off += n
	}
	return nil
}

// Alloc implements nbd.Disk.
func (l *layer) Alloc(n int) []byte { return make([]byte, n) }

// Free implements nbd.Disk.
func (l *layer) Free([]byte) {}

// Submit implements nbd.Disk.
func (l *layer) Submit(ctx context.Context, w *nbd.Write) {
	go func() { w.Done(l.apply(ctx, w)) }() // the goroutine exits after calling Done
}

func (l *layer) apply(ctx context.Context, w *nbd.Write) error {
	l.change.Lock()
	defer l.change.Unlock()
	end := w.Off + w.Len
	for _, edge := range []int64{w.Off, end} {
		if edge%layerBlock != 0 && edge != l.size {
			if err := l.copyUp(ctx, edge-edge%layerBlock); err != nil {
				return err
			}
		}
	}
	var err error
	if w.Op == nbd.OpWrite {
		_, err = l.file.WriteAt(w.Data, w.Off)
	} else {
		err = l.zero(w.Off, end)
	}
	if err == nil {
		l.markWritten(w.Off, w.Len)
	}
	return err
}

// copyUp copies a block into the file before it is partly overwritten.
func (l *layer) copyUp(ctx context.Context, off int64) error {
	p := make([]byte, min(layerBlock, l.size-off))
	if _, written := l.nextRun(off, 1); written {
		return nil
	}
	if _, err := l.below(ctx).ReadAt(p, off); err != nil {
		return err
	}
	if _, err := l.file.WriteAt(p, off); err != nil {
		return err
	}
	l.markWritten(off, int64(len(p)))
	return nil
}

func (l *layer) zero(off, end int64) error {
	err := unix.Fallocate(int(l.file.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, off, end-off)
	if !errors.Is(err, unix.EOPNOTSUPP) {
		return err
	}
	zeroes := make([]byte, min(end-off, 1<<20))
	for ; off < end; off += int64(len(zeroes)) {
		if _, err := l.file.WriteAt(zeroes[:min(end-off, int64(len(zeroes)))], off); err != nil {
			return err
		}
	}
	return nil
}

// Flush implements nbd.Disk. It does nothing, because the layer does not survive a crash.
func (l *layer) Flush(context.Context) error { return nil }

// Cache implements nbd.Disk.
func (l *layer) Cache(context.Context, int64, int64) error { return nil }

// Extents implements nbd.Disk.
func (l *layer) Extents(_ context.Context, _, n int64, _ int) ([]nbd.Extent, error) {
	return []nbd.Extent{{Len: n}}, nil
}

// Close implements nbd.Disk: the file stays for the next connection.
func (l *layer) Close() error { return nil }

// List implements nbd.Exports. The socket is private, so export names are ignored.
func (l *layer) List(context.Context, *nbd.Client) ([]string, error) { return nil, nil }

// Describe implements nbd.Exports.
func (l *layer) Describe(context.Context, *nbd.Client, string) (nbd.Info, error) {
	return nbd.Info{Size: l.size, MultiConn: true}, nil
}

// Open implements nbd.Exports.
func (l *layer) Open(ctx context.Context, c *nbd.Client, name string) (nbd.Disk, nbd.Info, error) {
	info, err := l.Describe(ctx, c, name)
	return l, info, err
}

// runLayered serves a layer and attaches the device with that layer as its only server.
func (a *attachment) runLayered(ctx context.Context) error {
	open := client.Opener{Client: a.Client, At: a.At}
	if a.Backup {
		if err := a.openBackupAnywhere(ctx); err != nil {
			return err
		}
		open = client.Opener{Client: a.Client, Backup: true, At: a.pin, Silence: backupSilence}
	}
	wait := ctx
	cancel := context.CancelFunc(func() {})
	if !a.Wait {
		wait, cancel = context.WithTimeout(ctx, dialWait)
	}
	disk, err := open.Open(wait, a.Volume, a.Servers...)
	cancel()
	if err != nil {
		return fmt.Errorf("attach: %w", err)
	}
	defer disk.Close()
	size, err := disk.Size()
	if err != nil {
		return fmt.Errorf("attach: %w", err)
	}
	l, err := newLayer(func(ctx context.Context) io.ReaderAt { return disk.WithContext(ctx) }, size, a.ChangesDir)
	if err != nil {
		return fmt.Errorf("attach: make the file for changes: %w; name another place with --changes", err)
	}
	defer l.file.Close()
	private, err := os.MkdirTemp("", "blockrepl-attach-")
	if err != nil {
		return fmt.Errorf("attach: %w", err)
	}
	defer os.RemoveAll(private)
	server, err := nbd.NewServer(nbd.Options{Exports: l, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return fmt.Errorf("attach: %w", err)
	}
	path := filepath.Join(private, "nbd")
	ln, err := new(net.ListenConfig).Listen(ctx, "unix", path)
	if err != nil {
		return fmt.Errorf("attach: %w", err)
	}
	var serving sync.WaitGroup
	defer serving.Wait()
	defer server.Close()
	serving.Go(func() { _ = server.Serve(context.Background(), ln) }) // not ctx, because the device may stay in use after ctx is cancelled
	a.Servers = []client.Addr{client.Addr("unix:" + path)}
	return a.run(ctx)
}

// leave detaches the device on exit. With a writable overlay it waits until the device is unused, because the overlay
// disappears with this process.
func (a *attachment) leave() error {
	for {
		err := a.detach()
		if err == nil {
			return nil
		}
		if !a.Writable {
			a.prepareUnattended()
			return err
		}
		names, _ := a.device.users()
		a.logWait(fmt.Sprintf("the device is in use (%s); end that (umount), and this command ends", usersText(names)))
		time.Sleep(checkEvery)
	}
}
