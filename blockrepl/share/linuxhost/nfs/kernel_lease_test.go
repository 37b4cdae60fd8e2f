package nfs

import (
	"errors"
	"os"
	"runtime"
	"slices"
	"testing"

	"github.com/blockrepl/blockrepl/blockrepl/sim/guesttest"
	"golang.org/x/sys/unix"
)

// contest is a served share on which client 11 holds a lock, and client 12 has the same file open.
type contest struct {
	*testShare
	holderDir, rivalDir string
	holder, rival       *os.File
}

func (s *testShare) serveContest() contest {
	s.serve()
	c := contest{testShare: s, holderDir: s.newClient(11).mount(s), rivalDir: s.newClient(12).mount(s)}
	c.rival = s.open(c.rivalDir + "/lock")
	c.holder = s.open(c.holderDir + "/lock")
	s.must(tryLock(c.holder))
	return c
}

// awaitLapse returns the holder's id once nfsd would give its lock away.
func (c contest) awaitLapse() (id string) {
	c.eventually("the holder's lease has lapsed", func() bool {
		return slices.ContainsFunc(listClients(c.dir()), func(known nfsdClient) bool {
			id = known.id
			return known.lapsed && known.address.String() == "10.9.0.11"
		})
	})
	return id
}

// expiryFailsWith expires the holder as a rival's request would, whose timing a test cannot control.
func (c contest) expiryFailsWith(want error) {
	control := c.dir().nfsd("clients", c.awaitLapse(), "ctl")
	go writeByChild(control, "expire") // it hangs until the withdrawal
	c.eventually("the export fails", func() bool { return c.export.Check() != nil })
	if err := c.export.Check(); !errors.Is(err, want) {
		c.Fatalf("got %v, want %v", err, want)
	}
}

func (c contest) isKept() {
	c.Helper()
	c.visit(c.holderDir, c.rivalDir)
	c.isLockedAgainst(c.holder, c.rival)
}

func TestKernelLockOutlivesAnAbsenceDuringATakeover(t *testing.T) {
	guesttest.Campaign(t)
	onKernel(t, func(r *rig) {
		s := r.newShare(64)
		s.request.Share.LeaseSeconds = 0
		c := s.serveContest()
		if got := r.Shell("cat '%s'", s.dir().nfsd("nfsv4leasetime")); got != "90" {
			r.Errorf("nfsd's lease is %s", got)
		}
		r.Shell("ip link set client11 down")
		s.leave()
		s.request.Share.LeaseSeconds = int(testLease.Seconds()) // the holder still goes by the earlier one
		s.serve()
		r.visit(c.rivalDir)
		running := s.export.(*server)
		r.eventually("the holder has been away for long", func() bool {
			running.mu.Lock()
			defer running.mu.Unlock()
			return running.grace.reachedFor > 2*testLease || running.grace.givenUp
		})
		r.Shell("ip link set client11 up")
		c.isKept()
		running.mu.Lock()
		defer running.mu.Unlock()
		if g := running.grace; g.reachedFor >= g.wait {
			r.Errorf("the grace period has not ended with the last client's return: %+v", g)
		}
	})
}

func TestKernelLockOutlivesABacklog(t *testing.T) {
	const freeze, thaw = 0xc0045877, 0xc0045878 // FIFREEZE and FITHAW
	guesttest.Campaign(t)
	onBothKernels(t, guesttest.QEMU, func(r *rig) {
		c := r.newShare(64).serveContest()
		writer := r.newClient(13).mount(c.testShare)
		root := int(c.export.(*server).volume.root.Fd())
		r.must(writeByChild(c.dir().nfsd("threads"), "1")) // so that one request occupies all threads
		r.must(unix.IoctlSetInt(root, freeze, 0))
		written := make(chan error, 1)
		go func() { written <- os.Chmod(writer, 0o775) }()
		c.expiryFailsWith(errExpiredByBacklog)
		r.must(unix.IoctlSetInt(root, thaw, 0))
		c.leave()
		c.serve()
		c.isKept()
		r.must(<-written)
	})
}

func TestKernelLockOutlivesAShortRenewal(t *testing.T) {
	guesttest.Campaign(t)
	onKernel(t, func(r *rig) {
		s := r.newShare(64)
		s.request.Share.LeaseSeconds = 0
		s.request.Share.ShortRenewal = true
		c := s.serveContest()
		r.Shell("ip link set client11 down")
		c.expiryFailsWith(errExpiredEarly)
		s.leave()
		r.Shell("ip link set client11 up")
		s.serve()
		c.isKept()
	})
}

func TestKernelDeadClientsLockPassesOnWithoutATakeover(t *testing.T) {
	guesttest.Campaign(t)
	onKernel(t, func(r *rig) {
		c := r.newShare(64).serveContest()
		defer runtime.KeepAlive(c.holder) // closing it would hang once its client is dead
		r.Shell("ip link set client11 down")
		c.awaitLapse()
		r.eventually("the rival has the lock", func() bool { return tryLock(c.rival) == nil })
		r.must(c.export.Check())
		if expired := c.export.(*server).ClientLeases().Expired; len(expired) != 1 || expired[0].Address.String() != "10.9.0.11" {
			r.Errorf("the expired clients are %+v", expired)
		}
	})
}
