package usage

import (
	"crypto/sha256"
	"fmt"
	"os"
	"sync"

	"golang.org/x/sys/unix"
)

// Store is a file system or thin pool. It is zero if that cannot be examined.
type Store struct {
	ID      string // see client.DiskStatus.Store
	Total   int64  // bytes
	FileMax int64  // the size of its largest possible file, or 0 if that is larger than any volume
}

// FileSystemOf examines the file system of a directory. It may block.
func FileSystemOf(dir string) Store {
	var st unix.Stat_t
	var fs unix.Statfs_t
	if unix.Stat(dir, &st) != nil || unix.Statfs(dir, &fs) != nil {
		return Store{}
	}
	s := Store{ID: storeID("device", st.Dev), Total: int64(fs.Blocks) * int64(fs.Frsize)}
	switch uint32(fs.Type) {
	case unix.BTRFS_SUPER_MAGIC: // each subvolume has a device number, and only the second half of the id differs
		s.ID = storeID("btrfs", fs.Fsid.Val[0])
	case unix.XFS_SUPER_MAGIC: // a directory with a project quota has a size of its own
		s.ID = storeID("device", st.Dev, fs.Blocks)
	case unix.EXT4_SUPER_MAGIC:
		s.FileMax = int64(fs.Bsize)<<32 - 1<<20
	}
	return s
}

// PoolOf returns the Store for a thin pool of that name, without its size.
func PoolOf(name string) Store { return Store{ID: storeID("pool", name)} }

// bootID is the same for all processes and containers that share a kernel, and with it its device numbers.
var bootID = sync.OnceValue(func() string {
	if id, err := os.ReadFile("/proc/sys/kernel/random/boot_id"); err == nil {
		return string(id)
	}
	host, _ := os.Hostname() // it still tells most hosts apart
	return host
})

func storeID(parts ...any) string {
	sum := sha256.Sum256(fmt.Appendln([]byte(bootID()), parts...))
	return fmt.Sprintf("%x", sum[:8])
}
