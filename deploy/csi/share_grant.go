package main

import (
	"context"
	"errors"
	"net/netip"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharespec"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// A file system that several nodes write is an NFS share with a port:
//
//  1. The first ControllerPublishVolume creates the share, and each one adds its node to the share's list (nodelist). The
//     share gets a Service (share_service.go).
//  2. Each node's driver is a gateway (share_gateway.go). The one that serves the share points the Service at its own
//     node (share_endpoint.go).
//  3. NodeStageVolume mounts the Service's address, and proves the node's name (share_mount.go).
//  4. ControllerUnpublishVolume takes the node off the list, which ends its connections. The last one removes the share.
//
// So a claim without pods is an ordinary volume, and clones, restores and standbys need to know nothing of shares.

// Keys of the publish context of a share, beside volumeKey.
const (
	serialKey  = "share"
	addressKey = "address" // of the Service, with the port
)

var errNoShares = invalid("a file system that several nodes write needs Kubernetes, and the chart's value shares.enabled; use ReadWriteOnce, or volumeMode Block")

// shareNode returns the name by which shares know a node. node is the second part of the node's id.
func shareNode(node string) string { return fit(node, sharespec.NodeNameMax) }

// shareOf returns the share of a volume as the state knows it, or nil.
func (s *clusterState) shareOf(v *client.ClusterVolume) *client.ShareStatus {
	if i := slices.IndexFunc(s.Shares, func(share client.ShareStatus) bool { return share.VolumeID == v.UUID }); i >= 0 {
		return &s.Shares[i]
	}
	return nil
}

// readShare returns the share of a volume as a majority of the servers knows it, or nil if the volume certainly has none.
func (c cluster) readShare(ctx context.Context, v *client.ClusterVolume) (*client.ShareStatus, error) {
	share, err := c.admin.ByID(v.UUID).Share(ctx, v.Name)
	if e, ok := errors.AsType[*client.CommandError](err); ok && e.Code == client.CodeNotFound {
		return nil, nil
	}
	if err != nil {
		return nil, rpcError(err, codes.FailedPrecondition)
	}
	return &share, nil
}

// publishShare lets a node mount the volume's share, and returns the publish context.
func (c *controller) publishShare(ctx context.Context, v *client.ClusterVolume, node, fs string, attributes map[string]string) (_ map[string]string, err error) {
	if c.services == nil {
		return nil, errNoShares
	}
	q := client.ShareNodesRequest{Add: shareNode(node), FileSystem: fs, Encrypted: attributes[encryptionKey] == luks}
	if text := attributes[leaseKey]; text != "" {
		if q.LeaseSeconds, err = sharespec.ParseLease(text); err != nil {
			return nil, invalid("the volume's attribute %v", err)
		}
	}
	r, err := c.admin.ByID(v.UUID).ChangeShareNodes(ctx, v.Name, q)
	if err != nil {
		return nil, rpcError(err, codes.FailedPrecondition)
	}
	address, err := c.services.ensure(ctx, &r.Share)
	if err != nil {
		return nil, status.Errorf(codes.Unavailable, "create the Service of volume %s: %v", v.Name, err)
	}
	return map[string]string{volumeKey: v.Name, serialKey: r.Share.Serial, addressKey: address.String()}, nil
}

// unpublishShare takes a node, or all nodes if node is "", off the volume's share. It removes a share that has no node left.
func (c *controller) unpublishShare(ctx context.Context, v *client.ClusterVolume, node string) error {
	q := client.ShareNodesRequest{RemoveAll: true}
	if node != "" {
		q = client.ShareNodesRequest{Remove: shareNode(node)}
	}
	r, err := c.admin.ByID(v.UUID).ChangeShareNodes(ctx, v.Name, q)
	if r.Removed {
		c.removeService(ctx, v, &r.Share)
	}
	return rpcError(err, codes.Unavailable)
}

func (c *controller) removeService(ctx context.Context, v *client.ClusterVolume, share *client.Share) {
	if c.services == nil {
		return
	}
	if err := c.services.remove(ctx, serviceName(share.Serial)); err != nil {
		c.log.Warn("the Service of a removed share is left for the next round", "volume", v.Name, "err", err)
	}
}

// shareGrant is a node's permission to mount a share.
type shareGrant struct {
	id, volume string
	serial     string
	address    netip.AddrPort
}

// grantsShare reports whether a publish context is that of a share. The access mode cannot tell, because kubelet passes on
// only the first of a PersistentVolume's modes.
func grantsShare(published map[string]string) bool { return published[serialKey] != "" }

func parseShareGrant(id string, published map[string]string) (shareGrant, error) {
	address, err := netip.ParseAddrPort(published[addressKey])
	g := shareGrant{id: id, volume: published[volumeKey], serial: published[serialKey], address: address}
	switch {
	case !volumeID.MatchString(id):
		return g, status.Errorf(codes.NotFound, "no volume has the id %q", id)
	case err != nil || address.Addr().Zone() != "" || !client.ValidName(g.volume) || sharespec.CheckIdentity(client.ShareNFS, g.serial, "") != nil:
		return g, invalid("publish_context is not that of ControllerPublishVolume")
	}
	return g, nil
}
