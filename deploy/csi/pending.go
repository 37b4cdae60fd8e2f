package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"time"

	"github.com/blockrepl/blockrepl/deploy/csi/kubeapi"
)

// Comes from: the pods of the servers and of the nodes' drivers. Does: finds those that keep waiting for room on a full
// node. Goes to: the pod's events, which tell the operator what to do.
//
// On a full node, the scheduler evicts other pods for such a pod, and starts it only after they have stopped. But a pod
// that is writing to a volume cannot stop without the server and the driver, so each waits for the other. Some pod must
// then leave the node, and only a person can say which.

// nodeLabels selects the pods without which the volumes of a node wait: its server and its driver.
const nodeLabels = "app.kubernetes.io/name=blockrepl-csi,app.kubernetes.io/component in (server,node)"

// pendingPod is a pod that has no node yet.
type pendingPod struct {
	Metadata kubeapi.Metadata
	// NominatedNodeName is the node on which the scheduler has evicted pods for this pod.
	Status struct{ NominatedNodeName string }
}

// pendingWatch warns of the pods of servers and drivers that wait for room.
type pendingWatch struct {
	api    *kubeapi.Client
	log    *slog.Logger
	warned map[string]bool // by uid; holds only pods that still wait
}

// round gives one event to each pod that has waited for pendingMax.
func (w *pendingWatch) round(ctx context.Context) error {
	selectors := url.Values{"labelSelector": {nodeLabels}, "fieldSelector": {"spec.nodeName="}}
	pods, err := kubeapi.Select[pendingPod](ctx, w.api, "/api/v1/namespaces/"+w.api.Namespace+"/pods", selectors)
	if err != nil {
		return fmt.Errorf("list the pods of the servers and drivers: %w", err)
	}
	warned := map[string]bool{}
	var errs []error
	for _, pod := range pods {
		if pod.Status.NominatedNodeName == "" || time.Since(pod.Metadata.CreationTimestamp) < pendingMax {
			continue
		}
		var err error
		if !w.warned[pod.Metadata.UID] {
			err = w.warn(ctx, pod)
		}
		warned[pod.Metadata.UID] = err == nil
		errs = append(errs, err)
	}
	w.warned = warned
	return errors.Join(errs...)
}

func (w *pendingWatch) warn(ctx context.Context, pod pendingPod) error {
	meta, node := pod.Metadata, pod.Status.NominatedNodeName
	text := fmt.Sprintf("the node %s is full, and its volumes wait until this pod runs. An evicted pod that writes to a volume cannot stop meanwhile. "+
		"Delete a pod there that has no blockrepl volume, without --force; `kubectl get pods -A --field-selector spec.nodeName=%[1]s` lists the node's pods. "+
		"If an upgrade has raised this pod's requests, `helm rollback` helps too", node)
	if err := postWarning(ctx, w.api, reference{"Pod", meta.Namespace, meta.Name, meta.UID}, "NodeFull", text); err != nil {
		return fmt.Errorf("say that the pod %s waits for room on the node %s: %w", meta.Name, node, err)
	}
	w.log.Warn("a pod waits for room on a full node", "pod", meta.Name, "next", text)
	return nil
}
