package main

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/option"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	figures "github.com/blockrepl/blockrepl/blockrepl/report/capacity"
	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// CreateVolume checks the request, and then runs these steps in the background (jobs.go):
//
//  1. run looks for the volume. If an earlier attempt with the same request has made it, only step 4 is left.
//  2. Without a source, createEmpty asks the servers for the volume, with its master near the pod.
//  3. With one, clone does the work. A source volume gets a temporary snapshot
//     (sourceSnapshot). createEmpty makes NAME.partial. The servers copy the snapshot's content, and NAME takes its
//     place when that is complete: see "The walk of a clone" in blockrepl/front/populate/README.md.
//  4. finish grows the volume to the requested size, and sets the options that setLast selects.
//
// A pod then gets the volume through grant.go, stage.go and publish.go.

// healAfterDefault is how long a member may stay away before it is replaced. The servers use this default only for
// volumes that they place themselves, so the driver sets it explicitly, since it often names the servers.
const healAfterDefault = time.Hour

// setLast selects the options that finish sets after the volume is created, because a clone would not inherit them from
// NAME.partial. History is among them, because that of an
// interrupted clone would otherwise begin only after the pod's first writes.
func setLast(o *option.Option) bool {
	return o.Name == option.Snapshots || o.Name == option.Label || o.Name == option.ScrubEvery || o.Name == option.History || o.Name == option.Group
}

// creation is one CreateVolume call. Each step first checks whether an earlier attempt has done it.
type creation struct {
	cluster
	parameters
	needs
	log      *slog.Logger
	request  *csi.CreateVolumeRequest
	name     string
	origin   string // a hash of the parameters and the source, by which a repeated request recognizes its volume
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
	n := &creation{cluster: c.cluster, log: c.log, request: q}
	if n.parameters, err = parseParameters(q.GetParameters(), q.GetMutableParameters()); err != nil {
		return nil, err
	}
	if n.needs, err = c.parseNeeds(q.GetVolumeCapabilities(), n.encrypted); err != nil {
		return nil, err
	}
	if n.size, err = chooseSize(q.GetCapacityRange(), n.minBytes); err != nil {
		return nil, err
	}
	if n.name, err = c.nameInProject(ctx, n.project, q.GetParameters()[claimNamespaceKey], q.GetName()); err != nil {
		return nil, err
	}
	n.warn(c.log, n.name)
	n.origin = originOf(n.parameters, q.GetVolumeContentSource())
	n.copies = cmp.Or(n.copies, c.copies)
	v, err := c.jobs.run(ctx, q, n.run)
	return &csi.CreateVolumeResponse{Volume: v}, err
}

func (c *creation) run(ctx context.Context, progress func(int64)) (*csi.Volume, error) {
	c.progress = progress
	source := c.request.GetVolumeContentSource()
	volumes := append(volumeUUIDs(source.GetSnapshot().GetSnapshotId(), source.GetVolume().GetVolumeId()), c.name, c.name+client.PartialSuffix)
	s, err := c.readPart(ctx, client.StatusQuery{Volumes: volumes, Detail: c.name, AllServers: true})
	if err != nil {
		return nil, err
	}
	if !reachable(s.Cluster, c.request.GetAccessibilityRequirements()) {
		return nil, status.Errorf(codes.ResourceExhausted, "none of the required topologies is in cluster %s, so the volume could not be used where Kubernetes wants it", s.Cluster)
	}
	v, err := workingVolume(s, c.name)
	switch {
	case err != nil:
	case v != nil:
		err = c.checkExisting(v)
	case source == nil:
		v, err = c.createEmpty(ctx, s, c.name, c.size, c.settings.HistorySeconds, members{})
	default:
		v, err = c.clone(ctx, s)
	}
	if err != nil {
		return nil, err
	}
	if err := c.finish(ctx, s, v); err != nil {
		return nil, err
	}
	volume := describe(s, v)
	claim := claimLabel(c.request.GetParameters())
	if c.settings.Label != nil { // the class sets its own label, which finish has stored, so do not label with the claim
		claim = ""
	}
	c.note(ctx, c.log, v, claim, c.origin)
	volume.ContentSource = source
	volume.VolumeContext = map[string]string{}
	if c.encrypted {
		volume.VolumeContext[encryptionKey] = luks
	}
	if c.lease != "" {
		volume.VolumeContext[leaseKey] = c.lease
	}
	if claim != "" {
		volume.VolumeContext[labelKey] = claim
	}
	return volume, nil
}

// workingVolume returns the volume with a name, or nil if there is none. It returns Unavailable for a volume without a
// working master, because its creation may have been interrupted, and the servers may be about to remove it.
func workingVolume(s *clusterState, name string) (*client.ClusterVolume, error) {
	v := s.ClusterVolume(name)
	if v != nil && (v.Master == "" || v.State != client.StateHealthy && v.State != client.StateDegraded) {
		return nil, status.Error(codes.Unavailable, stateText(v))
	}
	return v, nil
}

