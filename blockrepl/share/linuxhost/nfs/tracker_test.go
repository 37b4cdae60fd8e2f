package nfs

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/sim/guesttest"
)

// Debian's kernels refuse a client's name until the upcall is read to its end, which User-mode Linux 7.2 does not. When the
// gateway ignored that refusal, a takeover paused the clients for the whole grace period, and they lost their locks.
func TestKernelsOfDebianTakeTheListOfClients(t *testing.T) {
	guesttest.Campaign(t)
	for _, kernel := range []string{guesttest.QEMU, guesttest.QEMUOld} {
		t.Run(kernel, func(t *testing.T) {
			onGivenKernel(t, guesttest.Kernel{Name: kernel}, func(r *rig) {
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
				if took := time.Since(began); took > 3*testLease {
					r.Errorf("the takeover has paused locking for %v", took)
				}
				const tracking = "NFSD: Using nfsdcld client tracking operations."
				if got := r.Shell("dmesg | grep -o 'NFSD: Using .* tracking .*' | uniq"); got != tracking {
					r.Errorf("the kernel has logged %q, want only %q", got, tracking)
				}
			})
		})
	}
}

func TestKernelThatRefusesTheListOfClientsEndsTheExport(t *testing.T) {
	guesttest.Campaign(t)
	onGivenKernel(t, guesttest.Kernel{Name: guesttest.QEMU}, func(r *rig) {
		r.Shell("modprobe nfsd")
		request := r.newShare(64).request
		log := slog.New(slog.NewTextHandler(r.Output(), nil))
		s, err := newServer(log, request)
		r.must(err)
		// The kernel refuses a client without a name. The test sets the ledger itself, because loadLedger refuses that too.
		s.ledger = &ledger{state: request.State, saved: savedState{Clients: []savedClient{{}}}}
		s.network, err = makeNetwork(s.dir, request.Share.Address.Addr())
		r.must(err)

		startErr := s.startNfsd()
		if err := s.Check(); startErr == nil || err == nil || !strings.Contains(err.Error(), "send the list of clients") {
			r.Errorf("the start has ended with %v, and the export has failed with %v", startErr, err)
		}
		r.must(withdraw(log, s.dir, s))
	})
}
