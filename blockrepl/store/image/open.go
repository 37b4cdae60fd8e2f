package image

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/blockrepl/blockrepl/blockrepl/base/atomicfile"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Options selects the image to open.
type Options struct {
	// Path names a regular file or block device. With OpenFile it is only a label.
	Path string
	// Size of the volume in bytes, a multiple of 512. Zero means the size of the file or device.
	Size int64
	// Create creates a sparse file if Path is missing or empty (as a crash during Create leaves it), if MayCreate
	// allows it.
	Create bool
	// OnCreate, when set, is called before Create creates a file or adopts an existing empty one. Open returns
	// its error.
	OnCreate func(empty bool) error
	// Grow allows a file shorter than Size, after a crash between a resize and the next Sync; otherwise Open
	// returns ErrSize, because the missing end held data.
	Grow bool
	// Thin, when set, is the thin device at Path. ThinIsNew is set if it was created for this call.
	Thin      Thin
	ThinIsNew bool
	// OpenFile, when set, provides the File instead of opening Path. Size is required then, and the File is
	// responsible for locks and holes.
	OpenFile func() (File, error)
	// SyncDir, when set, makes a directory's entries durable. It is called if OpenFile returns an empty file,
	// which counts as new. Without it, nothing is synced.
	SyncDir func(dir string) error
	// ReflinkFrom is the directory of the files that Change.From names. If it is "", or the image cannot share
	// blocks with files there, all changes are copied.
	ReflinkFrom string
	// OnReflinkRefused, when set, is called once if the file system turns out to refuse reflinks after all.
	OnReflinkRefused func(error)
	// OnDamage, when set, reports damaged blocks that are found while changes are applied, which no reader would
	// report. It runs in the goroutine that calls Apply, without the image's locks. If waiting is true, ReadBefore has
	// found the damage: the function may Repair it before it returns, and the read is then retried once. Otherwise a
	// partial write has left blocks marked as bad, and the function should return at once.
	OnDamage func(damage *DamageError, waiting bool)
	// Mend, when set, is called to repair the damaged blocks that ReadAt or ReadUnlessHole has found. It runs without
	// the image's locks. If it returns true, the read is tried again.
	Mend func(damage *DamageError) bool

	asOnZFS bool // makes tests track holes in a holeMap, as on ZFS
}

// Open opens an image for this process alone. It returns ErrInUse, naming the current user; ErrSize if the image
// is too small; and fs.ErrNotExist if it is missing and Create is not set. Nothing is written before all checks
// have passed.
func Open(o Options) (*Image, error) {
	im := &Image{path: o.Path, onDamage: o.OnDamage, repair: o.Mend}
	if o.Size < 0 || o.Size > record.MaxSize || o.Size%sector != 0 || o.Size == 0 && (o.Create || o.OpenFile != nil) {
		return nil, im.wrap("open", record.Extent{}, fmt.Errorf("%w: size %d: must be a multiple of %d, from %d to %d",
			ErrRange, o.Size, sector, sector, int64(record.MaxSize)))
	}
	var err error
	if o.OpenFile != nil {
		err = im.openFile(&o)
	} else {
		err = im.openPath(&o)
	}
	if err != nil {
		return nil, im.wrap("open", record.Extent{}, err)
	}
	im.reflinks.on.Store(o.ReflinkFrom != "" && im.writesOnce(o.ReflinkFrom))
	im.reflinks.refused = o.OnReflinkRefused
	return im, nil
}

func (im *Image) openFile(o *Options) error {
	f, err := o.OpenFile()
	if err != nil {
		return err
	}
	d, err := openPlain(f, o.Size)
	if err != nil {
		return errors.Join(err, f.Close())
	}
	im.disk = d
	im.blank = d.end == 0
	if im.blank && o.SyncDir != nil {
		if err := o.durable(f, o.SyncDir); err != nil {
			return errors.Join(err, f.Close())
		}
	}
	im.size.Store(o.Size)
	return nil
}

