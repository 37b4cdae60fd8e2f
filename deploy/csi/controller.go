package main

import (
	"cmp"
	"context"
	"log/slog"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/share/sharespec"
	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// controller implements CSI's controller service and group controller service, which manage volumes and snapshots for
// the whole cluster.
type controller struct {
	csi.UnimplementedControllerServer
	csi.UnimplementedGroupControllerServer
	cluster
	log       *slog.Logger
	copies    int // the number of copies if the storage class names none; 0 for the servers' default
	purge     bool
	condition bool // report each volume's health as a VolumeCondition of CSI 1.12; set by --volume-condition
	jobs      *jobs
	recorder  *recorder // nil without --record-claims
	services  *services // nil without --shares
	locks     locks     // serializes the calls for each volume id, and for the name of a new snapshot
}

func (c *controller) ControllerGetCapabilities(context.Context, *csi.ControllerGetCapabilitiesRequest) (*csi.ControllerGetCapabilitiesResponse, error) {
	var list []*csi.ControllerServiceCapability
	rpcs := []csi.ControllerServiceCapability_RPC_Type{
		csi.ControllerServiceCapability_RPC_CREATE_DELETE_VOLUME,
		csi.ControllerServiceCapability_RPC_PUBLISH_UNPUBLISH_VOLUME,
		csi.ControllerServiceCapability_RPC_LIST_VOLUMES,
		csi.ControllerServiceCapability_RPC_GET_CAPACITY,
		csi.ControllerServiceCapability_RPC_CREATE_DELETE_SNAPSHOT,
		csi.ControllerServiceCapability_RPC_LIST_SNAPSHOTS,
		csi.ControllerServiceCapability_RPC_CLONE_VOLUME,
		csi.ControllerServiceCapability_RPC_EXPAND_VOLUME,
		csi.ControllerServiceCapability_RPC_SINGLE_NODE_MULTI_WRITER,
		csi.ControllerServiceCapability_RPC_MODIFY_VOLUME,
		csi.ControllerServiceCapability_RPC_GET_VOLUME,
		csi.ControllerServiceCapability_RPC_GET_VOLUME_HEALTH,
		csi.ControllerServiceCapability_RPC_LIST_VOLUME_HEALTH,
	}
	if c.condition {
		rpcs = append(rpcs, controllerCondition)
	}
	for _, rpc := range rpcs {
		list = append(list, &csi.ControllerServiceCapability{Type: &csi.ControllerServiceCapability_Rpc{Rpc: &csi.ControllerServiceCapability_RPC{Type: rpc}}})
	}
	return &csi.ControllerGetCapabilitiesResponse{Capabilities: list}, nil
}

func describe(s *clusterState, v *client.ClusterVolume) *csi.Volume {
	return &csi.Volume{VolumeId: v.UUID, CapacityBytes: v.SizeBytes, AccessibleTopology: []*csi.Topology{topologyOf(s.Cluster, nil)}}
}

// withVolume calls do with the volume of an id, while no other call for that volume runs.
func (c *controller) withVolume(ctx context.Context, id string, do func(*client.ClusterVolume, *clusterState) error) error {
	if err := required("volume_id", id); err != nil {
		return err
	}
	release, err := c.locks.acquire(ctx, id)
	if err != nil {
		return err
	}
	defer release()
	v, s, err := c.find(ctx, id)
	if err != nil {
		return err
	}
	return do(v, s)
}

// DeleteVolume removes a volume. It refuses while the volume has CSI snapshots, because they would be deleted with it.
func (c *controller) DeleteVolume(ctx context.Context, q *csi.DeleteVolumeRequest) (*csi.DeleteVolumeResponse, error) {
	err := unlessGone(c.withVolume(ctx, q.GetVolumeId(), func(v *client.ClusterVolume, s *clusterState) error {
		list, err := c.currentSnapshots(ctx, v)
		if err != nil {
			return err
		}
		if i := slices.IndexFunc(list, func(b client.Snapshot) bool { return ownSnapshot(b.Name) }); i >= 0 {
			return status.Errorf(codes.FailedPrecondition, "volume %s holds snapshot %s; delete its snapshots first", v.Name, list[i].Name)
		}
		if err := checkAdminHolds(v, list...); err != nil {
			return err
		}
		if c.jobs.reads(v.UUID) {
			return status.Errorf(codes.FailedPrecondition, "volume %s is being cloned", v.Name)
		}
		// A share is left if a VolumeAttachment was deleted by force. The servers refuse to remove it while it is mounted.
		if share := s.shareOf(v); share != nil && sharespec.IsForNodes(&share.Share) {
			if _, err := c.admin.ByID(v.UUID).DeleteShare(ctx, v.Name, client.RemoveShareRequest{}); err != nil {
				return rpcError(err, codes.FailedPrecondition)
			}
			c.removeService(ctx, v, &share.Share)
		}
		_, err = c.admin.ByID(v.UUID).Remove(ctx, v.Name, client.RemoveRequest{AsPlatform: true})
		if err != nil && v.Clients() == 0 && c.lacksServers(ctx) {
			return rpcError(err, codes.Unavailable)
		}
		return rpcError(err, codes.FailedPrecondition)
	}))
	if err == nil && c.purge {
		err = c.discard(ctx, q.GetVolumeId())
	}
	return &csi.DeleteVolumeResponse{}, err
}

// lacksServers reports whether a server that may hold copies does not answer, or the servers' state cannot be read.
func (c cluster) lacksServers(ctx context.Context) bool {
	s, err := c.readServers(ctx)
	return err != nil || len(s.absent()) > 0
}

// discard deletes a removed volume for good, which frees its space. The servers would otherwise keep it so that it can
// be undeleted.
func (c *controller) discard(ctx context.Context, id string) error {
	list, err := c.admin.VolumesOf(ctx, volumeUUIDs(id)...)
	if i := slices.IndexFunc(list.Removed, func(v client.KeptVolume) bool { return v.UUID == id && !v.Copy }); i >= 0 {
		_, err = c.admin.Remove(ctx, list.Removed[i].Name, client.RemoveRequest{AcceptLoss: true})
	}
	return rpcError(err, codes.Unavailable)
}

func (c *controller) ControllerExpandVolume(ctx context.Context, q *csi.ControllerExpandVolumeRequest) (*csi.ControllerExpandVolumeResponse, error) {
	r := q.GetCapacityRange()
	if r == nil {
		return nil, invalid("capacity_range is missing")
	}
	out := &csi.ControllerExpandVolumeResponse{NodeExpansionRequired: true} // even a raw device must be resized
	return out, c.withVolume(ctx, q.GetVolumeId(), func(v *client.ClusterVolume, _ *clusterState) (err error) {
		if v.SizeBytes >= r.GetRequiredBytes() && (r.GetLimitBytes() == 0 || v.SizeBytes <= r.GetLimitBytes()) {
			out.CapacityBytes = v.SizeBytes
			return nil
		}
		if out.CapacityBytes, err = chooseSize(r, v.SizeBytes); err != nil {
			return err
		}
		_, err = c.admin.ByID(v.UUID).Resize(ctx, v.Name, client.ResizeRequest{SizeBytes: out.CapacityBytes})
		return rpcError(err, codes.Unavailable)
	})
}

func (c *controller) ControllerModifyVolume(ctx context.Context, q *csi.ControllerModifyVolumeRequest) (*csi.ControllerModifyVolumeResponse, error) {
	return &csi.ControllerModifyVolumeResponse{}, c.withVolume(ctx, q.GetVolumeId(), func(v *client.ClusterVolume, _ *clusterState) error {
		p, err := parseParameters(nil, q.GetMutableParameters())
		if err != nil {
			return err
		}
		p.warn(c.log, v.Name)
		if _, own := p.options[option.Label]; !own {
			c.note(ctx, c.log, v, claimLabel(q.GetMutableParameters()), "")
		}
		if p.settings != (client.SetRequest{}) {
			return c.change(ctx, v, &p)
		}
		return nil
	})
}

// change sets the options of a volume. CSI has no way to ask the user, so the class itself must accept any loss.
func (c *controller) change(ctx context.Context, v *client.ClusterVolume, p *parameters) error {
	q := p.settings
	q.AcceptLoss = p.acceptLoss
	r, err := c.admin.ByID(v.UUID).Set(ctx, v.Name, q)
	if loss := client.LossOf(err); loss != "" {
		return invalid("the new options of volume %s would delete %s; if nobody needs that, use a class with the parameter %s: \"true\"", v.Name, loss, acceptLossKey)
	}
	if r.Loss != "" {
		c.log.Warn("the new options of a volume delete a part of its history or snapshots", "volume", v.Name, "deletes", r.Loss)
	}
	return rpcError(err, codes.Unavailable)
}

func (c *controller) ValidateVolumeCapabilities(ctx context.Context, q *csi.ValidateVolumeCapabilitiesRequest) (*csi.ValidateVolumeCapabilitiesResponse, error) {
	if len(q.GetVolumeCapabilities()) == 0 {
		return nil, invalid("volume_capabilities is missing")
	}
	out := &csi.ValidateVolumeCapabilitiesResponse{}
	return out, c.withVolume(ctx, q.GetVolumeId(), func(v *client.ClusterVolume, _ *clusterState) error {
		n, err := c.parseNeeds(q.GetVolumeCapabilities(), q.GetVolumeContext()[encryptionKey] == luks)
		if err == nil {
			_, err = parseParameters(q.GetParameters(), q.GetMutableParameters())
		}
		if err == nil && n.shared && !v.Shared {
			err = notShared(v)
		}
		out.Message = status.Convert(err).Message()
		if err == nil {
			out.Confirmed = &csi.ValidateVolumeCapabilitiesResponse_Confirmed{VolumeCapabilities: q.GetVolumeCapabilities(),
				VolumeContext: q.GetVolumeContext(), Parameters: q.GetParameters(), MutableParameters: q.GetMutableParameters()}
		}
		return nil
	})
}

func notShared(v *client.ClusterVolume) error {
	return invalid("volume %s was not created as shared, so only one node can write to it; clone it into a ReadWriteMany claim (PVC)", v.Name)
}

// ListVolumes lists the volumes that the driver has created. With --volume-condition it also lists those that an
// operator has created, because the health monitor needs them.
func (c *controller) ListVolumes(ctx context.Context, q *csi.ListVolumesRequest) (*csi.ListVolumesResponse, error) {
	entries := func(s *clusterState) (list []*csi.ListVolumesResponse_Entry, _ error) {
		for i := range s.ClusterVolumes {
			if v := &s.ClusterVolumes[i]; ownVolume(v.Name, v.Project) || c.condition && claimable(v) {
				list = append(list, &csi.ListVolumesResponse_Entry{Volume: describe(s, v),
					Status: withCondition(&csi.ListVolumesResponse_VolumeStatus{}, s.healthProblemsOf(v))})
			}
		}
		return list, nil
	}
	id := func(e *csi.ListVolumesResponse_Entry) string { return e.Volume.VolumeId }
	list, next, err := listPage(ctx, c.cluster, entries, id, q.GetStartingToken(), q.GetMaxEntries())
	return &csi.ListVolumesResponse{Entries: list, NextToken: next}, err
}

func (c *controller) GetCapacity(ctx context.Context, q *csi.GetCapacityRequest) (*csi.GetCapacityResponse, error) {
	p, err := parseParameters(q.GetParameters(), nil)
	if err != nil {
		return nil, err
	}
	s, err := c.readServers(ctx)
	if err != nil {
		return nil, err
	}
	p.copies = cmp.Or(p.copies, c.copies)
	var total, largest int64
	if within(s.Cluster, q.GetAccessibleTopology()) {
		total, largest = capacity(s.Servers, &p)
	}
	return &csi.GetCapacityResponse{AvailableCapacity: total, MaximumVolumeSize: wrapperspb.Int64(largest)}, nil
}
