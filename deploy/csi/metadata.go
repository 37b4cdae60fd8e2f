package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/base/backoff"
	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// The SnapshotMetadata service tells backup programs which blocks of a snapshot they must read. An answer may list too
// many blocks, but never too few: where the driver cannot be sure, it lists everything or fails.
//
// The allocated blocks come from NBD's block status of the snapshot, and the changed blocks from the same route as for
// `snapshot diff`. If the base has been deleted, that route answers from the servers' record of changes.

type metadataService struct {
	csi.UnimplementedSnapshotMetadataServer
	cluster
	nbd   client.Addr
	log   *slog.Logger
	slots chan struct{} // holds one element for each running listing
}

func newMetadataService(c cluster, nbd client.Addr, log *slog.Logger) *metadataService {
	return &metadataService{cluster: c, nbd: nbd, log: log, slots: make(chan struct{}, listingsMax)}
}

func (m *metadataService) GetMetadataAllocated(q *csi.GetMetadataAllocatedRequest, stream csi.SnapshotMetadata_GetMetadataAllocatedServer) error {
	if err := required("snapshot_id", q.GetSnapshotId()); err != nil {
		return err
	}
	send := func(capacity int64, ranges []*csi.BlockMetadata) error {
		return stream.Send(&csi.GetMetadataAllocatedResponse{
			BlockMetadataType: csi.BlockMetadataType_VARIABLE_LENGTH, VolumeCapacityBytes: capacity, BlockMetadata: ranges})
	}
	l := &listing{metadataService: m, targetID: q.GetSnapshotId(), out: rangeWriter{next: q.GetStartingOffset(), send: send}}
	return l.serve(stream.Context(), "GetMetadataAllocated", q.GetMaxResults())
}

func (m *metadataService) GetMetadataDelta(q *csi.GetMetadataDeltaRequest, stream csi.SnapshotMetadata_GetMetadataDeltaServer) error {
	if err := required("base_snapshot_id", q.GetBaseSnapshotId(), "target_snapshot_id", q.GetTargetSnapshotId()); err != nil {
		return err
	}
	send := func(capacity int64, ranges []*csi.BlockMetadata) error {
		return stream.Send(&csi.GetMetadataDeltaResponse{
			BlockMetadataType: csi.BlockMetadataType_VARIABLE_LENGTH, VolumeCapacityBytes: capacity, BlockMetadata: ranges})
	}
	l := &listing{metadataService: m, baseID: q.GetBaseSnapshotId(), targetID: q.GetTargetSnapshotId(),
		out: rangeWriter{next: q.GetStartingOffset(), send: send}}
	return l.serve(stream.Context(), "GetMetadataDelta", q.GetMaxResults())
}

// listing is one call of the service.
type listing struct {
	*metadataService
	baseID, targetID string // baseID is "" if the call asks for the allocated blocks
	volume           *client.ClusterVolume
	base, target     client.Snapshot
	baseErr          error       // why the base was not found, or nil; base then has only the name and the number in its id
	hidden           int64       // the bytes of the LUKS header, which pods do not see; 0 for a claim without encryption
	out              rangeWriter // counts offsets as pods do; its capacity is 0 until hidden is known
}

// serve runs the listing, and logs its failure.
func (l *listing) serve(ctx context.Context, method string, maxResults int32) error {
	began := time.Now()
	err := l.run(client.OnBehalfOf(ctx, "kubernetes "+method+" snapshot="+l.targetID), maxResults)
	if err != nil && ctx.Err() != nil {
		err = status.FromContextError(ctx.Err()).Err()
	}
	if err != nil {
		l.log.Warn("call failed", "snapshot", l.targetID, "base", l.baseID, "method", method,
			"took", time.Since(began).Round(time.Millisecond), "code", status.Code(err), "err", status.Convert(err).Message())
	}
	return err
}

