package diskstest

import (
	"io/fs"
	"path/filepath"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/blockrepl/blockrepl/blockrepl/store/disks"
	"github.com/blockrepl/blockrepl/journal"
)

// Host is a disks.Host whose drives hold journals too. A test that wraps one must embed this type, and not disks.Host.
type Host interface {
	disks.Host
	// JournalOptions puts a journal on the drive that is now mounted at its directory, if there is one. It sets FS, and
	// makes Dir relative to the mount point.
	JournalOptions(journal.Options) journal.Options
}

func (h host) JournalOptions(o journal.Options) journal.Options {
	if d, rest := h.on(o.Dir); d != nil {
		o.Dir = rest
		o.FS = Inject(sizedFS{d.Files().FS, d}, d.enterJournal)
	}
	return o
}

// Inject returns a file system that asks inject before each call to inner. Unlike errorfs.Wrap, it includes the write-ahead
// logs that pebble uses again.
func Inject(inner vfs.FS, inject errorfs.InjectorFunc) vfs.FS {
	return faultyFS{errorfs.Wrap(inner, inject), inject}
}

type faultyFS struct {
	*errorfs.FS
	inject errorfs.InjectorFunc
}

func (f faultyFS) ReuseForWrite(oldname, newname string, c vfs.DiskWriteCategory) (vfs.File, error) {
	file, err := f.FS.ReuseForWrite(oldname, newname, c)
	if err != nil {
		return nil, err
	}
	return errorfs.WrapFile(file, errorfs.InjectorFunc(func(op errorfs.Op) error {
		op.Path = newname
		return f.inject(op)
	})), nil
}

// sizedFS reports the size and the free space of a drive. It refuses no write for lack of space, because the journals of
// tests have no ballast. A journal refuses records by itself when it sees too little free space.
type sizedFS struct {
	vfs.FS
	d *Drive
}

func (f sizedFS) GetDiskUsage(string) (vfs.DiskUsage, error) {
	free := f.d.free()
	return vfs.DiskUsage{AvailBytes: uint64(free), TotalBytes: uint64(f.d.size), UsedBytes: uint64(f.d.size - free)}, nil
}

// enterJournal applies the drive's faults to a call of a journal.
func (d *Drive) enterJournal(op errorfs.Op) error {
	kind := dataCalls
	syncs := op.Kind == errorfs.OpFileSync || op.Kind == errorfs.OpFileSyncData || op.Kind == errorfs.OpFileSyncTo
	if syncs && strings.HasSuffix(op.Path, ".log") {
		kind = logSyncs
	}
	if err := d.enter(!syncs && op.Kind.ReadOrWrite() == errorfs.OpIsWrite, kind); err != nil {
		return &fs.PathError{Op: "use", Path: op.Path, Err: err}
	}
	return nil
}

// JournalBytes returns the length of the files of all journals on the drive.
func (d *Drive) JournalBytes() int64 { return journalBytes(d.Files().FS, "/") }

func journalBytes(mem vfs.FS, dir string) (bytes int64) {
	names, _ := mem.List(dir) // a directory that was just removed holds nothing
	for _, name := range names {
		path := filepath.Join(dir, name)
		switch st, err := mem.Stat(path); {
		case err != nil:
		case st.IsDir():
			bytes += journalBytes(mem, path)
		case strings.Contains(path, "/journal/"):
			bytes += st.Size()
		}
	}
	return bytes
}
