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

// Comes from: the pods of the servers and of the nodes' drivers. Does: if such a pod keeps waiting for room on a full
// node, deletes the pod that has most likely taken its room. Goes to: the scheduler, which gives the room back.
//
// Between the end of an old pod and the creation of its successor, the scheduler may give the room to another pod. It
// then evicts a pod for the successor, but not always that other pod, which a disruption budget or its priority may
// protect. If the evicted pod is writing to a volume, it cannot stop until the server runs and the driver has
// reconnected its device. Lower requests (server_requests.go) do not help on a node that runs its maximum number of pods.
//
// Deleting the evicted pod by force is no way out, because its replacement could then use the volume beside it.

const (
	// nodeLabels selects the pods without which the volumes of a node wait: its server and its driver.
	nodeLabels = "app.kubernetes.io/name=blockrepl-csi,app.kubernetes.io/component in (server,node)"
	// userPriorityMax is the highest priority that Kubernetes allows for a pod that is not critical to the system.
	userPriorityMax = 1_000_000_000
	// staticPod is the annotation of a pod that kubelet runs from a file. Deleting such a pod does not stop it.
	staticPod = "kubernetes.io/config.mirror"
)

// scheduledPod is the part of any pod that the room maker reads.
type scheduledPod struct {
	Metadata struct {
		Namespace, Name, UID                 string
		Annotations                          map[string]string
		CreationTimestamp, DeletionTimestamp time.Time
	}
	Spec struct {
		Priority                      int64
		TerminationGracePeriodSeconds int64
		Volumes                       []struct {
			Name                  string
			PersistentVolumeClaim struct{ ClaimName string }
			Ephemeral             *struct{}
		}
	}
	Status struct {
		Phase, NominatedNodeName                 string
		Conditions                               []podTransition
		InitContainerStatuses, ContainerStatuses []containerStatus
	}
}

type (
	podTransition struct {
		Type               string
		LastTransitionTime time.Time
	}
	containerStatus struct{ State struct{ Running *struct{} } }
)

func (p scheduledPod) name() string { return p.Metadata.Namespace + "/" + p.Metadata.Name }

// placedAt returns when the pod came to its node. A pod that has named its node itself came at its creation.
func (p scheduledPod) placedAt() time.Time {
	for _, c := range p.Status.Conditions {
		if c.Type == "PodScheduled" {
			return c.LastTransitionTime
		}
	}
	return p.Metadata.CreationTimestamp
}

func (p scheduledPod) finished() bool {
	return p.Status.Phase == "Succeeded" || p.Status.Phase == "Failed"
}

func (p scheduledPod) runsContainer() bool {
	running := func(c containerStatus) bool { return c.State.Running != nil }
	return slices.ContainsFunc(slices.Concat(p.Status.InitContainerStatuses, p.Status.ContainerStatuses), running)
}

// hasClaim reports whether the pod has one of claims, which holds NAMESPACE/NAME.
func (p scheduledPod) hasClaim(claims map[string]bool) bool {
	for _, v := range p.Spec.Volumes {
		if claims[p.Metadata.Namespace+"/"+v.PersistentVolumeClaim.ClaimName] || v.Ephemeral != nil && claims[p.name()+"-"+v.Name] {
			return true
		}
	}
	return false
}

// leaving reports whether the pod is being deleted, or has ended. Another deletion would not hurry such a pod, because
// kubelet ignores a grace period that is shortened later.
func (p scheduledPod) leaving() bool { return p.finished() || !p.Metadata.DeletionTimestamp.IsZero() }

// deletablePods returns the pods of a node that the controller may delete for the waiting pod, the first choice first.
// That is the pod that came to the node last, but pods that are critical to the system come after all others.
func deletablePods(waiting scheduledPod, onNode []scheduledPod, claims map[string]bool) []scheduledPod {
	var pods []scheduledPod
	for _, p := range onNode {
		// A pod that was created after the waiting pod cannot have taken the room, because the scheduler serves the
		// waiting pod first. So the replacement of a deleted pod is not deleted again.
		createdLater := p.Metadata.CreationTimestamp.After(waiting.Metadata.CreationTimestamp)
		cannotStop := p.Metadata.Annotations[staticPod] != "" || p.hasClaim(claims) && p.runsContainer()
		if p.Spec.Priority < waiting.Spec.Priority && !createdLater && !cannotStop && !p.leaving() {
			pods = append(pods, p)
		}
	}
	// All priorities of users count as equal. The names break a tie, so that both controllers choose the same pod.
	slices.SortFunc(pods, func(a, b scheduledPod) int {
		byPriority := cmp.Compare(max(a.Spec.Priority, userPriorityMax), max(b.Spec.Priority, userPriorityMax))
		return cmp.Or(byPriority, b.placedAt().Compare(a.placedAt()), cmp.Compare(a.name(), b.name()))
	})
	return pods
}

// choice is the pod that the controller is about to delete for a waiting pod.
type choice struct {
	pod   scheduledPod // has no uid while the node has no deletable pod
	since time.Time
	left  int // how many pods that were chosen earlier have left the node
}

