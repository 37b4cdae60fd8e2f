// Package bench is a server's part of `blockrepl bench`. It measures the latency of the server's disks and links, and
// runs loads on a scratch volume. The command creates and removes the scratch volume; this package only refuses to
// touch any other volume.
//
//	bench.go    the Service, which runs one measurement at a time
//	server.go   disks and links
//	load.go     loads on the scratch volume
package bench

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/fault"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/link/relay"
	"github.com/blockrepl/blockrepl/blockrepl/server"
)

// Service runs the measurements of one server. It is safe for concurrent use.
type Service struct {
	server  *server.Server
	running chan struct{} // holds a token while a measurement runs
}

// New returns the Service of a server, and makes the server answer the pings of its peers.
func New(s *server.Server) *Service {
	pingRoute.Serve(s.Relay, func(context.Context, relay.None) (relay.None, error) { return relay.None{}, nil })
	return &Service{server: s, running: make(chan struct{}, 1)}
}

// begin reserves this server for one measurement. It refuses a second measurement, because the two would distort each
// other's figures. The caller must call end unless begin fails.
func (b *Service) begin() error {
	select {
	case b.running <- struct{}{}:
		return nil
	default:
		return fault.Because(client.CauseInUse, fmt.Errorf("server %s is busy with another measurement; try again when that has ended", b.server.ID()))
	}
}

func (b *Service) end() { <-b.running }

// summarize sorts the samples, and returns their median and their 99th percentile.
func summarize(samples []time.Duration) client.Latency {
	if len(samples) == 0 {
		return client.Latency{}
	}
	slices.Sort(samples)
	percentile := func(percent int) float64 {
		rank := (len(samples)*percent + 99) / 100 // rounded up, and counted from 1
		return float64(samples[rank-1]) / float64(time.Millisecond)
	}
	return client.Latency{Count: len(samples), MedianMilli: percentile(50), P99Milli: percentile(99)}
}
