package main

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// healAfterDefault is the servers' default for volumes that they place, but not for those with named servers.
const healAfterDefault = time.Hour

// creation is one CreateVolume call. Each step first checks whether an earlier attempt has done it.
type creation struct {
	cluster
	parameters
	needs
	request  *csi.CreateVolumeRequest
	name     string
	size     int64
	progress func(percent int64)
}

func (c *controller) CreateVolume(ctx context.Context, q *csi.CreateVolumeRequest) (_ *csi.CreateVolumeResponse, err error) {
	if err := required("name", q.GetName()); err != nil {
		return nil, err
	}
	if len(q.GetVolumeCapabilities()) == 0 {
		return nil, invalid("volume_capabilities is missing")
	}
	n := &creation{cluster: c.cluster, request: q, name: volumeName(q.GetName())}
	if n.parameters, err = parseParameters(q.GetParameters(), q.GetMutableParameters()); err != nil {
		return nil, err
	}
	if n.needs, err = parseNeeds(q.GetVolumeCapabilities(), n.encrypted); err != nil {
		return nil, err
	}
	if n.size, err = chooseSize(q.GetCapacityRange(), n.minBytes); err != nil {
		return nil, err
	}
	v, err := c.jobs.run(ctx, q, n.run)
	return &csi.CreateVolumeResponse{Volume: v}, err
}

func (n *creation) run(ctx context.Context, progress func(int64)) (*csi.Volume, error) {
	n.progress = progress
	source := n.request.GetVolumeContentSource()
	s, err := n.survey(ctx)
	if err != nil {
		return nil, err
	}
	if !reachable(s.Cluster, n.request.GetAccessibilityRequirements()) {
		return nil, status.Errorf(codes.ResourceExhausted, "none of the required topologies is in cluster %s", s.Cluster)
	}
	v, err := settled(s, n.name)
	switch {
	case v != nil || err != nil:
	case source == nil:
		v, err = n.create(ctx, s, n.name, n.size, n.settings.HistorySeconds)
	default:
		v, err = n.clone(ctx, s)
	}
	if err != nil {
		return nil, err
	}
	if err := n.finish(ctx, s, v); err != nil {
		return nil, err
	}
	volume := describe(s, v)
	volume.ContentSource = source
	if n.encrypted {
		volume.VolumeContext = map[string]string{encryptionKey: luks}
	}
	return volume, nil
}

// settled returns the volume of a name, or nil if there is none. One without a working master yields an error: its
// creation may have been interrupted, and the servers may be about to remove it.
func settled(s *survey, name string) (*client.ClusterVolume, error) {
	v := s.ClusterVolume(name)
	if v != nil && (v.Master == "" || v.State != client.StateHealthy && v.State != client.StateDegraded) {
		return nil, status.Errorf(codes.Unavailable, "volume %s is %s: %s", name, v.State, v.Reason)
	}
	return v, nil
}

// create makes an empty volume, with its master at the preferred place if possible.
func (n *creation) create(ctx context.Context, s *survey, name string, size int64, history *int64) (*client.ClusterVolume, error) {
	q := client.CreateRequest{SizeBytes: size, Shared: n.shared, HistorySeconds: *cmp.Or(history, new(int64)),
		HealAfterSeconds: cmp.Or(n.settings.HealAfterSeconds, new(int64(healAfterDefault.Seconds())))}
	placed := q
	placed.Copies, placed.Tags, placed.Apart = n.copies, n.tags(), n.apart()
	if q.Servers, q.Witnesses = n.near(ctx, s, name, placed); q.Servers == nil {
		q = placed
	}
	r, err := n.admin.Create(ctx, name, q)
	refused := codes.Unavailable
	if _, largest := capacity(s.Servers, &n.parameters); largest < size {
		refused = codes.ResourceExhausted
	}
	return &client.ClusterVolume{Name: name, UUID: r.UUID, SizeBytes: r.SizeBytes, Shared: n.shared}, rpcError(err, refused)
}

// near returns the members for a volume near the pod, or nil to leave the choice to the servers.
func (n *creation) near(ctx context.Context, s *survey, name string, q client.CreateRequest) (servers, witnesses []string) {
	place := preferredPlace(s.Cluster, n.request.GetAccessibilityRequirements())
	if place == nil {
		return nil, nil
	}
	q.DryRun = true
	plan, err := n.admin.Create(ctx, name, q)
	if err != nil {
		return nil, nil
	}
	q = client.CreateRequest{SizeBytes: q.SizeBytes, DryRun: true}
	if q.Servers, q.Witnesses = moveNear(&plan, s, &n.parameters, place); q.Servers == nil {
		return nil, nil
	}
	if _, err := n.admin.Create(ctx, name, q); err != nil {
		return nil, nil
	}
	return q.Servers, q.Witnesses
}

