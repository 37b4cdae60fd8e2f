package nfs

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/export"
	"github.com/blockrepl/blockrepl/blockrepl/sim/guesttest"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

func TestKernelLocksAndUncommittedWritesSurviveTakeovers(t *testing.T) {
	onKernel(t, func(r *rig) {
		rpcbindWasAsked := r.listenAsRpcbind()
		s := r.newShare(64)
		s.serve()
		if rpcbindWasAsked() {
			r.Error("nfsd has connected to the host's rpcbind")
		}
		a := r.newClient(11).mount(s)
		b := r.newClient(12).mount(s)
		rival := r.open(b + "/lock")
		holder := r.open(a + "/lock")
		r.must(tryLock(holder))

		// The writer is another process, because each program that this one starts would commit the file when it closes its copy.
		data := bytes.Repeat([]byte("a"), 2<<20)
		writer := exec.Command("xfs_io", "-f", a+"/uncommitted")
		commands, err := writer.StdinPipe()
		r.must(err)
		r.must(writer.Start())
		fmt.Fprintln(commands, "pwrite -b 1m -S 0x61 0 2m\nsync_range -w -a 0 0\nopen -f", a+"/written")
		r.eventually("the server has the writes", func() bool {
			_, err := os.Stat(s.dir().volume() + "/written")
			return err == nil
		})

		s.crash()
		s.start()
		if got, _ := os.ReadFile(s.dir().volume() + "/uncommitted"); bytes.Equal(got, data) {
			r.Fatal("the crash has lost nothing, so the test shows nothing")
		}
		s.withdraw() // a second takeover before any client has returned
		s.serve()
		r.visit(a, b)
		r.isLockedAgainst(holder, rival)
		r.must(commands.Close())
		r.must(writer.Wait())
		r.holds(s.dir().volume()+"/uncommitted", data)
	})
}

func TestKernelPlannedMoveRepeatsNoRequestAndAwaitsNoIdleClient(t *testing.T) {
	guesttest.Campaign(t)
	onKernel(t, func(r *rig) {
		s := r.newShare(64)
		s.serve()
		r.newClient(13).mount(s) // it has nothing to reclaim
		a := r.newClient(11).mount(s)
		b := r.newClient(12).mount(s)
		rival := r.open(b + "/lock")
		holder := r.open(a + "/lock")
		r.must(tryLock(holder))

		var rounds atomic.Int64
		ctx, stop := context.WithCancel(r.Context())
		defer stop()
		failed := make(chan error, 1)
		go func() {
			var err error
			for err == nil && ctx.Err() == nil {
				err = errors.Join(os.Mkdir(a+"/d", 0o755), os.Rename(a+"/d", a+"/e"), unix.Rmdir(a+"/e"))
				rounds.Add(1)
			}
			failed <- err
		}()
		for range 5 {
			enough := rounds.Load() + 3
			r.eventually("the load runs", func() bool { return rounds.Load() > enough || len(failed) > 0 })
			began := time.Now()
			s.leave()
			s.serve()
			if missing, _ := s.export.(*server).ledger.missing(); len(missing) > 2 {
				r.Errorf("awaited are %v", missing)
			}
			r.visit(a, b)
			r.isLockedAgainst(holder, rival)
			r.Logf("the move paused locking for %v", time.Since(began).Round(time.Millisecond))
		}
		stop()
		r.must(<-failed)
	})
}

