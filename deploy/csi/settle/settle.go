// Package settle decides whether an upgrade may restart a node's driver or server now, or should first let the pods of a
// ReadWriteMany file system reconnect. It does no I/O, and reads no clock.
//
// Each restart moves the node's shares to other nodes, and Kubernetes restarts the drivers and the servers at the same
// time, each in an order of its own. So a share could move every few seconds. Linux's NFS client reconnects only after 3
// seconds, and doubles that pause whenever it finds no gateway, and no client can open a file until all have reconnected.
// The clients would therefore miss one gateway after another, and return long after the last move.
package settle

import (
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
)

const (
	// Time is how long an upgrade lets a gateway keep a share that it has just taken. It covers two attempts of a client to
	// reconnect, after 3 and 9 seconds, and leaves time to reclaim the locks and to repeat the requests that have waited.
	Time = 15 * time.Second
	// WaitMax bounds how long the shares hold up one restart, because further shares may keep arriving.
	WaitMax = 2 * Time
)

// Check returns nil if the shares of the claims have settled, and otherwise says which one has not. isOwn selects the
// gateways that the restart would take away. The caller must run on the same host as those gateways, because Check compares
// now with the time at which a gateway took its share.
func Check(shares []client.ShareStatus, isOwn func(client.ShareGateway) bool, now time.Time) error {
	for i := range shares {
		s := &shares[i]
		isOwnHolder := func(g client.ShareGateway) bool { return g.Name == s.Gateway && isOwn(g) }
		switch {
		case s.Port == 0: // a share without a port has an address, at which a new gateway makes the clients reconnect at once
		case seeksGateway(s): // it holds up every node, because it may be about to arrive at any of them
			return fmt.Errorf("the share of volume %s is %s: %s", s.Volume, s.State, s.Reason)
		case slices.ContainsFunc(s.Gateways, isOwnHolder) && now.Sub(s.Since) < Time:
			return fmt.Errorf("this node has just taken the share of volume %s, and keeps it for %v so that its pods can reconnect", s.Volume, Time)
		}
	}
	return nil
}

// seeksGateway reports whether a gateway may be about to serve the share. A share that has been unserved stays so during its
// next takeover. It also looks unserved, and without gateways, for the moment in which its master is handing over.
func seeksGateway(s *client.ShareStatus) bool {
	return s.State == client.ShareMoving || s.State == client.ShareUnserved && (len(s.Able()) > 0 || len(s.Gateways) == 0)
}
