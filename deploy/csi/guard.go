package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/blockrepl/blockrepl/blockrepl/core/finding"
	"github.com/blockrepl/blockrepl/deploy/csi/kubeapi"
)

// Comes from: the nodes of Kubernetes, and the volumes' rosters. Does: keeps a guard on each node that has a part in a
// volume, and deletes the guard once the node is being drained and its volumes can do without it. guard_plan.go
// explains guards, and decides. Goes to: Kubernetes, which refuses to evict a guard's last pod, so that a drain waits.
//
// The server's own pod cannot hold up a drain, because a drain ignores the pods of a DaemonSet.

const (
	// ledgerName is the name of the chart's ConfigMap. It owns all budgets, and each budget owns its pods. So Kubernetes
	// deletes the guards when the chart is uninstalled, or when the guards are turned off.
	ledgerName = "blockrepl-drain-guards"
	// guardPrefix starts each guard's name.
	guardPrefix = "drain-guard-"
	// guardLabel is the label of a pod that holds the name of its guard.
	guardLabel = topologyPrefix + "guard"
	// guardServer is the annotation of a guard's pod that names the server on its node. nodeIDs is the annotation of a
	// Node that holds the node's id for each CSI driver. A guard needs its own annotation because kubelet removes an id
	// while the driver restarts.
	guardServer = topologyPrefix + "server"
	nodeIDs     = "csi.volume.kubernetes.io/nodeid"
)

// announcesRemoval reports whether t is one of the taints that autoscalers set in place of a cordon.
func announcesRemoval(t kubeapi.Taint) bool {
	return t.Key == "ToBeDeletedByClusterAutoscaler" || t.Key == "karpenter.sh/disrupted"
}

// guards creates and deletes the guards. They have a namespace of their own, where the driver's right to create pods is
// harmless.
type guards struct {
	readState        func(context.Context) (*clusterState, error)
	newSalt          func() string // returns another text at each call, in each controller
	api              *kubeapi.Client
	log              *slog.Logger
	namespace, image string
	warned           map[string]string // the last warning of each node
}

type object = map[string]any

// guardPod and guardBudget are the parts of a pod and of a PodDisruptionBudget that the driver reads.
type (
	guardPod struct {
		Metadata kubeapi.Metadata
		Spec     struct{ NodeName string }
		Status   struct {
			Phase      string
			Conditions []podCondition
		}
	}
	podCondition struct{ Type, Status string }
	guardBudget  struct{ Metadata kubeapi.Metadata }
)

// guardDecision is a plan, with the objects that were read for it.
type guardDecision struct {
	guardPlan
	pods     []guardPod
	obsolete []string // the API paths of the objects to delete
}

func (g *guards) path(kind string) string { return "/api/v1/namespaces/" + g.namespace + "/" + kind }

func (g *guards) budgetsPath() string {
	return "/apis/policy/v1/namespaces/" + g.namespace + "/poddisruptionbudgets"
}

// round brings the guards up to date, and reports on the nodes whose drain waits or would not wait.
func (g *guards) round(ctx context.Context) error {
	d, err := g.decideAndStore(ctx)
	if err != nil {
		return err
	}
	warnings := map[string]string{}
	err = g.carryOut(ctx, d, warnings)
	if err == nil && len(d.create) > 0 { // confirm the new guards at once
		if d, err = g.decideAndStore(ctx); err != nil {
			return err
		}
		err = g.carryOut(ctx, d, warnings)
	}
	for node, why := range d.held {
		warnings[node] = cmp.Or(warnings[node], "the drain waits: "+why+"; see `"+finding.Run("status").Text+"`, and "+g.advice(&d, node))
	}
	for _, p := range d.pods {
		if d.named[p.Metadata.Labels[guardLabel]] && p.Status.Phase == "Pending" && time.Since(p.Metadata.CreationTimestamp) > guardStart {
			warnings[p.Spec.NodeName] = fmt.Sprintf("a drain would not wait, because its guard has not started; see `kubectl -n %s describe pod %s`, and the value drainGuard.image", g.namespace, p.Metadata.Name)
		}
	}
	return cmp.Or(err, g.warn(ctx, warnings))
}

// advice returns what an operator can do about a node whose drain waits.
func (g *guards) advice(d *guardDecision, node string) string {
	switch {
	case slices.ContainsFunc(d.unprotected, func(other string) bool { return d.held[other] == "" }):
		return "check that the pods in the namespace " + g.namespace + " are starting"
	case len(d.unprotected) > 1 && slices.Contains(d.unprotected, node):
		// Such nodes wait for each other. None can be released safely, because Kubernetes does not show whether a drain
		// has finished. An uncordon replaces the node's guard, so a drain that was still running would finish.
		return "stop the drain of one of the nodes " + strings.Join(d.unprotected, ", ") + " and then uncordon that node; " +
			"they were cordoned before their guards ran, so each counts as down"
	}
	return "uncordon the nodes that are drained already"
}