func TestKernelGracePeriodWaitsOneLeaseForAbsentClients(t *testing.T) {
	guesttest.Campaign(t)
	onKernel(t, func(r *rig) {
		s := r.newShare(64)
		other := r.newShare(64)
		s.serve()
		other.serve()
		client := r.newClient(11)
		a := client.mount(s)
		elsewhere := client.mount(other)
		b := r.newClient(12).mount(s)
		rival := r.open(a + "/lock")
		holder := r.open(b + "/lock")
		defer runtime.KeepAlive(holder) // closing it would hang once its client is dead
		r.must(tryLock(holder))
		takeOver := func(what string) time.Duration {
			s.crash()
			s.serve()
			began := time.Now()
			r.visit(a)
			opened := make(chan error, 1)
			go func() { opened <- os.WriteFile(a+"/"+what, nil, 0o644) }()
			r.eventually("the grace period ends", func() bool { return !s.inGrace() })
			grace := time.Since(began)
			r.must(<-opened)
			r.Logf("%s: the grace period took %v, and opening a file %v", what, grace.Round(time.Millisecond), time.Since(began).Round(time.Millisecond))
			return grace
		}

		takeOver("with an idle client")
		r.isLockedAgainst(holder, rival)

		r.Shell("ip link set client12 down")
		s.crash()
		s.serve()
		r.visit(a)
		r.open(elsewhere + "/during the other share's grace period").Close()
		if !s.inGrace() {
			r.Error("one share's grace period has stalled another share")
		}
		if took := takeOver("with a dead client"); took < testLease || took > 3*testLease {
			r.Errorf("a dead client was awaited for %v", took)
		}
		r.must(tryLock(rival))
		if clients := s.export.(*server).ledger.current().Clients; len(clients) != 1 {
			r.Errorf("the next takeover would await %v", clients)
		}
		if expired := s.export.(*server).Expiries(); len(expired) != 1 || expired[0].Address.String() != "10.9.0.12" {
			r.Errorf("the expired clients are %+v", expired)
		}

		// This client's host answers ARP, but its NFS does not get through.
		c := r.newClient(14).mount(s)
		another := r.open(c + "/another lock")
		defer runtime.KeepAlive(another)
		r.must(tryLock(another))
		r.Shell("ip -n client14 rule add ipproto tcp blackhole")
		if took := takeOver("with a late client"); took < testLease || took > 3*testLease {
			r.Errorf("a late client was awaited for %v", took)
		}
	})
}

func TestKernelContendedLockSurvivesAnOutageWithoutRenewals(t *testing.T) {
	guesttest.Campaign(t)
	onBothKernels(t, guesttest.QEMU, func(r *rig) {
		idle := r.newShare(64)
		s := r.newShare(64)
		idle.serve()
		s.serve()
		r.newClient(13).mount(idle)
		a := r.newClient(11).mount(s)
		b := r.newClient(12).mount(s)
		rival := r.open(b + "/lock")
		holder := r.open(a + "/lock")
		r.must(tryLock(holder))
		beginOutage := func(s *testShare) {
			s.export.(export.LeaseWatcher).Renewed(0)
			s.setAddress(netlink.AddrDel)
		}
		beginOutage(idle)
		go writeByChild(idle.dir().nfsd("clients", listClients(idle.dir())[0].id, "ctl"), "expire") // it hangs if the export fails
		r.eventually("a client without locks is removed", func() bool {
			r.must(idle.export.Check())
			return len(idle.export.(*server).ledger.current().Clients) == 0
		})

		// The rest of loopback must work, because nfsd calls rpcbind there when it stops.
		r.Shell("nsenter --net='%s' ip route add prohibit %s table local", s.dir().namespace(), renewalAddress.Addr())
		beginOutage(s)
		r.eventually("the leases have expired", func() bool {
			courtesy := r.Shell("cat '%s'/*/info | grep -c courtesy || true", s.dir().nfsd("clients"))
			return courtesy == "2" || s.export.Check() != nil // before Linux 5.19 nfsd removes such clients at once
		})

		// The rival is the first to return.
		r.Shell("ip link set client11 down")
		s.setAddress(netlink.AddrAdd)
		s.export.(export.LeaseWatcher).Renewed(time.Hour)
		attempt := make(chan error, 1)
		go func() { attempt <- tryLock(rival) }()
		r.eventually("the export fails", func() bool { return s.export.Check() != nil || len(attempt) > 0 })
		if s.export.Check() == nil {
			r.Fatalf("the rival's attempt to lock has ended with %v", <-attempt)
		}
		s.leave()
		// The withdrawal once forgot the holder, in one run of seven under QEMU, because nfsd was just removing it.
		if clients := s.export.(*server).ledger.current().Clients; len(clients) != 2 {
			r.Fatalf("the next gateway would await only %v", clients)
		}
		r.Shell("ip link set client11 up")
		s.serve()
		r.visit(a, b)
		if err := <-attempt; err != unix.EAGAIN {
			r.Errorf("the rival's attempt to lock: got %v, want EAGAIN", err)
		}
		r.isLockedAgainst(holder, rival)
		// Linux logs a request for a lock that was running during a takeover as a lost lock. Only the rival has made such a
		// request, and it never had a lock.
		r.Shell("! dmesg -c | grep -v 'server-of-client12: lost 1 locks' | grep -E 'BUG:|WARNING:|lost [0-9]+ locks'")
	})
}

