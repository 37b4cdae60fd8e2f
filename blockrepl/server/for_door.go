package server

import (
	"context"
	"net"
	"slices"
	"sync"

	"github.com/blockrepl/blockrepl/blockrepl/core/wire"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/link/throttle"
	"github.com/blockrepl/blockrepl/journal/record"
)

// Package door uses these methods to export the volumes of other servers.

// Serves reports whether this server has a copy of the volume that has neither failed nor stopped.
func (v *Volume) Serves() bool {
	select {
	case <-v.loopDone:
		return false
	default:
		return v.Exported() && v.fault.reason.Load() == nil
	}
}

// Stranded reports whether the other servers continue without this one, because its disk is full or hangs. It
// then serves only stale reads.
func (v *Volume) Stranded() bool { return v.published.stranded.Load() }

// Ready returns a channel that is closed once Connect no longer waits for the volume's creation or redo.
func (v *Volume) Ready() <-chan struct{} { return v.created }

// Throttle returns the gate at which the requests of clients wait for the volume's limits. A Conn does not pass
// it by itself, so clone, rollback and restore are not limited.
func (v *Volume) Throttle() *throttle.Gate { return v.throttle }

func (v *Volume) newThrottle() *throttle.Gate {
	return throttle.New(throttle.Options{Self: v.s.opt.ID, IOTimeout: v.s.opt.IOTimeout, Send: func(to record.ServerID, m *wire.Allowance) bool {
		l := v.s.links.To(to)
		if l == nil || l.Version() < wire.TypeAllowance.Since() {
			return false
		}
		l.Send(v.tag, m)
		return true
	}})
}

// VolumeByID returns the local volume with that id, or nil.
func (s *Server) VolumeByID(id record.VolumeID) *Volume { return s.byID(id) }

// CheckTunnel returns why a peer cannot serve this server's clients now, or nil.
func (s *Server) CheckTunnel(to record.ServerID) error { return s.links.CheckTunnel(to) }

// DialTunnel opens a connection to a peer's Options.Tunnel.
func (s *Server) DialTunnel(ctx context.Context, to record.ServerID) (net.Conn, error) {
	return s.links.DialTunnel(ctx, to)
}

// ExportsPath is the admin endpoint that returns Exports.
const ExportsPath = "/v1/exports"

// Exports returns the names of the volumes that this server has a copy of.
func (s *Server) Exports() (names []string) {
	for _, v := range s.all() {
		if v.Exported() {
			names = append(names, v.Name())
		}
	}
	return names
}

// ClusterExports returns Exports, followed by the other volumes that peers report within the peer timeout.
func (s *Server) ClusterExports(ctx context.Context) []string {
	ctx, cancel := context.WithTimeout(ctx, s.opt.PeerTimeout)
	defer cancel()
	peers := s.Linked()
	lists := make([][]string, len(peers))
	var all sync.WaitGroup
	for i, id := range peers {
		all.Go(func() {
			lists[i], _ = relay.Get[[]string](ctx, s.Relay, id, ExportsPath) // a failure counts as none
		})
	}
	all.Wait()
	own, others := s.Exports(), slices.Concat(lists...)
	slices.Sort(others)
	return append(own, slices.DeleteFunc(slices.Compact(others), func(name string) bool { return slices.Contains(own, name) })...)
}
