package main

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/blockrepl/share/election"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharespec"
	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// A node writes with a grant: a client name and a token, which only the controller chooses. All nodes use the same
// client name, and the volume's master rejects every token below the highest. So once a grant is made or revoked,
// no earlier node can write, whatever it repeats when it wakes up. On a ReadWriteMany block volume each node has a
// client name of its own, and the same rule applies to each. For a ReadWriteMany file system, see share_grant.go.
//
// The token of a second client name, the owner, records which node has the grant:
//
//	grant    fence(writer, T-1), fence(owner, T-1), fence(writer, T)
//	granted  while token(writer) == token(owner)+1
//	revoke   fence(writer, T+1)
//
// The first step keeps any other node from being offered T after an interruption. The two tokens differ by one
// because a rollback sets all tokens of a volume to the same value.
//
// Rejected: letting the node take the volume over in NodeStageVolume. A frozen node could finish that call late,
// and take the volume back.

const commonWriter = "csi"

// Keys of the publish context, which carries the grant to the node.
const (
	volumeKey = "volume"
	clientKey = "client"
	tokenKey  = "token"
)

func ownWriter(node string) string { return "csi/" + node }
func owner(node string) string     { return "csi-lease/" + node }

// tokens holds the two fencing tokens that show whether a node has the grant to write to a volume.
type tokens struct {
	writer, owner uint64
	taken         bool // a client has been attached by hand since the grant, so the servers refuse the writer's token
}

func (t tokens) granted() bool { return t.owner != 0 && t.writer == t.owner+1 }

// next returns the token for a new grant. Like any client's token it follows the clock, but it exceeds both current
// tokens even if the clock is wrong.
func (t tokens) next(now time.Time) uint64 { return client.NextToken(max(t.writer, t.owner)+1, now) }

// activeHolder returns the client that holds the volume, or "" if it has lost its connection.
func activeHolder(v *client.ClusterVolume) string {
	if v.Clients() == 0 {
		return ""
	}
	return v.Holder
}

func (c *controller) ControllerPublishVolume(ctx context.Context, q *csi.ControllerPublishVolumeRequest) (*csi.ControllerPublishVolumeResponse, error) {
	if err := required("volume_id", q.GetVolumeId(), "node_id", q.GetNodeId()); err != nil {
		return nil, err
	}
	a, err := parseAccess(q.GetVolumeCapability())
	if err != nil {
		return nil, err
	}
	c.recorder.wake() // record the claim now, because it is bound and its volume is about to get data
	out := &csi.ControllerPublishVolumeResponse{}
	return out, c.withVolume(ctx, q.GetVolumeId(), func(v *client.ClusterVolume, s *clusterState) (err error) {
		server, node, _ := strings.Cut(q.GetNodeId(), "/")
		writer := ownWriter(node)
		token := uint64(0)
		encrypted := q.GetVolumeContext()[encryptionKey] == luks
		switch {
		case node == "" || s.server(server).Server == "" && !c.knows(ctx, server):
			return status.Errorf(codes.NotFound, "node %q has no server in cluster %s", q.GetNodeId(), s.Cluster)
		case a.exported:
			out.PublishContext, err = c.publishShare(ctx, v, node, a.fs, q.GetVolumeContext())
		case a.readOnly:
		case a.shared && encrypted && v.Shared:
			return errSharedLUKS
		case a.shared && !encrypted && !v.Shared:
			return notShared(v)
		case a.shared && !encrypted:
			token, err = c.grant(ctx, v, writer, node)
		case a.shared:
			writer = commonWriter
			token, err = c.grantAlone(ctx, v, node)
		default:
			writer = commonWriter
			token, err = c.grant(ctx, v, writer, node)
		}
		if err == nil && v.Label == "" {
			c.note(ctx, c.log, v, q.GetVolumeContext()[labelKey], "")
		}
		if !a.exported {
			out.PublishContext = map[string]string{volumeKey: v.Name, clientKey: writer, tokenKey: strconv.FormatUint(token, 10)}
		}
		return err
	})
}

// knows reports whether a server is in the cluster, or was once. Former servers count because a node that returns gets
// a new server, while the orchestrator keeps the node's old id until the node's driver restarts.
func (c cluster) knows(ctx context.Context, server string) bool {
	members, _ := c.admin.Membership(ctx) // after an error the server counts as unknown, and the orchestrator repeats the call
	return slices.Contains(slices.Concat(members.Linked, members.Unlinked, members.Retired), server)
}

// grant returns the fencing token with which the node may write to v, and first makes a grant if the node has none. It
// refuses while another node is connected and writing. A node that has the grant but is not connected loses it, so that
// a forgotten ControllerUnpublishVolume does not block the volume forever. Any further owners record the grant too.
func (c cluster) grant(ctx context.Context, v *client.ClusterVolume, writer, node string, owners ...string) (uint64, error) {
	if err := c.fenceGateways(ctx, v); err != nil {
		return 0, err
	}
	t, err := c.tokens(ctx, v, writer, node)
	switch holder := activeHolder(v); {
	case err != nil || t.granted() && !t.taken:
		return t.writer, err
	case holder == commonWriter:
		return 0, status.Errorf(codes.FailedPrecondition, "another node is writing to volume %s; `%v` shows its server", v.Name, finding.Run("status", v.Name))
	case holder != "":
		return 0, heldByHand(v)
	}
	token := t.next(time.Now())
	for _, name := range append([]string{writer, owner(node)}, owners...) {
		if err := c.fence(ctx, v, name, token-1); err != nil {
			return 0, err
		}
	}
	return token, c.fence(ctx, v, writer, token)
}

