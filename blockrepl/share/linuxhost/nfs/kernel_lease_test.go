package nfs

import (
	"errors"
	"os"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/sim/guesttest"
	"github.com/vishvananda/netlink"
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
		r.Shell("ip link set client11 down")
		s.leave()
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

// awaitSilence returns when the holder has sent nothing for so long that nfsd alone would have expired it.
func (c contest) awaitSilence() {
	running := c.export.(*server)
	c.eventually("the holder has been silent for long", func() bool {
		clients := listClients(c.dir())
		running.mu.Lock()
		defer running.mu.Unlock()
		return slices.ContainsFunc(clients, func(known nfsdClient) bool {
			heardAt := running.leases.contacts[known.id].heardAt
			return known.address.String() == "10.9.0.11" && !heardAt.IsZero() && time.Since(heardAt) > 2*nfsdLease
		})
	})
}

// stall occupies all threads of nfsd until the function that it returns is called. The channel gets that request's result.
func (c contest) stall() (end func(), written chan error) {
	const freeze, thaw = 0xc0045877, 0xc0045878 // FIFREEZE and FITHAW
	writer := c.newClient(13).mount(c.testShare)
	root := int(c.export.(*server).volume.root.Fd())
	c.must(writeByChild(c.dir().nfsd("threads"), "1"))
	c.must(unix.IoctlSetInt(root, freeze, 0))
	written = make(chan error, 1)
	go func() { written <- os.Chmod(writer, 0o775) }()
	return func() { c.must(unix.IoctlSetInt(root, thaw, 0)) }, written
}

func TestKernelLockOutlivesABacklog(t *testing.T) {
	guesttest.Campaign(t)
	onBothKernels(t, guesttest.QEMU, func(r *rig) {
		c := r.newShare(64).serveContest()
		endStall, written := c.stall()
		c.expiryFailsWith(errExpiredByBacklog)
		endStall()
		c.leave()
		c.serve()
		c.isKept()
		r.must(<-written)
	})
}

func TestKernelLockOutlivesABacklogWithoutATakeover(t *testing.T) {
	guesttest.Campaign(t)
	onKernel(t, func(r *rig) {
		c := r.newShare(64).serveContest()
		c.setLease(600)
		r.Shell("ip link set client11 down") // so only the gateway's renewal can precede the rival's request
		endStall, written := c.stall()
		c.awaitLapse()
		attempt := make(chan error, 1)
		go func() { attempt <- tryLock(c.rival) }()
		endStall()
		r.must(<-written)
		c.refuses(attempt)
	})
}

func (c contest) setLease(seconds int) {
	c.request.Share.LeaseSeconds = seconds
	c.must(c.export.Update(c.Context(), c.request.Share))
}

// refuses checks that the rival's attempt fails without a takeover, and that the absent holder has its lock when it returns.
func (c contest) refuses(attempt chan error) {
	c.Helper()
	c.eventually("the rival has an answer", func() bool {
		c.must(c.export.Check())
		return len(attempt) > 0
	})
	if err := <-attempt; err != unix.EAGAIN {
		c.Fatalf("the rival's attempt to lock: got %v, want EAGAIN", err)
	}
	c.Shell("ip link set client11 up")
	c.isKept()
}

func TestKernelLockOutlivesNfsdsOwnLease(t *testing.T) {
	guesttest.Campaign(t)
	onBothKernels(t, guesttest.QEMU, func(r *rig) {
		c := r.newShare(64).serveContest()
		c.setLease(90)
		for _, known := range listClients(c.dir()) {
			if quiet, ok := quietTimes(c.dir(), known.address)[known.connection()]; !ok || quiet > nfsdLease {
				r.Errorf("the connection %v is listed: %t, as quiet for %v", known.connection(), ok, quiet)
			}
		}
		r.Shell("ip link set client11 down")
		c.awaitSilence()
		c.isRenewed()
	})
}

func TestKernelContendedLockSurvivesAnOutageOfTheGateway(t *testing.T) {
	guesttest.Campaign(t)
	onKernel(t, func(r *rig) {
		c := r.newShare(64).serveContest()
		c.export.(*server).Renewed(0)
		c.setAddress(netlink.AddrDel)
		c.awaitSilence()
		r.Shell("ip link set client11 down") // the rival is the first to return
		c.setLease(90)
		c.setAddress(netlink.AddrAdd)
		c.export.(*server).Renewed(time.Hour)
		c.isRenewed()
	})
}

// isRenewed checks that nfsd takes the absent holder for present.
func (c contest) isRenewed() {
	c.Helper()
	for _, known := range listClients(c.dir()) {
		if known.silentFor >= nfsdLease {
			c.Errorf("nobody has renewed the lease of %v for %v", known.address, known.silentFor)
		}
	}
	attempt := make(chan error, 1)
	go func() { attempt <- tryLock(c.rival) }()
	c.refuses(attempt)
}

func TestKernelDeadClientsLockPassesOnWithoutATakeover(t *testing.T) {
	guesttest.Campaign(t)
	onKernel(t, func(r *rig) {
		c := r.newShare(64).serveContest()
		c.setLease(20)                    // so that the gateway renews for a while
		defer runtime.KeepAlive(c.holder) // closing it would hang once its client is dead
		r.Shell("ip link set client11 down")
		c.awaitLapse()
		r.eventually("the rival has the lock", func() bool { return tryLock(c.rival) == nil })
		r.must(c.export.Check())
		if expired := c.export.(*server).Expiries(); len(expired) != 1 || expired[0].Address.String() != "10.9.0.11" {
			r.Errorf("the expired clients are %+v", expired)
		}
	})
}
