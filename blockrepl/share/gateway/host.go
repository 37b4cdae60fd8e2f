package gateway

import (
	"context"
	"net/netip"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/share/election"
)

// Share is all that a gateway must know in order to export a volume.
type Share = election.Definition

// Host is the machine on which a gateway runs. Package linuxhost implements it for Linux, and the simulator has its own.
// Calls for different shares may run at the same time.
type Host interface {
	// CleanUp withdraws whatever an earlier process of this gateway has left, and nothing else. It is repeated until it
	// succeeds, and the other methods may be called meanwhile. Check must then fail for the shares that are not withdrawn yet.
	CleanUp(ctx context.Context) error
	// Check returns why this host cannot serve the share, or nil. It changes nothing, and is cheap enough to repeat every second.
	Check(share Share) error
	// Probe reports which of the addresses answer on the share's network, this host included. It waits for about half a
	// second at most. It is never called for a share with a port.
	Probe(ctx context.Context, share Share, addresses []netip.Addr) (Reach, error)
	// FindStranger returns the hardware address of another host that answers at the share's address, or "". It takes a
	// fraction of a second, and is never called for a share with a port.
	FindStranger(ctx context.Context, share Share) (string, error)
	// Take attaches the volume under the client name, and returns once the takeover has committed. After an error nothing
	// is left to release.
	Take(ctx context.Context, share Share, clientName string) (Holding, error)
}

// Reach is what a host has found out about a share's network.
type Reach struct {
	Own      netip.Addr   // the host's own address on that network
	Carrier  bool         // the link to that network is up
	Answered []netip.Addr // those of the probed addresses that answered
}

// Holding is a volume that a gateway has taken. Renew, Silence, Check, Connections and Expiries never wait for the
// volume, and may be called while another method hangs. Export, Update and Release run one at a time. Their context is
// canceled only after Silence, and only to give the volume up; they must then return soon. The requests of a lost device
// must hang, and not fail, until Release.
type Holding interface {
	// Tenure returns the text of client.Tenure.Save, by which the volume's master tells whether this holding still lasts.
	Tenure() string
	// Lost is closed when a server has refused the device because another client has the volume.
	Lost() <-chan struct{}
	// Export starts the kernel's server for the volume. Clients cannot reach that server before Renew.
	Export(ctx context.Context, share Share, state State) error
	// Update applies a new size, or a change of who may use the share.
	Update(ctx context.Context, share Share) error
	// Check returns an error if the export has stopped working, for example because its file system has failed.
	Check() error
	// Renew lets clients reach the export for the time of the lease. The kernel ends the lease by itself, at most a second
	// late, so a gateway that hangs loses its address too.
	// If the address was absent, Renew announces it, and makes the clients of the earlier
	// connections reconnect at once.
	Renew(lease time.Duration, earlier []Connection) error
	// Silence ends the lease now.
	Silence() error
	// SetCutOff tells whether the host misses its clients, or has none. If so, the export answers the next client only after
	// the host has found no stranger at the address. It never waits for the volume.
	SetCutOff(cutOff bool)
	// Connections returns the connections that clients have to the export.
	Connections() ([]Connection, error)
	// Expiries returns the NFS clients that have lost their locks since the last call.
	Expiries() []election.Expiry
	// Space returns how full the file system of an NFS share was lately, or nil. It never waits for the volume.
	Space() *client.ShareSpace
	// Release silences and withdraws the export, and detaches the volume. With lost, it writes nothing more and does
	// not wait for the volume. A call that has failed may be repeated.
	Release(ctx context.Context, lost bool) error
}

// Connection is a client's TCP connection to a share.
type Connection = election.Connection

// StateBytesMax is the most that a State holds.
const StateBytesMax = election.StateBytesMax

// State is a few bytes that belong to a share and survive a takeover, such as iSCSI's persistent reservations.
type State interface {
	// Load returns the bytes of the last Store that succeeded on any gateway, or those of a later Store. It returns nil
	// for a new share.
	Load(ctx context.Context) ([]byte, error)
	// Store returns nil only if every later holder of the volume will load these bytes, or newer ones. It waits through
	// a failover of the servers, and fails once this gateway has lost the volume.
	Store(ctx context.Context, data []byte) error
}
