package image

import (
	"bytes"
	"path/filepath"
	"runtime"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"
)

// copyAll returns the number of ranges that it took.
func copyAll(t testing.TB, to, from *Image) (ranges int) {
	t.Helper()
	c := NewCopier(to, from, false)
	defer c.Close()
	for off := int64(0); off < from.Size(); ranges++ {
		var err error
		if off, err = c.Next(off, from.Size()); err != nil {
			t.Fatal(err)
		}
	}
	succeed(t, to.Sync())
	return ranges
}

func TestCopyKeepsHolesSumsAndDamage(t *testing.T) {
	const size, far = 1 << 40, 1 << 39
	from, to := summed(sparse(t, size)), summed(sparse(t, size))
	applyAll(t, from, write(block, fill(3*block, 1)), write(4*block, fill(1<<20, 0)), write(far, fill(block, 2)))
	rot(t, from, 2*block)
	if n := copyAll(t, to, from); n > 10 {
		t.Errorf("it took %d ranges", n)
	}
	p := make([]byte, 4*block)
	wantDamage(t, to.ReadAt(p, 0), blocks(2, 3))
	if err := to.ReadAt(p[:block], far); err != nil || !bytes.Equal(p[:block], fill(block, 2)) {
		t.Errorf("the last block differs: %v", err)
	}
	if u, err := to.Usage(); err != nil || u.Allocated > 64*block {
		t.Errorf("the copy takes %d bytes: %v", u.Allocated, err)
	}
}

func TestCopyOnXFSSharesFewExtentsAtATime(t *testing.T) {
	const size, extents = 64 << 20, 3 * extentsMost
	dir := xfs(t)
	open := func(name string) *Image {
		return summed(at(t, Options{Path: filepath.Join(dir, name), Size: size, Create: true}))
	}
	from, to, model := open("from"), open("to"), make([]byte, size)
	changes := []Change{write(size/2, fill(size/2, 7))}
	for i := range int64(extents) {
		changes = append(changes, write(2*i*block, fill(block, byte(1+i%200))))
	}
	applyAll(t, from, changes...)
	replay(model, changes)
	succeed(t, from.Sync())
	before, _ := from.Usage()
	if n := copyAll(t, to, from); n < extents/extentsMost {
		t.Errorf("%d extents were shared in %d calls", extents, n)
	}
	if after, _ := from.Usage(); before.Free-after.Free > size/16 {
		t.Errorf("the copy takes %d bytes", before.Free-after.Free)
	}
	applyAll(t, from, write(0, fill(size, 9)))
	wantWhole(t, to, model)
}

// A clone with a single copy could not repair the block afterwards.
func TestPlainCopyRepairsTheSourceFirst(t *testing.T) {
	const size = 1 << 20
	from, to, model := summed(sparse(t, size)), summed(sparse(t, size)), fill(size, 1)
	applyAll(t, from, write(0, model))
	rot(t, from, 2*block)
	from.repair = func(d *DamageError) bool {
		done, _ := from.Restore(model[:block], d.Wrong[0].Lo)
		return done
	}
	c := NewCopier(to, from, false)
	defer c.Close()
	c.shares = false
	_, err := c.Next(0, size)
	succeed(t, err)
	wantWhole(t, to, model)
}

// refuseSyncFileRange makes that call return ENOSYS to the test's goroutine, whose thread ends with the test.
func refuseSyncFileRange(t *testing.T) {
	runtime.LockOSThread()
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // the number of the call
		{Code: unix.BPF_JMP | unix.BPF_JEQ, K: unix.SYS_SYNC_FILE_RANGE, Jf: 1},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ERRNO | uint32(unix.ENOSYS)},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW},
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	succeed(t, unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0))
	if _, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, 0, uintptr(unsafe.Pointer(&program))); errno != 0 {
		t.Skipf("needs seccomp: %v", errno)
	}
}

// Bug: a clone failed where the kernel or a sandbox lacks sync_file_range.
func TestWriteBackAndCopyWorkWithoutSyncFileRange(t *testing.T) {
	const size = 2 * CopyStep
	from, to, model := summed(sparse(t, size)), summed(sparse(t, size)), fill(size, 1)
	refuseSyncFileRange(t)
	applyAll(t, from, append(everyOtherBlock(backlogLeast), write(0, model))...)
	if more, err := from.WriteBackSome(); more || err != nil {
		t.Errorf("writeback: got %v, %v, want false, nil", more, err)
	}
	copyAll(t, to, from)
	wantWhole(t, to, model)
}
