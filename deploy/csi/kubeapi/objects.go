package kubeapi

import (
	"context"
	"time"
)

// Metadata is the part of any object's metadata that the agent and the driver read.
type Metadata struct {
	Namespace, Name, UID, ResourceVersion string
	Generation                            int64
	Labels, Annotations                   map[string]string
	CreationTimestamp, DeletionTimestamp  time.Time
	OwnerReferences                       []Owner
}

// Owner names the object with which another is deleted.
type Owner struct{ Kind, Name string }

// Node is the part of a Node that the agent and the driver read.
type Node struct {
	Metadata Metadata
	Spec     struct {
		Taints        []Taint
		Unschedulable bool // cordoned
	}
	Status struct{ Addresses []NodeAddress }
}

// Taint keeps pods off a Node.
type Taint struct{ Key, Effect string }

// NodeAddress is an IP address or a host name of a Node.
type NodeAddress struct{ Type, Address string }

// DaemonSet is the part of a DaemonSet by which its pod learns why it must stop.
type DaemonSet struct {
	Metadata Metadata
	Spec     struct {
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
