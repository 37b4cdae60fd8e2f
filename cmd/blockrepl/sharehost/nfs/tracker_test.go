package nfs

import (
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/cmd/blockrepl/internal/guesttest"
)

// Kernels differ in when they accept an answer to an upcall. An nfsd that has not got the list of clients lets every client
// reclaim, and waits for the whole of graceTimeMax.
func TestKernelsOfDebianTakeTheListOfClients(t *testing.T) {
	guesttest.Campaign(t)
	for _, kernel := range []string{guesttest.QEMU, guesttest.QEMUOld} {
		t.Run(kernel, func(t *testing.T) {
			onOtherKernel(t, guesttest.Kernel{Name: kernel}, func(r *rig) {
				s := r.newShare(64)
				s.serve()
				a := r.newClient(11).mount(s)
				b := r.newClient(12).mount(s)
				rival := r.open(b + "/lock")
				holder := r.open(a + "/lock")
				r.must(tryLock(holder))

				s.crash()
				s.serve()
				began := time.Now()
				r.visit(a, b)
				r.isLockedAgainst(holder, rival)
				r.Logf("the takeover paused locking for %v", time.Since(began).Round(time.Millisecond))
				const tracking = "NFSD: Using nfsdcld client tracking operations."
				if got := r.Shell("dmesg | grep -o 'NFSD: Using .* tracking .*' | uniq"); got != tracking {
					r.Errorf("the kernel has logged %q, want only %q", got, tracking)
				}
			})
		})
	}
}