// clone copies the source into a new volume. It creates the partial volume itself. The servers would give it the
// source's members and settings, but it needs those of its own storage class, on servers that are up.
func (n *creation) clone(ctx context.Context, s *survey) (*client.ClusterVolume, error) {
	partial, err := settled(s, n.name+client.PartialSuffix)
	if err != nil {
		return nil, err
	}
	source, at, err := n.origin(ctx, s)
	if partial != nil && (notFound(err) || err == nil && (partial.SizeBytes != at.SizeBytes || partial.Shared != n.shared)) {
		if _, err := n.admin.Remove(ctx, partial.Name, client.RemoveRequest{}); err != nil {
			return nil, rpcError(err, codes.Unavailable)
		}
		partial = nil
	}
	if err != nil {
		return nil, err
	}
	if _, err := chooseSize(n.request.GetCapacityRange(), at.SizeBytes); err != nil {
		n.dropBookmark(ctx, s)
		return nil, err
	}
	if partial == nil {
		if partial, err = n.create(ctx, s, n.name+client.PartialSuffix, at.SizeBytes, nil); err != nil {
			return nil, err
		}
	}
	q := client.CloneRequest{At: at.Name, To: n.name, HistorySeconds: cmp.Or(n.settings.HistorySeconds, new(int64))}
	_, err = n.admin.Clone(ctx, source.Name, q, func(w client.WorkStatus) { n.progress(100 * w.DoneBytes / max(1, w.TotalBytes)) })
	partial.Name = n.name
	return partial, rpcError(err, codes.Unavailable)
}

// origin returns the volume and bookmark to copy. For a volume it takes a bookmark, or finds that of an earlier attempt.
func (n *creation) origin(ctx context.Context, s *survey) (*client.ClusterVolume, client.Bookmark, error) {
	source := n.request.GetVolumeContentSource()
	if snapshot := source.GetSnapshot(); snapshot != nil {
		return n.lookUpSnapshot(ctx, s, snapshot.GetSnapshotId())
	}
	v, err := n.lookUp(ctx, s, source.GetVolume().GetVolumeId())
	if err != nil {
		return nil, client.Bookmark{}, err
	}
	b, err := n.bookmark(ctx, v, client.BookmarkRequest{Name: cloneBookmark(n.name), KeepSeconds: int64(cloneBookmarkKept.Seconds())})
	return v, b, err
}

// dropBookmark removes the bookmark that origin took. If that fails, it expires.
func (n *creation) dropBookmark(ctx context.Context, s *survey) {
	id := n.request.GetVolumeContentSource().GetVolume().GetVolumeId()
	if i := slices.IndexFunc(s.ClusterVolumes, func(v client.ClusterVolume) bool { return v.UUID == id }); i >= 0 && id != "" {
		_, _ = n.admin.Bookmark(ctx, s.ClusterVolumes[i].Name, client.BookmarkRequest{Name: cloneBookmark(n.name), Remove: true})
	}
}

// finish checks that v matches the request, and takes the steps that follow its creation.
func (n *creation) finish(ctx context.Context, s *survey, v *client.ClusterVolume) error {
	r, cloned := n.request.GetCapacityRange(), n.request.GetVolumeContentSource() != nil
	switch {
	case v.Shared != n.shared:
		return status.Errorf(codes.AlreadyExists, "volume %s exists with other access modes", v.Name)
	case v.SizeBytes > cmp.Or(r.GetLimitBytes(), sizeMax), v.SizeBytes < r.GetRequiredBytes() && !cloned:
		return status.Errorf(codes.AlreadyExists, "volume %s exists with %d bytes", v.Name, v.SizeBytes)
	case v.SizeBytes < r.GetRequiredBytes():
		if _, err := n.admin.Resize(ctx, v.Name, client.ResizeRequest{SizeBytes: n.size}); err != nil {
			return rpcError(err, codes.Unavailable)
		}
		v.SizeBytes = n.size
	}
	n.dropBookmark(ctx, s)
	if len(n.tags()) == 0 && n.apart() == "" {
		return nil
	}
	// A request that names the servers cannot carry these, and healing needs them.
	_, err := n.admin.Set(ctx, v.Name, client.SetRequest{Tags: n.settings.Tags, Apart: n.settings.Apart})
	return rpcError(err, codes.Unavailable)
}
