package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
	"github.com/blockrepl/blockrepl/deploy/csi/kubeapi"
)

// Comes from: the gateway that has taken a share. Does: points the share's EndpointSlice at this node. Goes to: kube-proxy.
//
// A gateway reads the slice, then checks that its lease still lasts, and then writes the slice on the condition that it is
// unchanged. Each holding writes a text of its own, even if the address is right already. Leases do not overlap, so the
// late write of an earlier gateway fails once a later gateway has written.

// holdingAnnotation holds NODE/RANDOM.
const holdingAnnotation = driverName + "/gateway"

var errNoLease = errors.New("the gateway has no lease")

// endpoint keeps one EndpointSlice pointed at this node, for the time of one holding.
type endpoint struct {
	gateway        *nodeGateway
	serial, volume string
	holding        string

	until  atomic.Pointer[time.Time] // the end of the lease
	leased chan struct{}             // signaled when a lease begins
	// failure is set if this holding has tried for endpointPatience, and has never pointed the slice at this node.
	failure atomic.Pointer[error]

	cancel context.CancelFunc
	done   chan struct{}
}

func (g *nodeGateway) newEndpoint(share gateway.Share) *endpoint {
	e := &endpoint{gateway: g, serial: share.Serial, volume: share.Volume, holding: g.node + "/" + rand.Text(), leased: make(chan struct{}, 1)}
	e.until.Store(new(time.Time))
	return e
}

func (g *nodeGateway) startEndpoint(share gateway.Share) *endpoint {
	e := g.newEndpoint(share)
	ctx, cancel := context.WithCancel(context.Background())
	e.cancel = cancel
	e.done = make(chan struct{})
	go e.run(ctx)
	return e
}

// stop may be repeated.
func (e *endpoint) stop() {
	e.cancel()
	<-e.done
}

func (e *endpoint) setLease(until time.Time) {
	if was := e.until.Swap(&until); was.Before(time.Now()) {
		clock.Signal(e.leased)
	}
}

func (e *endpoint) hasLease() bool { return time.Now().Before(*e.until.Load()) }

// run corrects the slice whenever a lease begins, and from time to time, because somebody may have replaced the slice.
func (e *endpoint) run(ctx context.Context) {
	defer close(e.done)
	pointed := false
	var failingSince time.Time
	for failures := 0; ; {
		pause := endpointEvery
		err := e.point(ctx)
		switch {
		case err == nil:
			failures = 0
			pointed = true
			e.failure.Store(nil)
		case !errors.Is(err, errNoLease) && ctx.Err() == nil:
			failures++
			if failures == 1 {
				failingSince = time.Now()
			}
			// No other gateway would find a missing slice either. The controller creates it again.
			if !pointed && time.Since(failingSince) >= endpointPatience && !kubeapi.HasCode(err, http.StatusNotFound) {
				e.failure.Store(new(fmt.Errorf("point the share's Service at this node: %w", err)))
			}
			pause = backoff.Between(endpointRetryMin, endpointRetryMax).After(failures)
			if failures == endpointFailuresQuiet+1 {
				e.gateway.log.Warn("cannot point the share's Service at this node, so its pods wait; retrying", "share", e.volume, "err", err)
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-e.leased:
		case <-time.After(pause):
		}
	}
}

// point makes the slice lead to this node.
func (e *endpoint) point(ctx context.Context) error {
	if !e.hasLease() {
		return errNoLease
	}
	ctx, cancel := context.WithTimeout(ctx, endpointWait)
	defer cancel()
	g := e.gateway
	path := slicesPath(g.namespace) + "/" + serviceName(e.serial)
	slice := new(endpointSlice)
	if err := g.api.Get(ctx, path, slice); err != nil {
		return err
	}
	i := slices.IndexFunc(g.addresses, func(a netip.Addr) bool { return addressType(a) == slice.AddressType })
	if i < 0 {
		return fmt.Errorf("the Service needs an %s address, and this node has only %v", slice.AddressType, g.addresses)
	}
	address := g.addresses[i].String()
	if slice.Metadata.Annotations[holdingAnnotation] == e.holding && slice.address() == address {
		return nil
	}
	if !e.hasLease() {
		return errNoLease
	}
	return g.api.Do(ctx, http.MethodPatch, path, map[string]any{
		"metadata":  map[string]any{"resourceVersion": slice.Metadata.ResourceVersion, "annotations": map[string]string{holdingAnnotation: e.holding}},
		"endpoints": []any{map[string]any{"addresses": []string{address}, "conditions": map[string]bool{"ready": true}}},
	}, new(struct{}))
}

// address returns the slice's only address, or "".
func (s *endpointSlice) address() string {
	if len(s.Endpoints) != 1 || len(s.Endpoints[0].Addresses) != 1 {
		return ""
	}
	return s.Endpoints[0].Addresses[0]
}
