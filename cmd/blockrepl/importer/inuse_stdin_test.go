package importer

import (
	"io"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// Bug: `volume import - < disk.img` skipped the checks that `volume import disk.img` makes.
func TestRedirectedDiskMustNotBeInUse(t *testing.T) {
	disk := sample(2 << 20)
	path := write(t, "disk", disk)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	open := func(flags int) *os.File {
		f, err := os.OpenFile(path, flags, 0)
		must(err)
		t.Cleanup(func() { f.Close() })
		return f
	}
	redirected := func() From { return From{Name: "-", Stdin: open(os.O_RDONLY)} }
	checkCopy(t, redirected(), disk)

	own := open(os.O_RDWR)
	_, err := own.Seek(1<<20, io.SeekStart)
	must(err)
	checkCopy(t, From{Name: "-", Format: Raw, Stdin: own}, disk[1<<20:])
	must(own.Close())

	qemu := open(os.O_RDONLY)
	start := func() {
		must(unix.FcntlFlock(qemu.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_RDLCK, Start: 101, Len: 1}))
	}
	if r, err := receive(t.Context(), redirected(), 0, start); err == nil || !strings.Contains(err.Error(), "changed while it was read") || r.front {
		t.Errorf("QEMU starts during the copy: got %v, want a failure before the front is written", err)
	}
	checkRefused(t, redirected(), "in use")
}