// createEmpty creates an empty volume on the members in on. If on names none, it puts the master near the pod if
// possible, and otherwise lets the servers choose.
func (c *creation) createEmpty(ctx context.Context, s *clusterState, name string, size int64, history *int64, on members) (*client.ClusterVolume, error) {
	var q client.CreateRequest
	_, first := c.options.Split(setLast)
	option.Fill(&q, first)
	q.Shared = c.shared
	q.HistorySeconds = *cmp.Or(history, new(int64))
	q.SizeBytes = size
	q.CloneOf = on.cloneOf
	if q.Servers == nil {
		q.Copies = c.copies
		q.HealAfterSeconds = cmp.Or(q.HealAfterSeconds, new(int64(healAfterDefault.Seconds())))
		if on.servers == nil {
			on.servers, on.witnesses = c.membersNearPod(ctx, s, name, q)
		}
	}
	if on.servers != nil {
		q = c.onMembers(q, on)
	}
	r, err := c.admin.Create(ctx, name, q)
	if r.Shortfall != "" {
		c.log.Warn("the volume has fewer members than usual, so it survives fewer failures", "volume", name, "warning", r.Shortfall)
	}
	refused := codes.Unavailable
	if _, largest := capacity(s.Servers, &c.parameters); largest < size && (largest > 0 || len(s.absent()) == 0) {
		refused = codes.ResourceExhausted
	}
	return &client.ClusterVolume{Name: name, UUID: r.UUID, SizeBytes: r.SizeBytes, Shared: c.shared}, rpcError(err, refused)
}

// onMembers returns the request q changed to create the volume on the servers that the driver has chosen. The volume
// still gets the storage class's options tags and apart, and the same default for the option follow as a volume that
// the servers place.
func (c *creation) onMembers(q client.CreateRequest, on members) client.CreateRequest {
	q.Servers = on.servers
	q.Witnesses = on.witnesses
	q.Copies = 0
	q.Chosen = true
	q.Tags = c.tags()
	q.Apart = c.apart()
	q.Follow = cmp.Or(q.Follow, "master")
	return q
}

// members are the servers that the driver has chosen: near a pod, or those of a clone's source.
type members struct {
	servers, witnesses []string
	cloneOf            string // the uuid of a clone's source, whose blocks the clone may share
}

// membersOfSource returns the members of the volume source as those for its clone, because only they can copy it
// without using the network. It returns no members unless they suit the clone's storage class and are no fuller than
// other servers.
func (c *creation) membersOfSource(ctx context.Context, s *clusterState, source *client.ClusterVolume, at *client.Snapshot) members {
	var on members
	on.servers, on.witnesses = cloneMembers(source, s, &c.parameters, preferredPlace(s.Cluster, c.request.GetAccessibilityRequirements()))
	if on.servers == nil || c.options[option.Servers] != "" || !figures.CloneStays(s.Servers, on.servers, c.wish(), at.SizeBytes) {
		return members{}
	}
	if _, err := c.admin.Create(ctx, c.name+client.PartialSuffix, c.onMembers(client.CreateRequest{SizeBytes: at.SizeBytes, CloneOf: source.UUID, DryRun: true}, on)); err != nil {
		c.log.Warn("the source's servers cannot take its clone, so it is copied to others", "volume", c.name, "err", err)
		return members{}
	}
	return on
}

// membersNearPod returns the members for a volume near the pod, or nil to leave the choice to the servers.
func (c *creation) membersNearPod(ctx context.Context, s *clusterState, name string, q client.CreateRequest) (servers, witnesses []string) {
	place := preferredPlace(s.Cluster, c.request.GetAccessibilityRequirements())
	if place == nil {
		return nil, nil
	}
	q.DryRun = true
	plan, err := c.admin.Create(ctx, name, q)
	if err != nil {
		return nil, nil
	}
	servers, witnesses = moveNear(&plan, s, &c.parameters, place)
	if servers == nil {
		return nil, nil
	}
	if near, err := c.admin.Create(ctx, name, c.onMembers(q, members{servers: servers, witnesses: witnesses})); err != nil || len(near.Absent) > len(plan.Absent) {
		return nil, nil
	}
	return servers, witnesses
}

