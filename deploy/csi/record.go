package main

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"

	"github.com/blockrepl/blockrepl/blockrepl/base/plain"
	"github.com/blockrepl/blockrepl/blockrepl/core/roster"
	"github.com/blockrepl/blockrepl/deploy/csi/kubeapi"
)

// Comes from: a PersistentVolume and its claim. Does: condenses them into the note that their volume carries into the
// archive. Goes to: recorder.go, which stores it, and manifests.go, which prints the objects again.
//
// The note is a URL query with the keys of record.fields, and v=1. Empty values are left out, and unknown keys are
// ignored. It names a Secret, and never holds one.

const recordVersion = "1"

// record holds what Kubernetes knows about a volume and the servers do not: the fields of its PersistentVolume and its
// claim.
type record struct {
	PV string
	// Volume is the volume's name, or "" if the name follows from PV. It shows whose record this is, because a copy of
	// the volume under another name inherits the record but must not get the claim.
	Volume           string
	Namespace, Claim string // "" if the PersistentVolume was never claimed
	// Released is set if the claim has been deleted.
	Released bool
	// Ephemeral is set if the claim was made for a pod, and ends with it.
	Ephemeral bool
	// Cut is set if the encoded record would exceed roster.ClaimMax. Only PV and Volume are kept then, and the claim's
	// name if it fits.
	Cut                         bool
	Class, AttributesClass      string
	Request                     string // the size that the claim requests, spelled as in the claim
	Modes                       string // the PersistentVolume's access modes, separated by commas like MountOptions
	ClaimModes                  string // the claim's access modes; "" if they equal Modes
	Block, ReadOnly             bool
	FS, MountOptions            string
	Encryption                  string
	Lease                       string // of the claim's share, spelled as in the storage class
	SecretNamespace, SecretName string // the Secret that holds the LUKS passphrase
	// Deletes is set if the volume is deleted with its claim.
	Deletes bool
}

func (r *record) fields() (texts map[string]*string, flags map[string]*bool) {
	texts = map[string]*string{"pv": &r.PV, "volume": &r.Volume, "ns": &r.Namespace, "claim": &r.Claim, "class": &r.Class, "attrs": &r.AttributesClass,
		"lease": &r.Lease, "size": &r.Request, "modes": &r.Modes, "cmodes": &r.ClaimModes, "fs": &r.FS, "mount": &r.MountOptions, "enc": &r.Encryption, "sns": &r.SecretNamespace, "secret": &r.SecretName}
	return texts, map[string]*bool{"released": &r.Released, "pod": &r.Ephemeral, "cut": &r.Cut, "block": &r.Block, "ro": &r.ReadOnly, "delete": &r.Deletes}
}

// String encodes the record as the URL query that is stored in the volume, its note.
func (r *record) String() string {
	q := url.Values{"v": {recordVersion}}
	texts, flags := r.fields()
	for key, text := range texts {
		q.Set(key, *text)
	}
	for key, flag := range flags {
		q.Set(key, map[bool]string{true: "1"}[*flag])
	}
	maps.DeleteFunc(q, func(_ string, values []string) bool { return values[0] == "" })
	return q.Encode()
}

// fitted returns r if its encoding fits into roster.ClaimMax, and otherwise a shortened record with Cut set. Even a
// shortened record must be stored, because the volume's older record may name another claim.
func (r *record) fitted() *record {
	for _, shorter := range []*record{r, {Cut: true, PV: r.PV, Volume: r.Volume, Namespace: r.Namespace, Claim: r.Claim, Released: r.Released, Ephemeral: r.Ephemeral}} {
		if len(shorter.String()) <= roster.ClaimMax {
			return shorter
		}
	}
	return &record{Cut: true, PV: r.PV, Volume: r.Volume}
}

var errCut = fmt.Errorf("the record of the volume's Kubernetes claim would exceed %d bytes, because of long names or mount options", roster.ClaimMax)

var errNoRecord = errors.New("the volume has no record of a Kubernetes claim, so no claim can be recreated from it")

