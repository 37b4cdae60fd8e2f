package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/share/gateway"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/export"
	"github.com/blockrepl/blockrepl/blockrepl/share/linuxhost/nfs"
	"github.com/blockrepl/blockrepl/blockrepl/share/notice"
	"github.com/blockrepl/blockrepl/deploy/csi/kubeapi"
)

// Comes from: the start of a node's driver. Does: offers the node as a gateway for the shares that have a port. Goes to:
// package gateway, which decides when the node serves a share, and package linuxhost, which does it.
//
// When the driver stops, it hands its shares over to other nodes first. In an upgrade, share_upgrade.go may delay that.

// nodeGateway is the gateway on this node.
type nodeGateway struct {
	cluster
	api       *kubeapi.Client
	log       *slog.Logger
	namespace string
	node      string       // as shares know it
	addresses []netip.Addr // of this node, at most one of each family
	runDir    string
	nbd       client.Addr
	layer     *luksLayer

	shares  atomic.Pointer[[]gateway.Share] // nil until the server has sent them
	failure atomic.Pointer[error]           // why the gateway does not run, or nil
}

// runShares starts the gateway and the watch over the node's mounts of shares. Both end with ctx.
func (n *node) runShares(ctx context.Context, o options, log *slog.Logger, running *sync.WaitGroup) error {
	api, err := kubeapi.InCluster()
	if err != nil {
		return fmt.Errorf("--shares needs Kubernetes: %w", err)
	}
	n.gateway = &nodeGateway{
		cluster: n.cluster, api: api, log: notice.Tap(log), namespace: o.shares, node: shareNode(fit(o.node, nameMax)), addresses: o.addresses,
		runDir: filepath.Join(o.runDir, "shares"), nbd: o.nbd, layer: &luksLayer{node: n, keyDir: filepath.Join(o.runDir, "keys")},
	}
	running.Go(func() { n.gateway.run(ctx) })
	running.Go(func() {
		repeat(ctx, n.abortLostShares, lostSharesEvery, nil, log, "cannot check whether this node may still use the shares that it has mounted")
	})
	running.Go(func() { n.pingShares(ctx, readMounts, usageOf) })
	return nil
}

func (g *nodeGateway) name() string { return ownPrefix + g.node }

// run starts the gateway again after an error, because the node's other volumes do not need it.
func (g *nodeGateway) run(ctx context.Context) {
	kinds := map[client.ShareKind]export.Kind{client.ShareNFS: nfs.New(g.log)}
	for {
		err := g.serve(ctx, kinds)
		if err != nil {
			g.failure.Store(&err)
			g.log.Error("the gateway for ReadWriteMany file systems does not run", "err", err)
		}
		if !clock.Sleep(ctx, gatewayRetry) {
			return
		}
	}
}

func (g *nodeGateway) serve(ctx context.Context, kinds map[client.ShareKind]export.Kind) error {
	host, err := linuxhost.Open(linuxhost.Options{RunDir: g.runDir, NBD: g.nbd, Kinds: kinds, Layer: g.layer, Log: g.log})
	if err != nil {
		return err
	}
	defer host.Close()
	return gateway.Run(ctx, gateway.Options{
		Name: g.name(), Host: gatewayHost{host, g}, Client: g.admin, Logger: g.log,
		Serves:  func(share gateway.Share) bool { return share.Port != 0 },
		Defined: g.define,
	})
}

func (g *nodeGateway) define(list []gateway.Share) {
	g.shares.Store(new(slices.Clone(list)))
	g.failure.Store(nil)
}

// known returns the shares that this node's server has sent.
func (g *nodeGateway) known() []gateway.Share { return *cmp.Or(g.shares.Load(), new([]gateway.Share)) }

func (g *nodeGateway) isAdmittedBy(share gateway.Share) bool {
	return slices.Contains(share.Initiators, g.node)
}

// admitting returns the share with a serial, if this node's server knows that the share admits this node.
func (g *nodeGateway) admitting(serial string) (gateway.Share, bool) {
	for _, share := range g.known() {
		if share.Serial == serial {
			return share, g.isAdmittedBy(share)
		}
	}
	return gateway.Share{}, false
}

// gatewayHost adds to a host what Kubernetes needs: the passphrases, and the Service's endpoint.
type gatewayHost struct {
	*linuxhost.Host
	gateway *nodeGateway
}

var errNoPassphrase = errors.New("the claim is encrypted, and only the nodes with its pods have the passphrase")

var loadNfsd = sync.OnceFunc(func() { loadFileSystem("nfsd") })

func (h gatewayHost) Check(share gateway.Share) error {
	loadNfsd()
	if err := h.Host.Check(share); err != nil {
		return err
	}
	if share.Encrypted && !h.gateway.layer.hasKey(share.VolumeID) {
		return errNoPassphrase
	}
	return nil
}

func (h gatewayHost) Take(ctx context.Context, share gateway.Share, clientName string) (gateway.Holding, error) {
	holding, err := h.Host.Take(ctx, share, clientName)
	if err != nil {
		return nil, err
	}
	return gatewayHolding{holding, h.gateway.startEndpoint(share)}, nil
}

// gatewayHolding tells a share's endpoint about the gateway's lease.
type gatewayHolding struct {
	gateway.Holding
	endpoint *endpoint
}

func (h gatewayHolding) Renew(lease time.Duration, earlier []gateway.Connection) error {
	until := time.Now().Add(lease)
	if err := h.Holding.Renew(lease, earlier); err != nil {
		return err
	}
	h.endpoint.setLease(until)
	return nil
}

// Check also fails if the Service does not lead to this node, because the share would count as served while its pods wait. A
// connection proves that the Service still leads here from an earlier holding.
func (h gatewayHolding) Check() error {
	if failure := h.endpoint.failure.Load(); failure != nil {
		if open, err := h.Connections(); err == nil && len(open) == 0 {
			return *failure
		}
	}
	return h.Holding.Check()
}

func (h gatewayHolding) Silence() error {
	h.endpoint.setLease(time.Time{})
	return h.Holding.Silence()
}

func (h gatewayHolding) Release(ctx context.Context, lost bool) error {
	h.endpoint.stop()
	return h.Holding.Release(ctx, lost)
}