func (im *Image) openPath(o *Options) error {
	st, err := os.Stat(o.Path)
	switch {
	case errors.Is(err, fs.ErrNotExist) && o.Create:
		return im.createFile(o)
	case err != nil:
		return err
	case st.Mode().IsRegular():
		return im.openRegular(o)
	case st.Mode()&fs.ModeDevice != 0 && st.Mode()&fs.ModeCharDevice == 0:
		return im.openDevice(o)
	}
	if st.IsDir() {
		return errors.New("is a directory: must be a regular file or a block device")
	}
	return errors.New("is of another kind: must be a regular file or a block device")
}

// MayCreate returns an error if path is on the /dev file system, which is in memory and lost at the next
// boot. Such a path names a missing device. /dev/shm is a separate file system and is allowed.
func MayCreate(path string) error {
	dir, err := filepath.Abs(filepath.Dir(path))
	if err != nil {
		return err
	}
	if to, err := os.Readlink(path); err == nil { // follow a dangling link; this ends, because a link loop is never reported as missing
		if !filepath.IsAbs(to) {
			to = filepath.Join(dir, to)
		}
		return MayCreate(to)
	}
	for { // find the nearest existing directory, since /dev/VG may be missing too
		real, err := filepath.EvalSymlinks(dir)
		if err == nil {
			dir = real
			break
		}
		if !errors.Is(err, fs.ErrNotExist) || dir == "/" {
			return nil // creating the file will report the problem
		}
		dir = filepath.Dir(dir)
	}
	var dev, at unix.Stat_t
	if dir != "/dev" && !strings.HasPrefix(dir, "/dev/") || unix.Stat("/dev", &dev) != nil || unix.Stat(dir, &at) != nil || dev.Dev != at.Dev {
		return nil
	}
	return fmt.Errorf("%w: no device %s, and no file is made below /dev, where the next boot would lose it: attach or activate the device, or correct the name", fs.ErrNotExist, path)
}

// Fits returns ErrSize if the file or device at path is smaller than size bytes. It opens nothing for writing.
// It accepts a file that Open would extend: a missing or empty one, or any with grow (Options.Grow).
func Fits(path string, size int64, grow bool) error {
	st, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if st.Mode().IsRegular() {
		if have := st.Size(); have > 0 && have < size && !grow {
			return tooSmall("file", have, size)
		}
		return nil
	}
	if st.Mode()&fs.ModeDevice == 0 || st.Mode()&fs.ModeCharDevice != 0 {
		return nil // Open reports the wrong type; opening a FIFO would block
	}
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	have, err := deviceSize(int(f.Fd()))
	if err == nil && have < size {
		err = tooSmall("device", have, size)
	}
	return err
}

func tooSmall(what string, have, size int64) error {
	return fmt.Errorf("%w: the %s has %d bytes, the volume %d", ErrSize, what, have, size)
}

