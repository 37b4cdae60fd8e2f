package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
)

// Comes from: a volume that the driver has not created, such as an imported disk. Does: labels the volume, and prints a
// PersistentVolume and a claim for it. Goes to: kubectl, through commands.go.
//
// The command stores no record of the claim, so a mistyped command can simply be repeated. The recorder stores the
// record once the objects exist in Kubernetes.

var accessModes = []string{"ReadWriteOnce", "ReadWriteOncePod", "ReadOnlyMany", "ReadWriteMany"}

func (c *command) adopt(ctx context.Context) error {
	r, err := c.adoptedRecord()
	if err != nil {
		return err
	}
	s, notes, err := c.readNotes(ctx)
	if err != nil {
		return err
	}
	v, err := chooseAdopted(s, notes, r)
	if err != nil {
		return err
	}
	former, _ := parseRecord(notes[v.UUID], v.Name)
	if former != nil { // the volume stays encrypted, so pods need the former claim's passphrase
		r.Encryption = former.Encryption
		r.Lease = former.Lease
		r.SecretNamespace = former.SecretNamespace
		r.SecretName = former.SecretName
	}
	if former != nil && former.Released {
		fmt.Fprintf(c.remarks, "the former claim of volume %s was deleted; if its PersistentVolume %s still exists, delete that and repeat this command\n", v.Name, former.PV)
	}
	if c.dryRun {
		fmt.Fprintf(c.remarks, "volume %s (%s) would get the Kubernetes claim %s\n", v.Name, quantity(v.SizeBytes), r.claimName())
		return nil
	}
	label := claimLabel(map[string]string{claimNamespaceKey: r.Namespace, claimNameKey: r.Claim})
	if err := c.setWithRetry(ctx, v.UUID, v.Name, client.SetRequest{Label: &label}); err != nil {
		return fmt.Errorf("label volume %s: %w", v.Name, err)
	}
	r.PV = adoptedName(v)
	return printObjects(c.out, s.Cluster, []recordedVolume{{r, v}})
}

// adoptedName returns the name of an adopted volume's PersistentVolume. The name depends on the volume alone, so that
// a repeated command does not give the volume a second PersistentVolume.
func adoptedName(v *client.ClusterVolume) string { return "adopted-" + v.UUID }

// adoptedRecord returns the claim that the command line describes, without the name of its PersistentVolume. It names
// no file system, so the driver mounts whichever it finds on the volume.
func (f *commandFlags) adoptedRecord() (*record, error) {
	switch {
	case len(f.args) != 2 || !claimPattern.MatchString(f.args[1]):
		return nil, fmt.Errorf("%w: adopt needs a volume, and then its new Kubernetes claim as NAMESPACE/NAME; see blockrepl-csi adopt --help", errUsage)
	case !slices.Contains(accessModes, f.accessMode):
		return nil, fmt.Errorf("%w: --access-mode %q: want one of %v", errUsage, f.accessMode, accessModes)
	case f.reclaimPolicy != "Retain" && f.reclaimPolicy != "Delete":
		return nil, fmt.Errorf("%w: --reclaim-policy %q: want Retain or Delete", errUsage, f.reclaimPolicy)
	}
	claim := claimPattern.FindStringSubmatch(f.args[1])
	return &record{Volume: f.args[0], Namespace: claim[1], Claim: claim[2], Class: f.class, Modes: f.accessMode, Block: f.block, Deletes: f.reclaimPolicy == "Delete"}, nil
}

// chooseAdopted returns the volume that wanted names, unless the volume cannot get that claim. notes holds the volumes'
// encoded claim records by uuid.
func chooseAdopted(s *clusterState, notes map[string]string, wanted *record) (*client.ClusterVolume, error) {
	if s.Incomplete != "" {
		return nil, errors.New(s.Incomplete)
	}
	var v *client.ClusterVolume
	for i := range s.ClusterVolumes {
		other := &s.ClusterVolumes[i]
		if other.Name == wanted.Volume || v == nil && finalName(other) == wanted.Volume {
			v = other
		} else if r, _ := parseRecord(notes[other.UUID], other.Name); r != nil && r.bound() && r.claimName() == wanted.claimName() {
			return nil, fmt.Errorf("the Kubernetes claim %s has the volume %s; choose another name for the claim", r.claimName(), other.Name)
		}
	}
	switch {
	case v == nil:
		return nil, fmt.Errorf("there is no volume %q; see `%v`", wanted.Volume, finding.Run("volume list"))
	case v.State == client.StateUnreachable:
		return nil, errors.New(stateText(v))
	case !claimable(v):
		return nil, fmt.Errorf("volume %s is only partly filled with data; wait for its import, or repeat the import", v.Name)
	case v.Standby != nil:
		return nil, fmt.Errorf("volume %s is a standby, or superseded; see `%v`", v.Name, finding.Run("status", v.Name))
	}
	r, _ := parseRecord(notes[v.UUID], v.Name)
	if r != nil && !r.Released && (r.PV != adoptedName(v) || r.claimName() != wanted.claimName()) {
		return nil, fmt.Errorf("volume %s already has the PersistentVolume %s; to print its objects: blockrepl-csi claims %[1]s", v.Name, r.PV)
	}
	return v, nil
}
