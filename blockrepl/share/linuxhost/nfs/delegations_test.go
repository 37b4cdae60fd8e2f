package nfs

import (
	"os"
	"testing"

	"github.com/vishvananda/netlink"
)

// allowLeases makes the guest look like a host that has not been a gateway before.
func (r *rig) allowLeases() { r.Helper(); r.must(writeValue(leasesSetting, "1")) }

func areLeasesOff() bool {
	value, _ := os.ReadFile(leasesSetting)
	return string(value) == "0\n"
}

// With delegations, the holder did not reclaim its lock, and the rival got it too.
func TestKernelUncontendedLockSurvivesAGatewayThatRefusesDelegations(t *testing.T) {
	onKernel(t, func(r *rig) {
		s := r.newShare(64)
		s.serve()
		a := r.newClient(11).mount(s)
		b := r.newClient(12).mount(s)
		holder := r.open(a + "/lock")
		r.must(tryLock(holder))

		s.leave()
		r.allowLeases()
		s.start()
		// nfsd delegates no file that is open on its host. That stands for a recent recall, which one kernel cannot show.
		local := r.open(s.dir().volume() + "/lock")
		s.setAddress(netlink.AddrAdd)
		r.visit(a, b)
		r.eventually("the grace period ends", func() bool { return !s.inGrace() })
		r.must(local.Close())
		r.isLockedAgainst(holder, r.open(b+"/lock"))
	})
}

// With delegations, the rival missed the grace period, and the holder lost its lock.
func TestKernelTwoClientsReclaimOneFileOnAFreshGateway(t *testing.T) {
	onKernel(t, func(r *rig) {
		s := r.newShare(64)
		s.serve()
		a := r.newClient(11).mount(s)
		b := r.newClient(12).mount(s)
		r.must(writeValue(leasesSetting, "0")) // a recall now would keep this kernel from delegating the file later
		holder := r.open(a + "/lock")
		rival := r.open(b + "/lock")
		r.must(tryLock(holder))

		s.leave()
		r.allowLeases()
		s.serve()
		if !areLeasesOff() {
			r.Error("nfsd has started with file leases")
		}
		r.visit(a, b)
		r.isLockedAgainst(holder, rival)

		r.allowLeases()
		r.eventually("the gateway has turned the leases off again", areLeasesOff)
	})
}