func (l *listing) run(ctx context.Context, maxResults int32) error {
	if maxResults < 0 {
		return invalid("max_results is negative")
	}
	l.out.batchMax = int(min(cmp.Or(maxResults, rangesMax), rangesMax))
	if err := l.findSnapshots(ctx); err != nil {
		return err
	}
	select {
	case l.slots <- struct{}{}:
		defer func() { <-l.slots }()
	case <-time.After(callTimeout):
		return status.Errorf(codes.ResourceExhausted, "%d other calls have been listing blocks for %v; try again later", listingsMax, callTimeout)
	case <-ctx.Done():
		return ctx.Err()
	}
	// Outlast a failover or a restart of a server, because backup programs read the whole device after any error.
	pauses := backoff.Between(listingPauseMin, listingPauseMax)
	for failures := 1; ; failures++ {
		before := l.out.next
		err := l.attempt(ctx)
		if err == nil {
			return l.out.finish()
		}
		if l.out.next > before {
			failures = 1
		}
		if status.Code(err) != codes.Unavailable || failures == listingFailuresMax || !clock.Sleep(ctx, pauses.After(failures)) {
			return err
		}
	}
}

// findSnapshots looks up the volume and its snapshots. It adds the record numbers to the ids, so that the next lookup
// fails if a name has passed to another snapshot.
func (l *listing) findSnapshots(ctx context.Context) error {
	target, err := parseSnapshotID(l.targetID)
	if err != nil {
		return err
	}
	base, err := parseSnapshotID(cmp.Or(l.baseID, l.targetID))
	if err != nil {
		return err
	}
	// Check this before any lookup, because the sidecar has verified the caller's rights only for the target.
	if base.volume != target.volume {
		return invalid("snapshots %s and %s belong to different volumes", l.baseID, l.targetID)
	}
	ctx, cancel := context.WithTimeout(ctx, stateWait)
	defer cancel()
	s, err := l.readVolumes(ctx, l.targetID)
	if err != nil {
		return err
	}
	if err := l.findSnapshot(ctx, s, &l.targetID, &l.target); err != nil || l.baseID == "" {
		return err
	}
	l.baseErr = l.findSnapshot(ctx, s, &l.baseID, &l.base)
	if l.baseErr != nil {
		// The servers may remember a deleted base, which its name and its record number identify.
		if base.seq == 0 {
			return l.baseErr
		}
		l.base = client.Snapshot{Name: base.name, Seq: base.seq}
	}
	if l.base.Seq > l.target.Seq {
		return invalid("the base snapshot %s is newer than the target snapshot %s", l.base.Name, l.target.Name)
	}
	return nil
}

// findSnapshot looks up the snapshot *id. On success it stores the snapshot in *found, and its complete id in *id.
func (l *listing) findSnapshot(ctx context.Context, s *clusterState, id *string, found *client.Snapshot) error {
	v, b, err := l.lookUpSnapshot(ctx, s, *id)
	if err != nil {
		return err
	}
	if b.Lost {
		return errLostSnapshot(v, b)
	}
	l.volume = v
	*found = b
	*id = snapshotID{v.UUID, b.Name, b.Seq}.String()
	return nil
}

// attempt lists the ranges that follow those listed so far.
func (l *listing) attempt(ctx context.Context) error {
	export := client.ExportName{Volume: l.volume.Name, ID: l.volume.UUID, At: l.target.Name, Client: "blockrepl-csi", ReadOnly: true}
	r, openErr := openExportReader(ctx, l.nbd, export)
	if openErr == nil {
		defer r.close()
	}
	// NBD opens a snapshot by its name, so check afterwards that the name still belongs to the requested snapshot.
	if err := l.findSnapshots(ctx); err != nil {
		return err
	}
	if openErr != nil {
		return l.unavailable(openErr)
	}
	if l.out.capacity == 0 {
		if err := l.findCapacity(ctx, r); err != nil {
			return err
		}
	}
	for s, err := range l.ranges(ctx, r) {
		if err != nil {
			return l.errorOfRanges(err)
		}
		if err := l.out.add(span{s.lo - l.hidden, s.hi - l.hidden}); err != nil {
			return status.Errorf(codes.Aborted, "send the list of blocks: %v", err)
		}
	}
	return nil
}

