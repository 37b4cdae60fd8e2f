package objstore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/atomicfile"
	"github.com/blockrepl/blockrepl/journal/record"
)

// files is a Store in a directory, on a local disk or a shared mount.
type files struct {
	root string
}

const (
	// unfinished is the name prefix of temporary files.
	unfinished = ".part-"
	// unfinishedFor is the age at which a temporary file counts as left by a crash.
	unfinishedFor = 24 * time.Hour
	// writeBytes and listed are the batch sizes for writing and listing. Each batch counts as progress.
	writeBytes = 1 << 20
	listed     = 1000
)

func (f *files) String() string { return "file://" + f.root }

// MayKeepVersions implements Store.
func (f *files) MayKeepVersions() bool { return false }

func (f *files) path(name string) string { return filepath.Join(f.root, filepath.FromSlash(name)) }

func (f *files) Put(ctx context.Context, name string, b []byte, once bool) error {
	_, err := run(ctx, f.root, func(moved keepalive) (struct{}, error) { return struct{}{}, f.store(name, b, once, moved) })
	return f.failed("store", name, err)
}

func (f *files) store(name string, b []byte, once bool, moved keepalive) error {
	path := f.path(name)
	if once {
		if _, err := os.Lstat(path); err == nil {
			return ErrExists
		}
	}
	dir := filepath.Dir(path)
	if err := f.makeDir(dir); err != nil {
		return err
	}
	return f.put(dir, path, b, once, moved)
}

// failed adds the operation and the object's name to err.
func (f *files) failed(what, name string, err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, fs.ErrExist), errors.Is(err, ErrExists):
		return ErrExists
	case errors.Is(err, ErrSilent):
		return fmt.Errorf("%s %s in %s: %w", what, name, f, err)
	}
	return fmt.Errorf("%s %s: %w", what, name, err)
}

// put writes a file atomically, through a temporary file. It cannot use atomicfile.Write, which allows one writer per
// path and always replaces. Servers on several hosts may store the same object at once, so each needs a temporary name
// of its own, and with once only the first may succeed.
func (f *files) put(dir, path string, b []byte, once bool, moved keepalive) error {
	tmp, err := os.CreateTemp(dir, unfinished)
	if err != nil {
		return err
	}
	defer os.Remove(tmp.Name()) // by then the temporary name is a second link to the object, or left over from a failure
	for len(b) > 0 && err == nil {
		var n int
		n, err = tmp.Write(b[:min(len(b), writeBytes)])
		b = b[n:]
		moved()
	}
	if err == nil {
		f.passToOwner(tmp.Chown)
		err = tmp.Chmod(f.access() & 0o666)
	}
	if err == nil {
		err = tmp.Sync()
	}
	if err = errors.Join(err, tmp.Close()); err != nil {
		return err
	}
	if once {
		err = os.Link(tmp.Name(), path)
	} else {
		err = os.Rename(tmp.Name(), path)
	}
	if err != nil {
		return err
	}
	return syncDir(dir)
}

// makeDir creates a directory below the root. The root must exist, so that nothing is written to an empty
// mount point.
func (f *files) makeDir(dir string) error {
	if _, err := os.Stat(dir); err == nil {
		return nil
	}
	if err := f.checkRoot(); err != nil {
		return err
	}
	var made []string
	for d := dir; d != f.root; d = filepath.Dir(d) {
		if _, err := os.Stat(d); errors.Is(err, fs.ErrNotExist) {
			made = append(made, d)
		}
	}
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return err
	}
	for _, d := range made {
		f.passToOwner(func(uid, gid int) error { return os.Lchown(d, uid, gid) })
	}
	if mode := f.access(); mode != privateMode {
		for _, d := range made { // override the umask
			// ErrPermission means that another server has just created the directory.
			if err := os.Chmod(d, mode); err != nil && !errors.Is(err, fs.ErrPermission) {
				return err
			}
		}
	}
	for dir != f.root {
		dir = filepath.Dir(dir)
		if err := syncDir(dir); err != nil {
			return err
		}
	}
	return nil
}

// passToOwner gives what root has created to the archive's owner. Otherwise a command under sudo would leave objects that
// the servers cannot read.
func (f *files) passToOwner(chown func(uid, gid int) error) {
	var st syscall.Stat_t
	if os.Geteuid() == 0 && syscall.Stat(f.root, &st) == nil && st.Uid != 0 {
		_ = chown(int(st.Uid), int(st.Gid)) // a mount that refuses this, such as NFS with root_squash, chooses owners itself
	}
}

// privateMode is the mode of directories that only one user writes.
const privateMode fs.FileMode = 0o750

