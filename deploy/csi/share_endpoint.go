package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharespec"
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
	port           int
	holding        string

	until  atomic.Pointer[time.Time] // the end of the lease
	leased chan struct{}             // signaled when a lease begins
	down   atomic.Pointer[string]    // the node of the previous gateway, once it is known to be down
	// failure is set if this holding has tried for endpointPatience, and has never pointed the slice at this node.
	failure atomic.Pointer[error]

	cancel context.CancelFunc
	done   chan struct{}
}

func (g *nodeGateway) newEndpoint(share gateway.Share) *endpoint {
	e := &endpoint{gateway: g, serial: share.Serial, volume: share.Volume, port: share.Port, holding: g.node + "/" + rand.Text(), leased: make(chan struct{}, 1)}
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
		previous, err := e.point(ctx)
		switch {
		case err == nil:
			failures = 0
			pointed = true
			e.failure.Store(nil)
			e.probe(ctx, previous)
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

// point makes the slice lead to this node. It returns the slice as it was before, or nil if nothing has changed.
func (e *endpoint) point(ctx context.Context) (*endpointSlice, error) {
	if !e.hasLease() {
		return nil, errNoLease
	}
	ctx, cancel := context.WithTimeout(ctx, endpointWait)
	defer cancel()
	g := e.gateway
	path := slicesPath(g.namespace) + "/" + serviceName(e.serial)
	slice := new(endpointSlice)
	if err := g.api.Get(ctx, path, slice); err != nil {
		return nil, err
	}
	i := slices.IndexFunc(g.addresses, func(a netip.Addr) bool { return addressType(a) == slice.AddressType })
	if i < 0 {
		return nil, fmt.Errorf("the Service needs an %s address, and this node has only %v", slice.AddressType, g.addresses)
	}
	address := g.addresses[i].String()
	if slice.Metadata.Annotations[holdingAnnotation] == e.holding && slice.address() == address {
		return nil, nil
	}
	if !e.hasLease() {
		return nil, errNoLease
	}
	return slice, g.api.Do(ctx, http.MethodPatch, path, map[string]any{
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

// probe finds out whether the node is down to which the slice has led before. That node may have had pods of the claim
// too, and nfsd would make all others wait for them. A node that refuses the connection is up.
func (e *endpoint) probe(ctx context.Context, previous *endpointSlice) {
	if previous == nil || previous.address() == "" {
		return
	}
	dialer := net.Dialer{Timeout: downAfter}
	conn, err := dialer.DialContext(ctx, "tcp", net.JoinHostPort(previous.address(), strconv.Itoa(e.port)))
	if err == nil {
		conn.Close()
	} else if !errors.Is(err, syscall.ECONNREFUSED) {
		node, _, _ := strings.Cut(previous.Metadata.Annotations[holdingAnnotation], "/")
		e.down.Store(&node)
	}
}

// isDown implements export.Request.IsDown. Linux ends the identifier with the machine name, after a space or a slash.
func (e *endpoint) isDown(clientID string) bool {
	start, _, _ := strings.Cut(clientID, sharespec.ProofSeparator)
	node := e.down.Load()
	return node != nil && *node == start[strings.LastIndexAny(start, " /")+1:]
}