// next returns the choice of the next round. It keeps the chosen pod while that is deletable, because a crashing pod with
// a volume is deletable only between its restarts, and would otherwise restart the wait again and again.
func (c choice) next(onNode, deletable []scheduledPod, now time.Time) choice {
	uid := c.pod.Metadata.UID
	chosenAndStaying := func(p scheduledPod) bool { return p.Metadata.UID == uid && !p.leaving() }
	stillNone := uid == "" && len(deletable) == 0 && !c.since.IsZero()
	if stillNone || slices.ContainsFunc(deletable, chosenAndStaying) {
		return c
	}
	next := choice{since: now, left: c.left}
	if uid != "" && !slices.ContainsFunc(onNode, chosenAndStaying) {
		next.left++
	}
	if len(deletable) > 0 {
		next.pod = deletable[0]
	}
	return next
}

// roomMaker deletes pods that keep a server or a node's driver off its full node.
type roomMaker struct {
	api *kubeapi.Client
	log *slog.Logger
	// chosen holds the choice for each waiting pod, by the uid of the waiting pod. A pod is deleted only after it
	// has been the choice for deleteAfter. So a deletion by either controller has that time to make room before the next.
	chosen map[string]choice
}

// round chooses a pod for each waiting pod, and deletes the chosen pods that are due.
func (m *roomMaker) round(ctx context.Context) error {
	selectors := url.Values{"labelSelector": {nodeLabels}, "fieldSelector": {"spec.nodeName="}}
	waiting, err := kubeapi.Select[scheduledPod](ctx, m.api, "/api/v1/namespaces/"+m.api.Namespace+"/pods", selectors)
	if err != nil {
		return fmt.Errorf("list the pods of the servers and drivers: %w", err)
	}
	// A pod without a nominated node waits for no evicted pod, and deleting pods would not make it fit.
	waiting = slices.DeleteFunc(waiting, func(p scheduledPod) bool { return p.Status.NominatedNodeName == "" })
	if len(waiting) == 0 {
		m.chosen = nil
		return nil
	}
	claims, err := m.ourClaims(ctx)
	if err != nil {
		return fmt.Errorf("list the PersistentVolumes: %w", err)
	}
	chosen := map[string]choice{}
	var errs []error
	for _, pod := range waiting {
		chosen[pod.Metadata.UID], err = m.makeRoom(ctx, pod, claims, m.chosen[pod.Metadata.UID])
		errs = append(errs, err)
	}
	m.chosen = chosen
	return errors.Join(errs...)
}

// ourClaims returns the claims of this driver's volumes, as NAMESPACE/NAME.
func (m *roomMaker) ourClaims(ctx context.Context) (map[string]bool, error) {
	pvs, err := kubeapi.List[persistentVolume](ctx, m.api, "/api/v1/persistentvolumes")
	claims := map[string]bool{}
	for _, pv := range pvs {
		if claim := pv.Spec.ClaimRef; pv.Spec.CSI.Driver == driverName {
			claims[claim.Namespace+"/"+claim.Name] = true
		}
	}
	return claims, err
}

// makeRoom takes the previous round's choice for a waiting pod, and returns this round's.
func (m *roomMaker) makeRoom(ctx context.Context, waiting scheduledPod, claims map[string]bool, previous choice) (choice, error) {
	node := waiting.Status.NominatedNodeName
	onNode, err := kubeapi.Select[scheduledPod](ctx, m.api, "/api/v1/pods", url.Values{"fieldSelector": {"spec.nodeName=" + node}})
	if err != nil {
		return previous, fmt.Errorf("list the pods on the node %s: %w", node, err)
	}
	if !slices.ContainsFunc(onNode, func(p scheduledPod) bool { return p.hasClaim(claims) && !p.finished() }) {
		return choice{}, nil // nobody waits for a volume, so the evicted pods stop by themselves
	}
	switch c := previous.next(onNode, deletablePods(waiting, onNode, claims), time.Now()); {
	case time.Since(c.since) < deleteAfter:
		return c, nil
	case c.pod.Metadata.UID == "":
		return c, fmt.Errorf("the pod %s waits for room on the node %s, which has no pod that the controller may delete", waiting.name(), node)
	case c.left >= deletionsMax:
		return c, fmt.Errorf("the pod %s still waits for room on the node %s, although %d pods have left it", waiting.name(), node, c.left)
	default:
		return c, m.delete(ctx, c.pod, waiting)
	}
}

// delete deletes a pod, and says why in the pod's events. It does not ask for an eviction, because the pod's disruption
// budget would refuse that.
func (m *roomMaker) delete(ctx context.Context, pod, waiting scheduledPod) error {
	meta, node := pod.Metadata, waiting.Status.NominatedNodeName
	options := object{"preconditions": object{"uid": meta.UID}, "gracePeriodSeconds": min(pod.Spec.TerminationGracePeriodSeconds, deleteGraceSecondsMax)}
	err := m.api.Do(ctx, http.MethodDelete, "/api/v1/namespaces/"+meta.Namespace+"/pods/"+meta.Name, options, new(struct{}))
	switch {
	case kubeapi.HasCode(err, http.StatusNotFound), kubeapi.HasCode(err, http.StatusConflict): // the pod is gone, or replaced
		return nil
	case err != nil:
		return fmt.Errorf("delete the pod %s: %w", pod.name(), err)
	}
	m.log.Warn("deleted a pod to make room on a full node", "pod", pod.name(), "node", node, "for", waiting.Metadata.Name)
	why := fmt.Sprintf("deleted to make room on the node %s for the pod %s, without which the node's volumes wait", node, waiting.name())
	if err := postWarning(ctx, m.api, reference{"Pod", meta.Namespace, meta.Name, meta.UID}, "MakeRoom", why); err != nil {
		m.log.Warn("the deleted pod has no event that says why", "pod", pod.name(), "err", err)
	}
	return nil
}
