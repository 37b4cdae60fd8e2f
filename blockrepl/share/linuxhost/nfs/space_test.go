package nfs

import (
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/export"
	"github.com/blockrepl/blockrepl/blockrepl/sim/guesttest"
	"golang.org/x/sys/unix"
)

func TestBlocksForRootAreNotFree(t *testing.T) {
	got := spaceOf(&unix.Statfs_t{Frsize: 1024, Blocks: 100, Bfree: 7, Bavail: 2, Files: 50, Ffree: 20})
	if want := (client.ShareSpace{UsedBytes: 93 << 10, FreeBytes: 2 << 10, UsedInodes: 30, FreeInodes: 20}); *got != want {
		t.Errorf("got %+v, want %+v", *got, want)
	}
}

func TestKernelExportNoticesThatItIsFull(t *testing.T) {
	guesttest.Campaign(t)
	onKernel(t, func(r *rig) {
		s := r.newShare(32)
		s.serve()
		space := s.export.(export.FileServer).Space
		r.eventually("the space is known", func() bool { return space() != nil && space().FreeBytes > 16<<20 })
		r.Shell("! dd if=/dev/zero of=%s/large bs=64k count=1024 oflag=direct", r.newClient(11).mount(s))
		r.eventually("no space is left", func() bool { return space().FreeBytes < 1<<20 })
	})
}