// errorOfRanges returns the error of the call after an error of ranges. If no server knows the changes since a base that
// was not found, the call fails as the lookup of the base did.
func (l *listing) errorOfRanges(err error) error {
	if e, ok := errors.AsType[*client.CommandError](err); ok && e.Code == client.CodeNotFound && l.baseErr != nil {
		lookup := status.Convert(l.baseErr)
		return status.Errorf(lookup.Code(), "%s; %s", lookup.Message(), errorText(err))
	}
	return l.unavailable(err)
}

func (l *listing) unavailable(err error) error {
	return status.Errorf(codes.Unavailable, "list the blocks of snapshot %s of volume %s: %s", l.target.Name, l.volume.Name, errorText(err))
}

// findCapacity finds the size of the device that a pod gets from the snapshot, and checks the starting offset.
func (l *listing) findCapacity(ctx context.Context, r *exportReader) error {
	head, err := r.read(span{0, min(luksHeadBytes, l.target.SizeBytes)})
	if err != nil {
		return l.unavailable(err)
	}
	if l.hidden, err = l.hiddenBytes(ctx, l.volume, head, l.target.SizeBytes); err != nil {
		return err
	}
	l.out.capacity = l.target.SizeBytes - l.hidden
	if l.out.next < 0 || l.out.next > l.out.capacity {
		return status.Errorf(codes.OutOfRange, "starting_offset %d: want 0 to %d", l.out.next, l.out.capacity)
	}
	return nil
}

// ranges yields the ranges that remain to be listed, as offsets of the volume. An error ends the list.
func (l *listing) ranges(ctx context.Context, r *exportReader) iter.Seq2[span, error] {
	rest := span{l.hidden + l.out.next, l.target.SizeBytes}
	switch {
	case l.hidden == 0 && l.baseID == "":
		return r.allocated(rest)
	case l.hidden == 0:
		return l.changed(ctx, rest.lo)
	case l.baseID == "":
		// A hole decrypts to noise and not to zeroes, and the pod may depend on that noise, as the parity of a RAID does.
		return only(rest, nil)
	}
	// A changed LUKS header may hold another key, with which the unchanged blocks decrypt to other data.
	for first, err := range l.changed(ctx, 0) {
		if err != nil || first.lo < l.hidden {
			return only(rest, err)
		}
		break
	}
	return l.changed(ctx, rest.lo)
}

func only(s span, err error) iter.Seq2[span, error] {
	return func(yield func(span, error) bool) { yield(s, err) }
}

// changed yields the ranges from byte off on that were written, trimmed, zeroed or added between the two snapshots. If
// the base has been deleted, it also yields the later changes. It holds one page of ranges at a time.
func (l *listing) changed(ctx context.Context, off int64) iter.Seq2[span, error] {
	return func(yield func(span, error) bool) {
		for {
			page, err := l.pageOfChanges(ctx, off)
			if err != nil {
				yield(span{}, err)
				return
			}
			for _, x := range page.Extents {
				if !yield(span{x.Offset, x.Offset + x.Length}, nil) {
					return
				}
			}
			if page.Next == 0 {
				return
			}
			off = page.Next
		}
	}
}

func (l *listing) pageOfChanges(ctx context.Context, off int64) (client.DiffReport, error) {
	ctx, cancel := context.WithTimeout(ctx, extentsWait)
	defer cancel()
	q := client.DiffRequest{From: l.base.Name, To: l.target.Name}
	if l.baseErr != nil {
		q.From = fmt.Sprintf("%s@%d", l.base.Name, l.base.Seq)
	}
	page, err := l.admin.ByID(l.volume.UUID).DiffPage(ctx, l.volume.Name, q, off)
	if err == nil && (page.From.Seq != l.base.Seq || page.To.Seq != l.target.Seq) {
		err = errors.New("one of the two snapshots was replaced by another of the same name")
	}
	return page, err
}
