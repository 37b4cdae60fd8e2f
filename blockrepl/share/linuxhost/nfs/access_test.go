package nfs

import (
	"testing"

	"golang.org/x/sys/unix"
)

// Bug: the share counted as served although nfsd rejected the answer that exports the volume.
func TestOnlyAnotherMountMayBeMissing(t *testing.T) {
	r := rules{path: "/run/share 1/volume"}
	for path, want := range map[string]bool{
		`/run/share\0401/volume`:              false,
		`/run/share\0401/volume\040(deleted)`: false,
		`/run/share\0401/volume/mnt`:          true,
	} {
		if got := r.isAboutRemovedMount(exportCache, "group "+path+"\n", unix.ENOENT); got != want {
			t.Errorf("%s: got %t, want %t", path, got, want)
		}
	}
}