// decideAndStore makes a plan and stores it in the ledger. It decides again if the other controller has changed the
// ledger meanwhile.
func (g *guards) decideAndStore(ctx context.Context) (d guardDecision, err error) {
	_, err = kubeapi.Update(ctx, g.api, g.path("configmaps/"+ledgerName), func(ledger map[string]string) (_ map[string]any, err error) {
		d, err = g.decide(ctx, ledger)
		if len(d.obsolete) > 0 {
			// A guard also seems obsolete if the other controller has entered it since the ledger was read. Deleting a
			// key that no server has changes nothing, but fails in that case.
			d.ledger["no-such-server"] = nil
		}
		return d.ledger, err
	})
	return d, err
}

// decide reads everything after the ledger, so that the ledger holds no decision that rests on newer facts than this
// decision does.
func (g *guards) decide(ctx context.Context, ledger map[string]string) (d guardDecision, err error) {
	budgets, err := kubeapi.List[guardBudget](ctx, g.api, g.budgetsPath())
	if err != nil {
		return d, err
	}
	if d.pods, err = kubeapi.List[guardPod](ctx, g.api, g.path("pods")); err != nil {
		return d, err
	}
	hosts, err := g.hosts(ctx, d.pods)
	if err != nil {
		return d, err
	}
	s, err := g.readState(ctx)
	if err != nil {
		return d, err
	} else if s.Incomplete != "" {
		return d, errors.New(s.Incomplete)
	}
	d.guardPlan = planGuards(s, hosts, guardsOf(budgets, d.pods), ledger, g.newSalt())
	for _, p := range d.pods {
		if name := p.Metadata.Labels[guardLabel]; name != "" && !d.named[name] {
			d.obsolete = append(d.obsolete, g.path("pods/"+p.Metadata.Name))
		}
	}
	for _, b := range budgets {
		if name := b.Metadata.Name; strings.HasPrefix(name, guardPrefix) && !d.named[name] {
			d.obsolete = append(d.obsolete, g.budgetsPath()+"/"+name)
		}
	}
	return d, nil
}

// guardsOf returns the guards that have a pod, by name.
func guardsOf(budgets []guardBudget, pods []guardPod) map[string]guard {
	found := map[string]guard{}
	for _, p := range pods {
		name := p.Metadata.Labels[guardLabel]
		// A pod ends at a node's shutdown, and holds up no drain from then on.
		if name == "" || p.Status.Phase == "Failed" || p.Status.Phase == "Succeeded" || !p.Metadata.DeletionTimestamp.IsZero() {
			continue
		}
		g := found[name]
		g.node = p.Spec.NodeName
		g.budget = slices.ContainsFunc(budgets, func(b guardBudget) bool { return b.Metadata.Name == name })
		g.alive++
		if p.Status.Phase == "Running" {
			g.running++
		}
		if slices.Contains(p.Status.Conditions, podCondition{"Ready", "True"}) {
			g.ready++
		}
		found[name] = g
	}
	return found
}

// hosts lists the Kubernetes nodes whose server is known, either from the node id that the driver has registered or
// from the annotation of a guard's pod. If several Nodes name one server, as after a machine was renamed, the newest
// Node counts.
func (g *guards) hosts(ctx context.Context, pods []guardPod) (hosts []host, err error) {
	nodes, err := kubeapi.List[kubeapi.Node](ctx, g.api, "/api/v1/nodes")
	slices.SortStableFunc(nodes, func(a, b kubeapi.Node) int { return b.Metadata.CreationTimestamp.Compare(a.Metadata.CreationTimestamp) })
	serverOn := map[string]string{}
	for _, p := range pods {
		serverOn[p.Spec.NodeName] = cmp.Or(p.Metadata.Annotations[guardServer], serverOn[p.Spec.NodeName])
	}
	listed := map[string]bool{}
	for _, n := range nodes {
		h := host{node: n.Metadata.Name, cordoned: n.Spec.Unschedulable}
		h.removing = !n.Metadata.DeletionTimestamp.IsZero() || slices.ContainsFunc(n.Spec.Taints, announcesRemoval)
		var ids map[string]string
		_ = json.Unmarshal([]byte(n.Metadata.Annotations[nodeIDs]), &ids) // the annotation is absent until a driver has registered
		registered, _, _ := strings.Cut(ids[driverName], "/")
		h.server = cmp.Or(registered, serverOn[h.node])
		if h.server != "" && !listed[h.server] {
			listed[h.server] = true
			hosts = append(hosts, h)
		}
	}
	return hosts, err
}