func TestKernelAdmitsOnlyAllowedClientsOfVersions41And42(t *testing.T) {
	guesttest.Campaign(t)
	onKernel(t, func(r *rig) {
		s := r.newShare(64)
		share := &s.request.Share
		share.Allow = []netip.Prefix{netip.MustParsePrefix("10.9.0.11/32")}
		s.serve()
		allowed := r.newClient(11)
		stranger := r.newClient(12)
		if _, err := allowed.tryMount(s, "vers=4.0"); err != unix.EPROTONOSUPPORT {
			r.Errorf("version 4.0: got %v", err)
		}
		if _, err := stranger.tryMount(s, "vers=4.2"); !errors.Is(err, os.ErrPermission) {
			r.Errorf("a stranger: got %v", err)
		}
		a, err := allowed.tryMount(s, "vers=4.1")
		r.must(err)
		r.must(os.Mkdir(a+"/by root", 0o755))

		share.Allow = []netip.Prefix{netip.MustParsePrefix("10.9.0.12/32")}
		share.RootSquash = true
		r.must(s.export.Update(r.Context(), *share))
		r.must(os.Mkdir(stranger.mount(s)+"/by nobody", 0o755))
		if got := r.Shell("cd '%s'; stat -c %%u by*", s.dir().volume()); got != "65534\n0" {
			r.Errorf("the owners are %q", got)
		}
		if err := os.Mkdir(a+"/too late", 0o755); !errors.Is(err, os.ErrPermission) {
			r.Errorf("a client that is no longer allowed: got %v", err)
		}

		relayed := r.newShare(64)
		relayed.request.Share.Address = netip.Prefix{}
		relayed.request.Share.Port = 20490
		relayed.serve()
		relay := testClient{rig: r, name: "relay", namespace: relayed.export.Listener().Namespace}
		path, err := relay.tryMount(relayed, "vers=4.2,noresvport")
		r.must(err)
		r.must(os.Mkdir(path+"/through loopback", 0o755))
	})
}

func TestKernelServesClientsBehindARouterAndOnItsOwnHost(t *testing.T) {
	guesttest.Campaign(t)
	onKernel(t, func(r *rig) {
		r.newClient(2) // the router
		r.Shell(`modprobe -q ipv6 || true; ip netns add far; ip -n client2 link add eth1 up type veth peer name eth0 netns far
			printf 'a add 10.8.0.1/24 dev eth1\na add fd08::1/64 dev eth1 nodad\na add fd09::2/64 dev eth0 nodad\n' | ip -n client2 -batch -
			ip netns exec client2 sh -c 'cd /proc/sys/net; echo 1 >ipv4/ip_forward; echo 1 >ipv6/conf/all/forwarding'
			printf 'l set eth0 up\na add 10.8.0.5/24 dev eth0\na add fd08::5/64 dev eth0 nodad\nr add default via 10.8.0.1\nr add default via fd08::1\n' | ip -n far -batch -
			printf 'a add fd09::1/64 dev lan nodad\nr add default via 10.9.0.2\nr add fd08::/64 via fd09::2\n' | ip -batch -
			echo 1 >/proc/sys/net/ipv4/conf/all/rp_filter`)
		for _, tt := range []struct{ address, near, far string }{
			{"10.9.0.201/24", "10.9.0.1/32", "10.8.0.5/32"},
			{"fd09::202/64", "fd09::1/128", "fd08::5/128"},
		} {
			s := r.newShare(64)
			s.request.Share.Address = netip.MustParsePrefix(tt.address)
			s.request.Share.Allow = []netip.Prefix{netip.MustParsePrefix(tt.near), netip.MustParsePrefix(tt.far)}
			s.serve()
			far := testClient{rig: r, name: "far", namespace: "/run/netns/far"}.mount(s)
			near := testClient{rig: r, name: "near"}.mount(s)
			rival := r.open(far + "/lock")
			holder := r.open(near + "/lock")
			r.must(tryLock(holder))
			s.leave()
			s.serve()
			r.visit(near, far)
			r.isLockedAgainst(holder, rival)
		}
	})
}
