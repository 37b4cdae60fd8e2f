package journal

import (
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// smallDisk is a file system in memory that can be full.
type smallDisk struct {
	vfs.FS
	t     testing.TB
	size  atomic.Int64 // bytes
	quota atomic.Int64 // bytes, or 0; GetDiskUsage does not show it
}

func (d *smallDisk) used() (sum int64) {
	names, err := d.List("journal")
	if err != nil {
		return 0 // not made yet
	}
	for _, n := range names {
		if i, err := d.Stat(d.PathJoin("journal", n)); err == nil {
			sum += i.Size()
		}
	}
	return sum
}

func (d *smallDisk) GetDiskUsage(string) (vfs.DiskUsage, error) {
	used, size := d.used(), d.size.Load()
	return vfs.DiskUsage{AvailBytes: uint64(max(0, size-used)), TotalBytes: uint64(size), UsedBytes: uint64(used)}, nil
}

func (d *smallDisk) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := d.FS.Create(name, c)
	if err != nil {
		return nil, err
	}
	return &smallDiskFile{f, d}, nil
}

func (d *smallDisk) ReuseForWrite(from, to string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := d.FS.ReuseForWrite(from, to, c)
	if err != nil {
		return nil, err
	}
	return &smallDiskFile{f, d}, nil
}

type smallDiskFile struct {
	vfs.File
	disk *smallDisk
}

func (f *smallDiskFile) Write(p []byte) (int, error) {
	if f.disk.used()+int64(len(p)) > f.disk.size.Load() {
		return 0, syscall.ENOSPC
	}
	if err := f.disk.checkQuota(len(p)); err != nil {
		return 0, err
	}
	return f.File.Write(p)
}

func (f *smallDiskFile) WriteAt(p []byte, off int64) (int, error) {
	if err := f.disk.checkQuota(len(p)); err != nil {
		return 0, err
	}
	return f.File.WriteAt(p, off)
}

func (d *smallDisk) checkQuota(bytes int) error {
	if quota := d.quota.Load(); quota > 0 && d.used()+int64(bytes) > quota {
		return syscall.EDQUOT
	}
	return nil
}
