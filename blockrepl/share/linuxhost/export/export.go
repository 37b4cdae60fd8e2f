// Package export describes what the three kinds of shares have in common: each makes a server of the Linux kernel export
// a block device. Packages nfs, iscsi and nvme implement it, and package linuxhost uses it.
package export

import (
	"context"
	"net/netip"

	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
)

// Kind is one of the kernel's servers.
type Kind interface {
	// Check returns why this host cannot export the share, and names the missing module or package.
	Check(share gateway.Share) error
	// Start exports the device. After an error, Withdraw removes what Start has made so far.
	Start(ctx context.Context, request Request) (Export, error)
	// Withdraw removes whatever Start has made for the share with this serial, also in an earlier process, and however
	// far that Start got. It removes nothing else. The share's address is gone by then. If the volume is lost, the device
	// is disconnected too, so that its requests fail instead of hanging.
	Withdraw(ctx context.Context, serial, dir string) error
}

// Request is what a Kind needs in order to export a share.
type Request struct {
	Share  gateway.Share
	Device string        // such as /dev/nbd3
	Dir    string        // an empty directory of this share, which outlives the process but not a reboot
	State  gateway.State // what must survive a takeover, and has no place on the volume
	// IsAllZeroes reports whether the volume has never been written, or holds only zeroes.
	IsAllZeroes func(ctx context.Context) (bool, error)
}

// Export is a running export.
type Export interface {
	// Listener returns where the export waits for clients.
	Listener() Listener
	// Update applies a change of who may use the share, or a new size, which the device has already.
	Update(ctx context.Context, share gateway.Share) error
	// Check returns an error if the export has stopped working. It never waits for the device.
	Check() error
}

// Listener is where an export waits for clients.
type Listener struct {
	// Address is the share's floating address and its port, in the host's network. For a share with a port in place of an
	// address it is on loopback in Namespace, and package linuxhost relays the connections of allowed clients there.
	Address   netip.AddrPort
	Namespace string // the path of a network namespace; "" for the host's
}
