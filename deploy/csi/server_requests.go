package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/blockrepl/blockrepl/deploy/csi/kubeapi"
)

// Comes from: the pods of the chart's servers. Does: lowers the requests of a pod that waits for room on a full node, and
// raises them again once its server runs. Goes to: the scheduler, for which the pod then fits at once.
//
// On a full node, the scheduler evicts other pods for the server's pod, and starts the server only after they have
// stopped. But a pod that is writing to a volume cannot stop without the server, so each would wait for the other for
// ever. Binding the pod in the scheduler's place is no way out: kubelet would wait for an evicted pod too, for one and a
// half times its grace period, and start no server meanwhile.
//
// The price is that a lowered pod holds no room. If the room is taken when the requests are raised, by an evicted pod
// that is still stopping or by a new pod, kubelet evicts pods of its own choice. They can stop, because the requests
// are raised only while both the server and the node's driver run.

// These name the chart's DaemonSet of the servers, its container and its pods, and the same for the nodes' drivers.
const (
	serverSet       = "blockrepl-server"
	serverContainer = "server"
	serverLabels    = "app.kubernetes.io/name=blockrepl-csi,app.kubernetes.io/component=server"
	driverSet       = "blockrepl-csi-node"
	driverContainer = "driver"
	driverLabels    = "app.kubernetes.io/name=blockrepl-csi,app.kubernetes.io/component=node"
)

// loweredRequests are so small that a pod fits on a node whose CPU or memory is used up. They do not help on a node that
// runs its maximum number of pods; see room.go.
// The one byte of memory keeps the pod's QoS class, which a resize must not change. That byte also marks the pod, so
// that a controller that has restarted finds it.
var loweredRequests = amounts{CPU: "0", Memory: "1"}

// amounts are a container's requests or limits, as Kubernetes writes them; "" for none.
type amounts struct {
	CPU    string `json:"cpu"`
	Memory string `json:"memory"`
}

// serverPod and serverSpec are the parts that the fitter reads of a server's pod, and of its spec. It reads a
// driver's pod with the same types.
type (
	serverPod struct {
		Metadata struct {
			Name, ResourceVersion                string
			CreationTimestamp, DeletionTimestamp time.Time
		}
		Spec   serverSpec
		Status struct {
			// NominatedNodeName is the node on which the scheduler has evicted pods for this pod.
			NominatedNodeName string
			ContainerStatuses []struct {
				Name  string
				State struct{ Running struct{ StartedAt time.Time } }
			}
		}
	}
	serverSpec struct {
		NodeName   string
		Containers []struct {
			Name      string
			Resources struct{ Requests, Limits amounts }
		}
	}
)

// requests returns what the server's container requests. As in Kubernetes, a missing request equals the limit.
func (s serverSpec) requests() amounts {
	for _, c := range s.Containers {
		if c.Name == serverContainer {
			requests, limits := c.Resources.Requests, c.Resources.Limits
			return amounts{CPU: cmp.Or(requests.CPU, limits.CPU, "0"), Memory: cmp.Or(requests.Memory, limits.Memory, "0")}
		}
	}
	return amounts{}
}

func (p serverPod) lowered() bool { return p.Spec.requests() == loweredRequests }

func (p serverPod) waitsForEvictedPods() bool {
	return p.Spec.NodeName == "" && p.Status.NominatedNodeName != ""
}

func (p serverPod) dueForLowering(now time.Time) bool {
	return !p.lowered() && p.waitsForEvictedPods() && now.Sub(p.Metadata.CreationTimestamp) >= lowerAfter
}

// dueForRaising does not wait until the pod is ready, because a server needs its share of the CPU to catch up.
func (p serverPod) dueForRaising(now time.Time) bool {
	return p.lowered() && p.hasRun(serverContainer, now)
}

// hasRun reports whether a container of the pod has been running for raiseAfter, and is not about to stop.
func (p serverPod) hasRun(container string, now time.Time) bool {
	for _, c := range p.Status.ContainerStatuses {
		if started := c.State.Running.StartedAt; c.Name == container && !started.IsZero() {
			return p.Metadata.DeletionTimestamp.IsZero() && now.Sub(started) >= raiseAfter
		}
	}
	return false
}