// createFile creates and locks a new image file. It removes the file if a later step fails.
func (im *Image) createFile(o *Options) (err error) {
	if err := DirThere(o.Path); err != nil {
		return err
	}
	if err := o.onCreate(false); err != nil {
		return err
	}
	f, err := os.OpenFile(o.Path, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	locked := false
	defer func() {
		if err == nil {
			return
		}
		if locked { // without the lock, the file belongs to another process by now
			err = errors.Join(err, os.Remove(o.Path))
		}
		err = errors.Join(err, f.Close())
	}()
	if err := lockFile(f, o.Path); err != nil {
		return err
	}
	locked = true
	return im.useNew(f, o)
}

func (o *Options) onCreate(empty bool) error {
	if err := MayCreate(o.Path); err != nil || o.OnCreate == nil {
		return err
	}
	return o.OnCreate(empty)
}

// useNew durably extends the empty file f to the volume's size, and makes it the image's backing store.
func (im *Image) useNew(f *os.File, o *Options) error {
	if err := f.Truncate(o.Size); err != nil {
		return fmt.Errorf("make it %d bytes long: %w", o.Size, err)
	}
	if err := o.durable(f, atomicfile.Host{}.SyncDir); err != nil {
		return err
	}
	d := &file{f: f, fd: int(f.Fd()), size: o.Size, block: 1}
	if o.asOnZFS || d.onZFS() {
		d.holes = &holeMap{}
	}
	im.use(d)
	im.created = true
	im.blank = true
	return nil
}

// durable syncs a new file and its directory entry.
func (o *Options) durable(f interface{ Sync() error }, syncDir func(dir string) error) error {
	if err := f.Sync(); err != nil {
		return err
	}
	return syncDir(filepath.Dir(o.Path))
}

func (im *Image) openRegular(o *Options) (err error) {
	f, err := os.OpenFile(o.Path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, f.Close())
		}
	}()
	if err := lockFile(f, o.Path); err != nil {
		return err
	}
	st, err := f.Stat() // after locking, because another process may have truncated it until then
	if err != nil {
		return err
	}
	if st.Size() == 0 && o.Create {
		if err := o.onCreate(true); err != nil {
			return err
		}
		return im.useNew(f, o)
	}
	d := &file{f: f, fd: int(f.Fd()), size: o.Size, block: 1}
	if o.Size == 0 {
		d.size = st.Size() / sector * sector
	}
	switch {
	case d.size == 0:
		return fmt.Errorf("%w: the file is empty; name a size", ErrSize)
	case st.Size() >= d.size:
	case !o.Grow:
		return tooSmall("file", st.Size(), d.size)
	default:
		if err := d.truncate(d.size); err != nil {
			return fmt.Errorf("make it %d bytes long: %w", d.size, err)
		}
	}
	if o.asOnZFS || d.onZFS() {
		d.holes = loadHoleMap(d, holeMapPatience)
	}
	to, hole, err := d.segment(0, d.size)
	if err != nil {
		return err
	}
	im.use(d)
	im.blank = hole && to == d.size
	return nil
}

// openDevice opens a block device exclusively: O_EXCL fails while the device is mounted, part of another device, or
// held by another process.
func (im *Image) openDevice(o *Options) (err error) {
	f, err := os.OpenFile(o.Path, os.O_RDWR|unix.O_EXCL, 0)
	if errors.Is(err, unix.EBUSY) {
		return fmt.Errorf("%w by %s", ErrInUse, deviceHolder(o.Path))
	}
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, f.Close())
		}
	}()
	fd := int(f.Fd())
	have, err := deviceSize(fd)
	if err != nil {
		return err
	}
	block, err := unix.IoctlGetInt(fd, unix.BLKSSZGET)
	if err != nil {
		return fmt.Errorf("ask for the device's block size: %w", err)
	}
	d := &file{f: f, fd: fd, device: true, size: o.Size, block: int64(max(block, sector))}
	if o.Size == 0 {
		d.size = have / sector * sector
	}
	if have < d.size || d.size == 0 {
		return tooSmall("device", have, d.size)
	}
	im.use(d)
	if o.Thin == nil {
		return nil
	}
	direct, err := os.OpenFile(o.Path, os.O_RDONLY|unix.O_DIRECT, 0)
	if err != nil {
		return err
	}
	return im.useThin(d, &file{f: direct, fd: int(direct.Fd())}, o)
}

func (im *Image) use(d *file) {
	dropCache(d.fd)
	d.probe()
	d.adapt()
	if !d.device {
		d.loadAllocation()
		limitCopyOnWrite(d.fd)
	}
	im.disk = d
	im.size.Store(d.size)
}

// dropCache evicts the pages that the kernel considers clean. These include pages whose writeback failed in
// the previous run, which hold data that never reached the disk; a resync or zero scan that trusted them
// would not repair it (Rebello et al., "Can Applications Recover from fsync Failures?", USENIX ATC 2020). The
// call is only advice, and there is no fallback.
func dropCache(fd int) {
	_ = unix.Fadvise(fd, 0, 0, unix.FADV_DONTNEED)
}

func deviceSize(fd int) (int64, error) {
	var n uint64
	if err := ioctl(fd, unix.BLKGETSIZE64, unsafe.Pointer(&n)); err != nil {
		return 0, fmt.Errorf("ask for the device's size: %w", err)
	}
	return int64(min(n, record.MaxSize)), nil
}
