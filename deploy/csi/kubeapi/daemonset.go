package kubeapi

import "context"

// DaemonSet is the part of a DaemonSet by which its pod learns why it must stop.
type DaemonSet struct {
	Metadata struct {
		Generation        int64
		DeletionTimestamp string
	}
	Spec struct {
		Template struct {
			Spec struct{ NodeSelector map[string]string }
		}
	}
	Status struct{ ObservedGeneration, DesiredNumberScheduled, UpdatedNumberScheduled int64 }
}

// RollingOut reports whether the DaemonSet is replacing its pods.
func (d *DaemonSet) RollingOut() bool {
	s := d.Status
	return s.ObservedGeneration < d.Metadata.Generation || s.UpdatedNumberScheduled < s.DesiredNumberScheduled
}

// DaemonSet reads a DaemonSet of the pod's namespace.
func (k *Client) DaemonSet(ctx context.Context, name string) (set DaemonSet, err error) {
	err = k.Get(ctx, "/apis/apps/v1/namespaces/"+k.Namespace+"/daemonsets/"+name, &set)
	return set, err
}
