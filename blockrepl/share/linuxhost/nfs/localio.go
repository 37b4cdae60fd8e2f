package nfs

import (
	"net"
	"net/netip"
	"os"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/share/notice"
)

// With CONFIG_NFS_LOCALIO, a client on the gateway's own host reads and writes the volume's file system directly. It then
// gets that file system's errors at a takeover, instead of waiting for the next gateway.
//
// One share cannot prevent that. nfsd always answers the RPC program by which the client finds out that it is local,
// whatever the network namespace and the enabled versions, and admits the direct access by the same export as the calls
// over TCP. The only switch is the client's, and it applies to all NFS mounts of the host. So the operator must decide.

// localIOSwitch exists if the module nfs is loaded and has LOCALIO.
const localIOSwitch = "/sys/module/nfs/parameters/localio_enabled"

// warnOfLocalIO keeps a notice while one of the clients bypasses the network.
func (s *server) warnOfLocalIO(clients []nfsdClient) {
	var own []net.Addr
	if enabled, _ := os.ReadFile(localIOSwitch); string(enabled) == "Y\n" {
		own, _ = net.InterfaceAddrs() // after an error the next round tries again
	}
	notice.While(s.log, hasLocalClient(clients, own), "this host mounts the share with LOCALIO, so its programs can get I/O errors at a takeover; "+
		"write N to the file, and set the module option nfs.localio_enabled=N", "file", localIOSwitch)
}

// hasLocalClient ignores loopback, because all clients of a share with a port come from there.
func hasLocalClient(clients []nfsdClient, own []net.Addr) bool {
	return slices.ContainsFunc(own, func(a net.Addr) bool {
		prefix, err := netip.ParsePrefix(a.String())
		isClient := func(c nfsdClient) bool { return c.address.Unmap() == prefix.Addr() }
		return err == nil && !prefix.Addr().IsLoopback() && slices.ContainsFunc(clients, isClient)
	})
}
