// Package resync repairs one server's copy of a volume from its peers.
//
//	Copier    overwrites the image with the master's, window by window, when the state machine gives it a task
//	Answerer  the master's side of that, and the side of the other copies in sync, which help (helpers.go)
//	Mender    fetches damaged journal records from any server
//
// An image that is a known earlier state of the master's gets only the blocks that the master's record of changes names
// (changed.go). Other images are compared by block hashes, so only differing blocks are transferred. Holes that both images
// have are skipped, whatever their length, and no block of zeroes is sent or written. Blocks that the master has lost or
// cannot verify arrive marked as such (defects.go).
//
// The package sees a volume through small interfaces, declared next to their users, and a peer through Transport.
// It makes no decisions about record numbers, epochs or the in-sync set: package replica requests a copy and is
// notified when it ends.
package resync

import (
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Transport is a connection to one peer.
type Transport interface {
	Peer() record.ServerID
	Send(tag uint64, msg wire.Message) // queues a message about the volume with that tag; never blocks
	Wait() time.Duration               // how long bytes have lately waited for the network
	Expects(tag uint64) bool           // the peer has answers for that volume, which wait for the network
	Close(reason string)
	Done() <-chan struct{} // closed when the link has ended
}
