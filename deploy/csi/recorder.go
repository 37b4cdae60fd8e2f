package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/base/clock"
	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/deploy/csi/kubeapi"
)

// Comes from: the PersistentVolumes and claims of Kubernetes. Does: keeps the record of each in its volume. Goes to: the
// archive and standbys, through the servers.
//
// CreateVolume cannot do this: the provisioner tells it neither the class nor the Secret, and a volume may be older than
// this driver, or get another claim. A record is never removed, because an empty Kubernetes is when it is needed.

type recorder struct {
	cluster
	api     *kubeapi.Client
	wakeups chan struct{} // holds at most one request for an early round
}

// wake asks the recorder to store the claims' records soon, ahead of its interval. r may be nil.
func (r *recorder) wake() {
	if r != nil {
		clock.Signal(r.wakeups)
	}
}

// round stores the claim records that have changed in their volumes. A failure for one volume does not stop the others.
func (r *recorder) round(ctx context.Context) error {
	changed, err := r.outdated(ctx)
	if err != nil || len(changed) == 0 {
		return err
	}
	var ids []string
	for _, line := range changed {
		ids = append(ids, line.UUID)
	}
	s, err := r.readVolumes(ctx, ids...)
	if err != nil {
		return err
	}
	var failed []string
	for _, line := range changed {
		v := s.VolumeByID(line.UUID)
		// Skip a standby too, because it gets its claim record from the volume that it follows.
		if v == nil || v.Standby != nil || v.State == client.StateUnreachable {
			continue
		}
		_, refused := r.admin.ByID(v.UUID).Set(ctx, v.Name, client.SetRequest{Claim: &line.Claim})
		if stored, _ := parseRecord(line.Claim, v.Name); refused == nil && stored != nil && stored.Cut {
			refused = errCut
		}
		if refused != nil {
			failed = append(failed, v.Name)
			err = cmp.Or(err, refused)
		}
	}
	if err != nil {
		return fmt.Errorf("volume %s and %d more: %w", failed[0], len(failed)-1, err)
	}
	return nil
}

// outdated returns the volumes whose stored claim record differs from the state in Kubernetes, each with its new record
// in Claim.
func (r *recorder) outdated(ctx context.Context) ([]client.VolumeLine, error) {
	// List the PersistentVolumes before the claims. A claim exists before a PersistentVolume refers to it, so a claim
	// that is then missing from the list was really deleted.
	pvs, err := kubeapi.List[persistentVolume](ctx, r.api, "/api/v1/persistentvolumes")
	if err != nil {
		return nil, err
	}
	claims, err := kubeapi.List[volumeClaim](ctx, r.api, "/api/v1/persistentvolumeclaims")
	if err != nil {
		return nil, err
	}
	list, err := r.admin.Volumes(ctx)
	return changedRecords(list.Volumes, pvs, claims), err
}

// changedRecords returns the volumes whose stored claim record differs from pvs and claims, each with its new record in
// Claim. If several PersistentVolumes name one volume, the first that has a claim counts.
func changedRecords(volumes []client.VolumeLine, pvs []persistentVolume, claims []volumeClaim) (changed []client.VolumeLine) {
	claimOf := map[string]*volumeClaim{}
	pvOf := map[string]*persistentVolume{}
	for i := range claims {
		claimOf[claims[i].Metadata.UID] = &claims[i]
	}
	claimed := func(pv *persistentVolume) bool { return pv != nil && claimOf[pv.Spec.ClaimRef.UID] != nil }
	for i := range slices.Backward(pvs) {
		if pv, id := &pvs[i], pvs[i].Spec.CSI.VolumeHandle; pv.Spec.CSI.Driver == driverName && (claimed(pv) || !claimed(pvOf[id])) {
			pvOf[id] = pv
		}
	}
	for _, v := range volumes {
		if pv := pvOf[v.UUID]; pv != nil {
			if note := recordOf(v.Name, pv, claimOf[pv.Spec.ClaimRef.UID]).fitted().String(); note != v.Claim {
				v.Claim = note
				changed = append(changed, v)
			}
		}
	}
	return changed
}
