package nfs

import (
	"errors"
	"net"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// Bug: a share added interfaces and filters to the host, and its packets bypassed the host's routing rules and firewall.
func TestKernelShareLeavesTheHostsNetworkAloneAndObeysItsRules(t *testing.T) {
	onKernel(t, func(r *rig) {
		client := r.newClient(11)
		barred := r.newClient(12)
		r.Shell("ip rule add priority 10 table local; ip rule delete priority 0; ip rule add priority 5 from 10.9.0.12 prohibit")
		const describe = "ls /sys/class/net; /sbin/tc qdisc"
		before := r.Shell(describe)
		s := r.newShare(64)
		s.serve()
		r.must(os.Mkdir(client.mount(s)+"/through the relay", 0o755))
		if got := r.Shell(describe); got != before {
			r.Errorf("the host had\n%s\nand now has\n%s", before, got)
		}
		r.Shell("! ip netns exec %s timeout 2 bash -c ': <>/dev/tcp/10.9.0.201/2049'", barred.name)
		if clients := listClients(s.dir()); len(clients) != 1 || clients[0].address.String() != "10.9.0.11" || clients[0].port >= 1024 {
			r.Errorf("nfsd sees the clients %+v, want the client's own address and port", clients)
		}

		// nfsd admits renewalAddress whatever the share's rules say.
		conn, err := net.DialTCP("tcp", &net.TCPAddr{IP: renewalAddress.Addr().AsSlice()}, net.TCPAddrFromAddrPort(s.export.Listener().Address))
		if err == nil {
			defer conn.Close()
			err = callRenewals(conn, []nfsdClient{{}}, func() {})
		}
		if !errors.Is(err, unix.ECONNRESET) && !errors.Is(err, unix.EPIPE) {
			r.Errorf("a program of the host at %v: got %v, want a reset", renewalAddress.Addr(), err)
		}
	})
}

func TestKernelShareNeedsItsPortOnlyAtItsOwnAddress(t *testing.T) {
	onKernel(t, func(r *rig) {
		s := r.newShare(64)
		hostsOwn, err := net.Listen("tcp", ":2049")
		r.must(err)
		if err := s.kind.Check(s.request.Share); err == nil || !strings.Contains(err.Error(), "/etc/nfs.conf") {
			r.Errorf("beside a server on all addresses: got %v, want a refusal", err)
		}
		r.must(hostsOwn.Close())
		hostsOwn, err = net.Listen("tcp", "10.9.0.1:2049")
		r.must(err)
		defer hostsOwn.Close()
		s.serve()
		r.must(s.kind.Check(s.request.Share))
	})
}