// grantAlone is grant for an encrypted ReadWriteMany block claim. Kubernetes keeps asking for such a claim on further nodes, so
// a node must keep its grant even while it is not connected.
func (c cluster) grantAlone(ctx context.Context, v *client.ClusterVolume, node string) (uint64, error) {
	const anyNode = "any/node"
	own, err := c.tokens(ctx, v, commonWriter, node)
	if err != nil {
		return 0, err
	}
	anybody, err := c.tokens(ctx, v, commonWriter, anyNode)
	if err != nil {
		return 0, err
	}
	if anybody.granted() && !own.granted() {
		return 0, status.Errorf(codes.FailedPrecondition, "another node has volume %s, and an encrypted block device works on only one node at a time", v.Name)
	}
	return c.grant(ctx, v, commonWriter, node, owner(anyNode))
}

// fenceGateways ends the tenure of the last gateway of a shared volume, which may only hang. On any other volume the grant
// itself does that.
func (c cluster) fenceGateways(ctx context.Context, v *client.ClusterVolume) error {
	if !v.Shared {
		return nil
	}
	last, err := c.admin.ByID(v.UUID).Fence(ctx, v.Name, client.FenceRequest{Client: election.CommonClientName})
	if err != nil || last.Token == 0 {
		return rpcError(err, codes.Unavailable)
	}
	share, err := c.readShare(ctx, v)
	if err != nil {
		return err
	}
	if share != nil {
		return status.Errorf(codes.FailedPrecondition, "pods use volume %s as a ReadWriteMany file system", v.Name)
	}
	return c.fence(ctx, v, election.CommonClientName, last.Token+1)
}

func heldByHand(v *client.ClusterVolume) error {
	return status.Errorf(codes.FailedPrecondition, "client %s holds volume %s; unmount and detach it there", v.Holder, v.Name)
}

// ControllerUnpublishVolume revokes the node's grant without contacting the node.
func (c *controller) ControllerUnpublishVolume(ctx context.Context, q *csi.ControllerUnpublishVolumeRequest) (*csi.ControllerUnpublishVolumeResponse, error) {
	_, node, _ := strings.Cut(q.GetNodeId(), "/")
	all := q.GetNodeId() == ""
	return &csi.ControllerUnpublishVolumeResponse{}, unlessGone(c.withVolume(ctx, q.GetVolumeId(), func(v *client.ClusterVolume, s *clusterState) error {
		if share := s.shareOf(v); share != nil && sharespec.IsForNodes(&share.Share) {
			if node == "" && !all {
				return nil
			}
			// On a shared volume the gateway has not ended the grant of a node that had the block device before.
			if err := c.unpublishShare(ctx, v, node); err != nil || !v.Shared || all {
				return err
			}
		}
		switch {
		case v.Shared && all:
			return invalid("node_id is missing, which a shared volume needs")
		case v.Shared:
			if err := c.revoke(ctx, v, ownWriter(node), node, false); err != nil {
				return err
			}
		}
		return c.revoke(ctx, v, commonWriter, node, all)
	}))
}

// revoke ends the grant to write under the client name writer, by raising that name's token. It does so only if node
// has the grant or, if all is set, whichever node has it.
func (c cluster) revoke(ctx context.Context, v *client.ClusterVolume, writer, node string, all bool) error {
	t, err := c.tokens(ctx, v, writer, node)
	switch holder := activeHolder(v); {
	case err != nil || !t.granted() && !all:
		return err
	case holder != "" && holder != writer: // the fence would disconnect a client that was attached by hand
		return heldByHand(v)
	}
	return c.fence(ctx, v, writer, t.writer+1)
}

func (c cluster) tokens(ctx context.Context, v *client.ClusterVolume, writer, node string) (tokens, error) {
	o, err := c.admin.ByID(v.UUID).Fence(ctx, v.Name, client.FenceRequest{Client: owner(node)})
	if err != nil {
		return tokens{}, rpcError(err, codes.Unavailable)
	}
	w, err := c.admin.ByID(v.UUID).Fence(ctx, v.Name, client.FenceRequest{Client: writer})
	return tokens{writer: w.Token, owner: o.Token, taken: w.TakenBy != ""}, rpcError(err, codes.Unavailable)
}

func (c cluster) fence(ctx context.Context, v *client.ClusterVolume, name string, token uint64) error {
	r, err := c.admin.ByID(v.UUID).Fence(ctx, v.Name, client.FenceRequest{Client: name, Token: token})
	if err == nil && r.Token != token {
		return status.Errorf(codes.Aborted, "another controller has changed the grant of volume %s (which node may use it)", v.Name)
	}
	return rpcError(err, codes.Unavailable)
}

var errNotGranted = invalid("publish_context holds no grant (a node's permission to use the volume); the orchestrator must call ControllerPublishVolume first (attachRequired: true)")

// parseGrant returns the export that a node opens with the grant in a publish context.
func parseGrant(id string, published map[string]string, readOnly bool) (client.ExportName, error) {
	token, err := strconv.ParseUint(published[tokenKey], 10, 64)
	e := client.ExportName{Volume: published[volumeKey], ID: id, Client: published[clientKey], Token: token, ReadOnly: readOnly}
	switch {
	case !volumeID.MatchString(id):
		return e, status.Errorf(codes.NotFound, "no volume has the id %q", id)
	case err != nil || !client.ValidName(e.Volume) || !client.ValidClient(e.Client) || token == 0 && !readOnly:
		return e, errNotGranted
	}
	return e, nil
}
