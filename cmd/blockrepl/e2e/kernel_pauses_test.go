package e2e

import "testing"

// TestKernelClientPauses measures with the kernel's client and `blockrepl attach`:
//
//	BLOCKREPL_FAILOVERS=50 go test -v ./cmd/blockrepl/e2e -run TestKernelClientPauses/kill
func TestKernelClientPauses(t *testing.T) {
	if failoverRounds() == 0 {
		t.Skip("takes minutes; BLOCKREPL_FAILOVERS=N runs it")
	}
	kernelDir(t, "new")
	f := startFailover(t)
	m := f.n.boot(f.c, "new", "host1")
	v := m.mount(volumeName, "ext4")
	m.endLoad(v.dir)
	m.startLoad(v.dir, steadyLoad)
	f.look = func(begin bool) fsLoadState {
		s := m.loads(false)[v.dir]
		if begin {
			m.loads(true)
		}
		return s
	}
	f.measureAll()
	m.unmount(v)
	f.c.finish()
}
