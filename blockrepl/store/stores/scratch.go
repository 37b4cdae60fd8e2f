package stores

import (
	"fmt"
	"os"

	"github.com/blockrepl/blockrepl/blockrepl/snapshot"
	"golang.org/x/sys/unix"
)

// Scratch creates an unnamed file beside the old contents. Not every file system supports that. The file's calls end when
// the disk is given up, because the stop of a volume waits for them, and all links wait for that stop.
func (st *Store) Scratch() (snapshot.Scratch, error) {
	file, err := acquire(st.gate, func() (scratchFile, error) {
		fd, err := unix.Open(st.SnapshotDir, unix.O_TMPFILE|unix.O_RDWR|unix.O_CLOEXEC, 0o600)
		if err != nil {
			return scratchFile{}, err
		}
		return scratchFile{os.NewFile(uintptr(fd), st.SnapshotDir)}, nil
	})
	switch {
	case err != nil:
		return nil, fmt.Errorf("make a file without a name in %s: %w", st.SnapshotDir, err)
	case st.IsData():
		return file, nil
	}
	return gatedScratch{gatedFile{file, st.scratchGate}, file}, nil
}

type scratchFile struct{ *os.File }

func (f scratchFile) Ahead(off, n int64) {
	if raw, err := f.SyscallConn(); err == nil { // unlike Fd, this may overlap Close
		_ = raw.Control(func(fd uintptr) { _ = unix.Fadvise(int(fd), off, n, unix.FADV_WILLNEED) }) // it is a hint
	}
}

type gatedScratch struct {
	gatedFile
	scratch scratchFile
}

func (f gatedScratch) Truncate(size int64) error {
	return do(f.gate, func() error { return f.scratch.Truncate(size) })
}

func (f gatedScratch) Ahead(off, n int64) {
	_ = f.gate.Run(func() { f.scratch.Ahead(off, n) }) // the next read reports the error
}