// carryOut creates the new guards, and then deletes the obsolete objects. One failure does not stop the other steps. It
// adds a warning for each node whose guard cannot be created.
func (g *guards) carryOut(ctx context.Context, d guardDecision, warnings map[string]string) (err error) {
	for _, h := range d.create {
		if failed := g.create(ctx, &h); failed != nil {
			err = cmp.Or(err, failed)
			// Leave out the guard's name, which differs in each round, so that the node gets this warning only once.
			cause := strings.ReplaceAll(failed.Error(), h.name, guardPrefix+"*")
			warnings[h.node] = fmt.Sprintf("a drain would not wait for this node's volumes: cannot create a guard in %s: %s", g.namespace, cause)
		}
	}
	for _, path := range d.obsolete {
		failed := g.api.Do(ctx, http.MethodDelete, path, object{}, new(struct{}))
		err = cmp.Or(err, kubeapi.Ignore(failed, http.StatusNotFound))
	}
	return err
}

// create creates a guard's budget, and then its pods.
func (g *guards) create(ctx context.Context, h *guardedHost) error {
	var ledger, budget struct{ Metadata kubeapi.Metadata }
	if err := g.api.Get(ctx, g.path("configmaps/"+ledgerName), &ledger); err != nil {
		return err
	}
	// The budget uses minAvailable, because maxUnavailable works only for the pods of a workload such as a Deployment.
	wanted := object{
		"metadata": object{"name": h.name, "ownerReferences": []object{{"apiVersion": "v1", "kind": "ConfigMap", "name": ledgerName, "uid": ledger.Metadata.UID}}},
		"spec":     object{"minAvailable": 1, "selector": object{"matchLabels": object{guardLabel: h.name}}},
	}
	if err := g.api.Do(ctx, http.MethodPost, g.budgetsPath(), wanted, &budget); err != nil {
		return err
	}
	for number := 1; number <= podsPerGuard; number++ {
		if err := g.api.Do(ctx, http.MethodPost, g.path("pods"), g.pod(h, number, budget.Metadata.UID), new(struct{})); err != nil {
			return err
		}
	}
	return nil
}

// guardCommand is the command of a guard's pod, which idles until SIGTERM. A bare sleep would ignore SIGTERM as process
// 1, and hold up the node's shutdown.
var guardCommand = []string{"sh", "-c", "trap exit TERM; sleep infinity & wait"}

func (g *guards) pod(h *guardedHost, number int, budgetUID string) object {
	metadata := object{
		"name":   fmt.Sprintf("%s-%d", h.name, number),
		"labels": object{"app.kubernetes.io/name": ledgerName, guardLabel: h.name},
		// Autoscalers must not choose the node, because they delete its disk. The budget would not stop their choice,
		// because it allows one disruption.
		"annotations": object{guardServer: h.server, "karpenter.sh/do-not-disrupt": "true", "cluster-autoscaler.kubernetes.io/safe-to-evict": "false"},
		// The pod names the budget as its controller, because a drain fails at once, instead of waiting, at a pod
		// without a controller.
		"ownerReferences": []object{{"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "name": h.name, "uid": budgetUID, "controller": true}},
	}
	container := object{"name": "guard", "image": g.image, "imagePullPolicy": "IfNotPresent", "command": guardCommand,
		"securityContext": object{"allowPrivilegeEscalation": false, "readOnlyRootFilesystem": true, "capabilities": object{"drop": []string{"ALL"}}}}
	spec := object{
		"nodeName": h.node,
		// The pod must not tolerate NoSchedule taints, because Karpenter ignores a pod that tolerates its taint. Such
		// taints do not keep the pod off its node, because only the scheduler looks at them.
		"tolerations":                   []object{{"operator": "Exists", "effect": "NoExecute"}},
		"terminationGracePeriodSeconds": 0,
		"priorityClassName":             "system-node-critical",
		"automountServiceAccountToken":  false,
		"enableServiceLinks":            false,
		"securityContext":               object{"runAsNonRoot": true, "runAsUser": 65534, "seccompProfile": object{"type": "RuntimeDefault"}},
		"containers":                    []object{container},
	}
	return object{"metadata": metadata, "spec": spec}
}

// warn logs each node's warning if it is new, and adds it to the node's events.
func (g *guards) warn(ctx context.Context, warnings map[string]string) (err error) {
	for _, node := range slices.Sorted(maps.Keys(warnings)) {
		if text := warnings[node]; g.warned[node] != text {
			g.log.Warn("drain guard", "node", node, "warning", text)
			// The event's uid is the node's name, because `kubectl describe node` searches for that.
			if failed := postWarning(ctx, g.api, reference{Kind: "Node", Name: node, UID: node}, "DrainGuard", text); failed != nil {
				err = cmp.Or(err, failed)
				delete(warnings, node) // so that the next round sends the warning again
			}
		}
	}
	g.warned = warnings
	return err
}
