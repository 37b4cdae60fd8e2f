package image

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/blockrepl/blockrepl/journal/record"
)

func TestUnreadableBlocksAreNotLent(t *testing.T) {
	im := sparse(t, 4*folioMax)
	im.reflinks.on.Store(true)
	bad := record.Extent{Hi: block}
	im.bad.replace(bad, &DamageError{Unreadable: []record.Extent{bad}, Cause: syscall.EIO})
	for off, want := range map[int64]bool{0: false, 2 * folioMax: true} {
		f := im.Lend([]record.Extent{{Lo: off, Hi: off + folioMax}}, im.osFile().fileSystem)
		if got := f != nil; got != want {
			t.Errorf("the extent at %d is lent: %v, want %v", off, got, want)
		}
		im.EndLoan(f)
	}
}

// Bug: a new descriptor does not see a lost write that a Copier has seen, so a snapshot got the stale blocks.
func TestNothingIsLentAfterACopierHasSeenALostWrite(t *testing.T) {
	const size, poolBytes = 1 << 20, 96 << 20
	pool, dir := tmpfs(t, poolBytes), t.TempDir()
	backing, filler := filepath.Join(pool, "backing"), filepath.Join(pool, "filler")
	succeed(t, os.WriteFile(backing, nil, 0o600), os.Truncate(backing, 320<<20))
	dev := loopOver(t, backing)
	if exec.Command("mkfs.xfs", "-q", dev).Run() != nil || syscall.Mount(dev, dir, "xfs", 0, "") != nil {
		t.Skip("needs to make and mount XFS")
	}
	t.Cleanup(func() { succeed(t, syscall.Unmount(dir, 0)) })
	im := at(t, Options{Path: filepath.Join(dir, "image"), Size: size, Create: true, ReflinkFrom: dir})
	c := NewCopier(at(t, Options{Path: filepath.Join(dir, "clone"), Size: size, Create: true}), im, false)
	defer c.Close()

	_ = os.WriteFile(filler, make([]byte, poolBytes), 0o600) // stops when the pool is full
	applyAll(t, im, write(0, fill(size, 1)))
	if _, err := c.share(0, size); err == nil {
		t.Fatal("the full pool has lost no write")
	}
	succeed(t, os.Remove(filler))
	f := im.Lend([]record.Extent{{Hi: size}}, im.osFile().fileSystem)
	defer im.EndLoan(f)
	if f != nil {
		t.Error("the blocks of the lost write are lent")
	}
	if im.Sync() == nil {
		t.Error("the sync has missed the lost write")
	}
}

// Bug: a snapshot that had reflinked one MiB kept the whole extent of a preallocated image allocated.
func TestBtrfsSharesNothingWithTheJournalAndItsSubvolumesAreOne(t *testing.T) {
	const size = 1 << 20
	backing, dir := filepath.Join(t.TempDir(), "backing"), t.TempDir()
	succeed(t, os.WriteFile(backing, nil, 0o600), os.Truncate(backing, 256<<20))
	dev := loopOver(t, backing)
	if exec.Command("mkfs.btrfs", "-q", dev).Run() != nil || syscall.Mount(dev, dir, "btrfs", 0, "") != nil {
		t.Skip("needs to make and mount btrfs")
	}
	t.Cleanup(func() { succeed(t, syscall.Unmount(dir, 0)) })
	im := at(t, Options{Path: filepath.Join(dir, "image"), Size: size, Create: true, ReflinkFrom: dir})
	applyAll(t, im, write(0, fill(size, 1)))
	f := im.Lend([]record.Extent{{Hi: size}}, im.osFile().fileSystem)
	defer im.EndLoan(f)
	if lent := f != nil; lent || im.Reflinks() || CanWriteOnce(im.path, dir) == nil {
		t.Errorf("the image lends: %v, and reflinks writes: %v", lent, im.Reflinks())
	}
	subvolume := filepath.Join(dir, "subvolume")
	succeed(t, CanReflink(im.path, dir), exec.Command("btrfs", "subvolume", "create", subvolume).Run())
	if a, b := SpaceNeedOf(dir, 0).FileSystem, SpaceNeedOf(subvolume, 0).FileSystem; a != b {
		t.Errorf("the subvolumes have the file systems %d and %d", a, b)
	}
}
