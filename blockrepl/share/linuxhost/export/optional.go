package export

import (
	"context"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/share/election"
)

// LateListener is an Export whose server can only start to listen while the host has the share's address.
type LateListener interface {
	// Listen must be called whenever the address has appeared, and before it is announced. It does nothing if the server
	// listens already, and never waits for the device.
	Listen() error
}

// ConnectionCloser is a Kind that can close its clients' connections while the device hangs.
//
// Removing the address does not end a connection. IPv6 keeps sending from a removed address, and IPv4 sends what it has
// queued if the address returns. So the errors of a disconnected device could still reach a client.
type ConnectionCloser interface {
	// CloseConnections must be called before the device is disconnected. It closes the connections to the share with this
	// serial, also those of an earlier process, and accepts no new ones. It never waits for the device.
	CloseConnections(serial, dir string) error
}

// Drainer is an Export whose clients must not send a request again that has been executed.
type Drainer interface {
	// Drain must be called in a planned move, while the host still has the share's address. It makes new requests wait, and
	// returns when the running ones have been answered, or after a second. Only Withdraw may follow it.
	Drain(ctx context.Context)
}

// LeaseWatcher is an Export whose clients have leases, so that it must know when they could not reach it.
type LeaseWatcher interface {
	// Renewed must be called whenever clients have been let in for the time of a lease. It never waits.
	Renewed(lease time.Duration)
	// Expiries is that of gateway.Holding.
	Expiries() []election.Expiry
}

// FileServer is an Export that has a file system.
type FileServer interface {
	// Space is that of gateway.Holding.
	Space() *client.ShareSpace
}