// parseRecord decodes the claim record in note, which is stored in the named volume. It returns errNoRecord if note is
// empty, or was inherited from another volume.
func parseRecord(note, volume string) (*record, error) {
	q, err := url.ParseQuery(note)
	switch {
	case note == "":
		return nil, errNoRecord
	case q.Get("v") != recordVersion:
		return nil, fmt.Errorf("the record of the volume's Kubernetes claim has version %.8q, and this program reads %s: use a newer image", q.Get("v"), recordVersion)
	case err != nil || q.Get("pv") == "" || q.Get("modes") == "" && !q.Has("cut"):
		return nil, fmt.Errorf("the record of the volume's Kubernetes claim is malformed: %q", note)
	}
	r := new(record)
	texts, flags := r.fields()
	for key, text := range texts {
		*text = plain.Text(q.Get(key)) // escape control characters, because the note may come from a foreign archive
	}
	for key, flag := range flags {
		*flag = q.Has(key)
	}
	if owner := cmp.Or(r.Volume, volumeName(r.PV)); owner != volume {
		return nil, fmt.Errorf("%w, except that of volume %q", errNoRecord, owner)
	}
	return r, nil
}

// bound reports whether the volume had a claim that should come back.
func (r *record) bound() bool { return r.Claim != "" && !r.Released && !r.Ephemeral }

// claimName returns NAMESPACE/NAME.
func (r *record) claimName() string { return r.Namespace + "/" + r.Claim }

const provisionedBy = "pv.kubernetes.io/provisioned-by"

// persistentVolume and volumeClaim are the parts of those objects that the driver reads.
type (
	persistentVolume struct {
		Metadata kubeapi.Metadata
		Spec     struct {
			ClaimRef                                    reference
			StorageClassName, VolumeAttributesClassName string
			AccessModes, MountOptions                   []string
			VolumeMode, PersistentVolumeReclaimPolicy   string
			CSI                                         struct {
				Driver, VolumeHandle, FSType string
				ReadOnly                     bool
				VolumeAttributes             map[string]string
				NodeStageSecretRef           reference
			}
		}
	}
	volumeClaim struct {
		Metadata kubeapi.Metadata
		Spec     struct {
			AccessModes []string
			Resources   struct{ Requests struct{ Storage string } }
		}
	}
	reference struct{ Kind, Namespace, Name, UID string }
)

// recordOf builds the record for the named volume from its PersistentVolume and claim. claim is nil if no claim has the
// uid in pv's claimRef.
func recordOf(volume string, pv *persistentVolume, claim *volumeClaim) *record {
	s := &pv.Spec
	r := &record{PV: pv.Metadata.Name, Namespace: s.ClaimRef.Namespace, Claim: s.ClaimRef.Name, Released: s.ClaimRef.UID != "" && claim == nil,
		Class: s.StorageClassName, AttributesClass: s.VolumeAttributesClassName, Modes: strings.Join(s.AccessModes, ","),
		Block: s.VolumeMode == "Block", ReadOnly: s.CSI.ReadOnly, FS: s.CSI.FSType, MountOptions: strings.Join(s.MountOptions, ","),
		Encryption: s.CSI.VolumeAttributes[encryptionKey], SecretNamespace: s.CSI.NodeStageSecretRef.Namespace, SecretName: s.CSI.NodeStageSecretRef.Name,
		Lease:   s.CSI.VolumeAttributes[leaseKey],
		Deletes: s.PersistentVolumeReclaimPolicy == "Delete" && pv.Metadata.Annotations[provisionedBy] == driverName}
	if volume != volumeName(r.PV) {
		r.Volume = volume
	}
	if claim != nil {
		// An ephemeral claim is owned by a pod, and its name begins with the pod's name. The owner alone is no proof,
		// because a StatefulSet also makes a pod the owner while it scales down; the names of its claims end with the
		// pod's name.
		isItsPod := func(o kubeapi.Owner) bool { return o.Kind == "Pod" && strings.HasPrefix(r.Claim, o.Name+"-") }
		r.Ephemeral = slices.ContainsFunc(claim.Metadata.OwnerReferences, isItsPod)
		r.Request = claim.Spec.Resources.Requests.Storage
		// A claim's access modes are immutable, so the printed claim must repeat them exactly.
		if !slices.Equal(claim.Spec.AccessModes, s.AccessModes) {
			r.ClaimModes = strings.Join(claim.Spec.AccessModes, ",")
		}
	}
	return r
}