// clone copies the source into a new volume. It first creates NAME.partial, the unfinished clone, itself: the servers
// would give that volume the source's members and settings, but it needs those of its own storage class, on servers
// that are up.
func (c *creation) clone(ctx context.Context, s *clusterState) (*client.ClusterVolume, error) {
	partial, err := workingVolume(s, c.name+client.PartialSuffix)
	if err != nil {
		return nil, err
	}
	source, at, err := c.sourceSnapshot(ctx, s)
	if partial != nil && (notFound(err) || err == nil && (partial.SizeBytes != at.SizeBytes || partial.Shared != c.shared)) {
		if _, err := c.admin.ByID(partial.UUID).Remove(ctx, partial.Name, client.RemoveRequest{AsPlatform: true}); err != nil {
			return nil, rpcError(err, codes.Unavailable)
		}
		partial = nil
	}
	if err != nil {
		return nil, err
	}
	if _, err := chooseSize(c.request.GetCapacityRange(), at.SizeBytes); err != nil {
		c.dropCloneSnapshot(ctx, s)
		return nil, err
	}
	if partial == nil {
		on := c.membersOfSource(ctx, s, source, &at)
		on.cloneOf = source.UUID
		if partial, err = c.createEmpty(ctx, s, c.name+client.PartialSuffix, at.SizeBytes, nil, on); err != nil {
			return nil, err
		}
	}
	q := client.CloneRequest{At: at.Name, To: c.name, HistorySeconds: cmp.Or(c.settings.HistorySeconds, new(int64))}
	r, err := c.admin.ByID(source.UUID).Clone(ctx, source.Name, q, func(w client.WorkStatus) { c.progress(100 * w.DoneBytes / max(1, w.TotalBytes)) })
	partial.Name = c.name
	partial.UUID = cmp.Or(r.UUID, partial.UUID)
	return partial, rpcError(err, codes.Unavailable)
}

// sourceSnapshot returns the volume and the snapshot to clone from. If the request's source is a volume, it takes a
// temporary snapshot, or finds the one that an earlier attempt took.
func (c *creation) sourceSnapshot(ctx context.Context, s *clusterState) (*client.ClusterVolume, client.Snapshot, error) {
	source := c.request.GetVolumeContentSource()
	if snapshot := source.GetSnapshot(); snapshot != nil {
		v, b, err := c.lookUpSnapshot(ctx, s, snapshot.GetSnapshotId())
		if b.Lost {
			err = errLostSnapshot(v, b)
		}
		return v, b, err
	}
	v, err := c.lookUp(ctx, s, source.GetVolume().GetVolumeId())
	if err != nil {
		return nil, client.Snapshot{}, err
	}
	b, err := c.ensureSnapshot(ctx, v, client.SnapshotRequest{Name: cloneSnapshot(c.name), KeepSeconds: int64(cloneSnapshotKept.Seconds())})
	if b.Lost {
		c.dropCloneSnapshot(ctx, s)
		err = status.Errorf(codes.Unavailable, "snapshot %s of volume %s is lost; the next attempt takes another", b.Name, v.Name)
	}
	return v, b, err
}

// dropCloneSnapshot removes the temporary snapshot that sourceSnapshot took. It ignores errors, because the snapshot
// expires by itself.
func (c *creation) dropCloneSnapshot(ctx context.Context, s *clusterState) {
	id := c.request.GetVolumeContentSource().GetVolume().GetVolumeId()
	if v := s.VolumeByID(id); v != nil && id != "" {
		_, _ = c.admin.ByID(v.UUID).Snapshot(ctx, v.Name, client.SnapshotRequest{Name: cloneSnapshot(c.name), Remove: true})
	}
}

// finish checks that v matches the request, grows a clone to the requested size, removes the clone's temporary
// snapshot, and sets the options that setLast selects.
func (c *creation) finish(ctx context.Context, s *clusterState, v *client.ClusterVolume) error {
	r := c.request.GetCapacityRange()
	cloned := c.request.GetVolumeContentSource() != nil
	switch {
	case v.Shared != c.shared:
		return status.Errorf(codes.AlreadyExists, "volume %s exists with other access modes", v.Name)
	case v.SizeBytes > cmp.Or(r.GetLimitBytes(), sizeMax), v.SizeBytes < r.GetRequiredBytes() && !cloned:
		return status.Errorf(codes.AlreadyExists, "volume %s exists with %d bytes", v.Name, v.SizeBytes)
	case v.SizeBytes < r.GetRequiredBytes():
		if _, err := c.admin.ByID(v.UUID).Resize(ctx, v.Name, client.ResizeRequest{SizeBytes: c.size}); err != nil {
			return rpcError(err, codes.Unavailable)
		}
		v.SizeBytes = c.size
	}
	c.dropCloneSnapshot(ctx, s)
	last := c.options.Only(setLast)
	if len(last) == 0 {
		return nil
	}
	_, err := c.admin.ByID(v.UUID).Set(ctx, v.Name, last.SetOnNew())
	return rpcError(err, codes.Unavailable)
}