// access returns the mode for new directories. It inherits the root's write permissions, because the servers'
// user IDs may differ between hosts and NFS goes by ID.
func (f *files) access() fs.FileMode {
	st, err := os.Stat(f.root)
	if err != nil {
		return privateMode
	}
	mode := privateMode
	if st.Mode()&0o020 != 0 {
		mode |= 0o070 | st.Mode()&fs.ModeSetgid
	}
	if st.Mode()&0o002 != 0 && st.Mode()&fs.ModeSticky == 0 {
		mode |= 0o007
	}
	return mode
}

// checkRoot returns an error unless the root exists.
func (f *files) checkRoot() error {
	_, err := os.Stat(f.root)
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%w: %s: is its disk mounted?", errUnmounted, f.root)
	}
	return err
}

var errUnmounted = errors.New("the archive's directory does not exist")

func syncDir(dir string) error { return atomicfile.Host{}.SyncDir(dir) }

func (f *files) Get(ctx context.Context, name string, bytesMax int) ([]byte, error) {
	b, err := run(ctx, f.root, func(moved keepalive) ([]byte, error) { return f.read(name, bytesMax, moved) })
	return b, f.failed("read", name, err)
}

func (f *files) read(name string, bytesMax int, moved keepalive) ([]byte, error) {
	file, err := os.Open(f.path(name))
	if errors.Is(err, fs.ErrNotExist) {
		if err := f.checkRoot(); err != nil {
			return nil, err
		}
		return nil, ErrMissing
	}
	if err != nil {
		return nil, err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return nil, err
	}
	return readAll(keepaliveReader{file, moved}, bytesMax, info.Size())
}

// keepaliveReader signals progress on every read.
type keepaliveReader struct {
	io.Reader
	moved keepalive
}

func (s keepaliveReader) Read(p []byte) (int, error) {
	n, err := s.Reader.Read(p)
	if n > 0 {
		s.moved()
	}
	return n, err
}

// readAll reads an object of at most bytesMax bytes. size is a hint.
func readAll(r io.Reader, bytesMax int, size int64) ([]byte, error) {
	into := bytes.NewBuffer(record.Uncleared(int(max(0, min(size, int64(bytesMax)))) + bytes.MinRead)[:0]) // MinRead avoids a final reallocation
	_, err := into.ReadFrom(io.LimitReader(r, int64(bytesMax)+1))
	b := into.Bytes()
	if err == nil && len(b) > bytesMax {
		return nil, fmt.Errorf("%w: it has more than %d bytes", ErrCorrupt, bytesMax)
	}
	return b, err
}

func (f *files) List(ctx context.Context, dir, after string, visit func(Object) error) error {
	list, err := run(ctx, f.root, func(moved keepalive) ([]Object, error) { return f.list(dir, after, moved) })
	if err != nil {
		return f.failed("list", dir, err)
	}
	for _, o := range list {
		if err := visit(o); err != nil {
			return err
		}
	}
	return nil
}

func (f *files) list(dir, after string, moved keepalive) (list []Object, err error) {
	if err := f.checkRoot(); err != nil {
		return nil, err
	}
	d, err := os.Open(f.path(dir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer d.Close()
	for {
		some, err := d.ReadDir(listed)
		for _, e := range some {
			if e.Name() <= after {
				continue
			}
			if o, ok, err := f.object(dir, e); err != nil {
				return nil, err
			} else if ok {
				list = append(list, o)
			}
		}
		moved()
		if errors.Is(err, io.EOF) {
			slices.SortFunc(list, func(a, b Object) int { return strings.Compare(a.Name, b.Name) })
			return list, nil
		}
		if err != nil {
			return nil, err
		}
	}
}

// Dirs implements Store.
func (f *files) Dirs(ctx context.Context, dir string) ([]string, error) {
	list, err := run(ctx, f.root, func(keepalive) (list []string, err error) {
		if err := f.checkRoot(); err != nil {
			return nil, err
		}
		entries, err := os.ReadDir(f.path(dir))
		if errors.Is(err, fs.ErrNotExist) {
			return nil, nil
		}
		for _, e := range entries {
			if e.IsDir() {
				list = append(list, e.Name())
			}
		}
		return list, err
	})
	return list, f.failed("list", dir, err)
}

func (f *files) object(dir string, e fs.DirEntry) (o Object, ok bool, err error) {
	info, err := e.Info()
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return o, false, nil
	case err != nil:
		return o, false, err
	case !info.Mode().IsRegular():
		return o, false, nil
	case strings.HasPrefix(e.Name(), unfinished):
		if time.Since(info.ModTime()) > unfinishedFor {
			_ = os.Remove(filepath.Join(f.path(dir), e.Name())) // the next listing retries
		}
		return o, false, nil
	}
	return Object{Name: e.Name(), Bytes: info.Size(), Time: info.ModTime()}, true, nil
}

func (f *files) Delete(ctx context.Context, name string) error {
	_, err := run(ctx, f.root, func(keepalive) (struct{}, error) { return struct{}{}, os.Remove(f.path(name)) })
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return f.failed("delete", name, err)
}
