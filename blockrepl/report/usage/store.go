package usage

import (
	"crypto/sha256"
	"fmt"
	"os"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/store/image"
	"golang.org/x/sys/unix"
)

// Store identifies the file system or LVM thin pool behind a disk, and gives its size. It is zero if the file system
// cannot be examined.
type Store struct {
	ID      string // equal for disks that share the file system or pool, even across the servers of one host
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
	s := Store{ID: storeID("device", image.FileSystemID(&st, &fs)), Total: int64(fs.Blocks) * int64(fs.Frsize)}
	switch uint32(fs.Type) {
	case unix.XFS_SUPER_MAGIC: // An XFS directory with a project quota has its own size, so the size is part of the id.
		s.ID = storeID("device", st.Dev, fs.Blocks)
	case unix.EXT4_SUPER_MAGIC:
		s.FileMax = int64(fs.Bsize)<<32 - 1<<20
	}
	return s
}

// PoolOf returns the Store for a thin pool of that name, without its size.
func PoolOf(name string) Store { return Store{ID: storeID("pool", name)} }

// bootID returns an id that is the same for all processes and containers that share a kernel, and so share its device
// numbers.
var bootID = sync.OnceValue(func() string {
	if id, err := os.ReadFile("/proc/sys/kernel/random/boot_id"); err == nil {
		return string(id)
	}
	host, _ := os.Hostname() // without a boot id, the host name still tells most hosts apart
	return host
})

func storeID(parts ...any) string {
	sum := sha256.Sum256(fmt.Appendln([]byte(bootID()), parts...))
	return fmt.Sprintf("%x", sum[:8])
}
