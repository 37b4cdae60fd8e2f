package volume

import (
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/blockrepl/blockrepl/blockrepl/store/datadir"
)

// Comes from: the process's limit of open files. Does: keeps the volumes from taking the files that the journal, the
// links and the listeners need. Goes to: the refusal of a new volume, or the failure of one that is being opened.

const (
	// filesPerVolume is how many files a volume may keep open: its image, two for its checksums, and one to spare.
	// The spare ones also cover the files that the disks' journals pin, which take at most a sixteenth of the limit.
	filesPerVolume = 4
	// filesForServer caps the open files that a new volume must leave to the rest of the server: half of the limit, but
	// no more than this many.
	filesForServer = 1024
	// filesInReserve caps the open files that an existing volume must leave when it is opened: an eighth of the limit,
	// but no more than this many.
	filesInReserve = 256
)

func openFilesLimit() int {
	var files unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &files); err != nil {
		files.Cur = unix.RLIM_INFINITY
	}
	return int(min(files.Cur, 1<<30))
}

// volumesFor returns how many volumes a server with that limit of open files accepts.
func volumesFor(files int) int {
	return min(datadir.VolumesMax, (files-min(files/2, filesForServer))/filesPerVolume)
}

// CountMax returns how many volumes the server accepts.
func (h *Host) CountMax() int { return volumesFor(openFilesLimit()) }

// CheckCount returns an error if the server can have no further volume.
func (h *Host) CheckCount() error {
	count := len(h.All())
	files := openFilesLimit()
	switch {
	case count >= datadir.VolumesMax:
		return fmt.Errorf("server %s has %d volumes, and can have no more", h.ID, count)
	case count >= volumesFor(files):
		return fmt.Errorf("server %s has %d volumes, and its limit of %d open files allows no more; raise it, as with LimitNOFILE in its unit, and restart the server", h.ID, count, files)
	}
	return nil
}

// checkOpenFiles returns an error if the process has nearly used up its open files, as after a start with a lower
// limit. It opens a file to find out: the kernel hands out the lowest free descriptor, so at least that many files are
// open.
func checkOpenFiles() error {
	lowest, err := unix.Open("/", unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil // opening the image shows whether that matters
	}
	_ = unix.Close(lowest) // nothing was written
	if files := openFilesLimit(); lowest >= files-min(files/8, filesInReserve) {
		return fmt.Errorf("%w: the server needs the rest of its %d open files for itself; raise that limit, as with LimitNOFILE in its unit, and restart the server", unix.EMFILE, files)
	}
	return nil
}