// serverFitter changes the requests of the servers' pods, so that they fit on full nodes.
type serverFitter struct {
	api *kubeapi.Client
	log *slog.Logger
	// noneLowered is set while the fitter has no pod left to raise. It then lists only the pods that have no node,
	// because a large cluster has megabytes of servers' pods. So only a controller that has seen a pod wait, or has
	// started since, raises that pod.
	noneLowered bool
}

func (f *serverFitter) podsPath() string { return "/api/v1/namespaces/" + f.api.Namespace + "/pods" }

// round lowers and raises the requests of the pods that are due.
func (f *serverFitter) round(ctx context.Context) error {
	selectors := url.Values{"labelSelector": {serverLabels}}
	if f.noneLowered {
		selectors.Set("fieldSelector", "spec.nodeName=")
	}
	pods, err := kubeapi.Select[serverPod](ctx, f.api, f.podsPath(), selectors)
	if err != nil {
		return fmt.Errorf("list the servers' pods: %w", err)
	}
	// A waiting pod clears noneLowered too, because this round or the other controller may be about to lower that pod.
	f.noneLowered = !slices.ContainsFunc(pods, func(p serverPod) bool { return p.lowered() || p.waitsForEvictedPods() })
	var errs []error
	for _, pod := range pods {
		switch {
		case pod.dueForLowering(time.Now()):
			errs = append(errs, f.setRequests(ctx, pod, loweredRequests, "lowered the requests of a server's pod, so that it starts on its full node"))
		case pod.dueForRaising(time.Now()):
			errs = append(errs, f.raise(ctx, pod))
		}
	}
	return errors.Join(errs...)
}

// raise gives a pod the requests of the DaemonSet, once its node's driver has run long enough to reconnect the devices.
func (f *serverFitter) raise(ctx context.Context, pod serverPod) error {
	selectors := url.Values{"labelSelector": {driverLabels}, "fieldSelector": {"spec.nodeName=" + pod.Spec.NodeName}}
	drivers, err := kubeapi.Select[serverPod](ctx, f.api, f.podsPath(), selectors)
	if err != nil {
		return fmt.Errorf("find the driver on the node %s: %w", pod.Spec.NodeName, err)
	}
	if !slices.ContainsFunc(drivers, func(p serverPod) bool { return p.hasRun(driverContainer, time.Now()) }) {
		return nil
	}
	var set struct {
		Spec struct{ Template struct{ Spec serverSpec } }
	}
	if err := f.api.Get(ctx, "/apis/apps/v1/namespaces/"+f.api.Namespace+"/daemonsets/"+serverSet, &set); err != nil {
		return fmt.Errorf("read the servers' requests: %w", err)
	}
	return f.setRequests(ctx, pod, set.Spec.Template.Spec.requests(), "raised the requests of a server's pod again")
}

// setRequests sets the requests of a pod's server, and logs message. If the pod has changed since it was listed,
// setRequests leaves the decision to the next round.
func (f *serverFitter) setRequests(ctx context.Context, pod serverPod, requests amounts, message string) error {
	name := pod.Metadata.Name
	patch := kubeapi.StrategicPatch{
		"metadata": object{"resourceVersion": pod.Metadata.ResourceVersion},
		"spec":     object{"containers": []object{{"name": serverContainer, "resources": object{"requests": requests}}}},
	}
	err := f.api.Do(ctx, http.MethodPatch, f.podsPath()+"/"+name+"/resize", patch, new(object))
	switch {
	case kubeapi.HasCode(err, http.StatusConflict):
		return nil
	case err != nil:
		return fmt.Errorf("resize the pod %s: %w", name, err)
	}
	f.log.Info(message, "pod", name, "node", cmp.Or(pod.Spec.NodeName, pod.Status.NominatedNodeName))
	return nil
}
