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

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/deploy/csi/kubeapi"
)

// Comes from: the nodes of Kubernetes, and the volumes' rosters. Does: keeps an idle pod, a guard, on each node that has a
// part in a volume, and deletes it once the node is cordoned and its volumes can do without it. Goes to: the chart's
// PodDisruptionBudget, which refuses to evict any guard, so that a drain waits.
//
// A drain ignores the server's own pod, which belongs to a DaemonSet. Rejected: starting a guard only when its node is
// needed. A drain that has listed the node's pods by then would not wait for it.
//
// The ledger, a ConfigMap, has a key for each server that was seen on a node. A controller enters a release there before it
// deletes the guard, and decides again if the other controller has changed the ledger meanwhile. The ledger also outlives a
// deleted Node, whose server may still answer until its machine is switched off.

const (
	guardName = "blockrepl-guard" // of the budget and the ledger, and the start of each pod's name
	// latePrefix starts the name of a guard whose node was leaving when it was made. That node's drain may be over.
	latePrefix = guardName + "-late-"
	// guardServer is a guard's annotation with its node's server, and nodeIDs that of a node with its drivers' ids. Kubelet
	// removes an id while its driver restarts.
	guardServer = topologyPrefix + "server"
	nodeIDs     = "csi.volume.kubernetes.io/nodeid"
	// The values in the ledger.
	serverKept, serverReleased = "kept", "released"
)

// leavingTaints are those that autoscalers set in place of a cordon.
var leavingTaints = []string{"ToBeDeletedByClusterAutoscaler", "karpenter.sh/disrupted"}

// host is a node with a server.
type host struct {
	node, server string
	leaving      bool
	guard        string // the name of its pod, or ""
	running      bool   // that pod; in any other phase it can be evicted
}

func (h *host) earlyGuard() string { return guardName + "-" + digest(h.node, membersLength) }
func (h *host) lateGuard() string  { return latePrefix + digest(h.node, membersLength) }

// guardPlan is the decision of a round.
type guardPlan struct {
	wanted map[string]*host  // the guards that should exist, by name
	held   map[string]string // why a leaving node must wait, by node
	ledger map[string]any    // the changes; nil deletes a key
}

// planGuards decides which nodes may go. Of nodes that leave together, the first by name goes first.
func planGuards(s *clusterState, hosts []host, ledger map[string]string) guardPlan {
	plan := guardPlan{map[string]*host{}, map[string]string{}, map[string]any{}}
	gone := map[string]bool{} // servers that may stop at any moment
	for server := range ledger {
		gone[server] = true // unless it still has a node
		if s.server(server).Server == "" {
			plan.ledger[server] = nil // retired
		}
	}
	for _, h := range hosts {
		gone[h.server] = h.leaving && (ledger[h.server] == serverReleased || h.guard != h.earlyGuard() || !h.running)
	}
	for _, h := range slices.SortedFunc(slices.Values(hosts), func(a, b host) int { return strings.Compare(a.node, b.node) }) {
		why, member := whyNeeded(s, h.server, gone)
		entry := serverKept
		switch {
		case !h.leaving && member:
			plan.wanted[h.earlyGuard()] = &h
		case !h.leaving:
		case why == "":
			gone[h.server] = true
			entry = serverReleased
		default:
			plan.wanted[cmp.Or(h.guard, h.lateGuard())], plan.held[h.node] = &h, why
			entry = cmp.Or(ledger[h.server], entry) // the other controller may still be about to delete the guard
		}
		if known := s.server(h.server); entry != ledger[h.server] && known.Server != "" && !known.Door {
			plan.ledger[h.server] = entry
		}
	}
	return plan
}

// whyNeeded returns why a volume cannot do without a server as well as those that are gone, or "". member reports whether
// the server has a part in any volume.
func whyNeeded(s *clusterState, server string, gone map[string]bool) (why string, member bool) {
	for i := range s.ClusterVolumes {
		v := &s.ClusterVolumes[i]
		if v.State == client.StateUnreachable && !s.server(server).Answers { // its roster is unknown
			return fmt.Sprintf("it may have the last copy of volume %s", v.Name), true
		}
		var own *client.MemberStatus
		copies := 0
		votes := 0
		voters := 0
		for j, m := range v.Roster {
			stays := m.Server != server && !gone[m.Server] && s.server(m.Server).Answers
			if m.Server == server {
				own = &v.Roster[j]
			}
			if stays && m.InSync && m.Role == client.RoleCopy {
				copies++
			}
			if m.Votes {
				voters++
			}
			if m.Votes && stays {
				votes++
			}
		}
		member = member || own != nil
		switch {
		case own == nil:
		case own.InSync && own.Role == client.RoleCopy && copies == 0:
			return fmt.Sprintf("it has the last copy in sync of volume %s", v.Name), true
		case own.Votes && s.server(server).Answers && voters >= 3 && votes <= voters/2: // it could not even heal then
			return fmt.Sprintf("volume %s would lose its majority", v.Name), true
		}
	}
	return "", member
}

// guards keeps the pods in a namespace of their own, where the right to create pods is harmless.
type guards struct {
	cluster
	api              *kubeapi.Client
	log              *slog.Logger
	namespace, image string
	warned           map[string]string // the last warning of each node
}

type object = map[string]any

// guardPod is the part of a pod that the driver reads.
type guardPod struct {
	Metadata struct {
		metadata
		UID               string
		CreationTimestamp time.Time
	}
	Spec   struct{ NodeName string }
	Status struct{ Phase string }
}

func (g *guards) path(kind string) string { return "/api/v1/namespaces/" + g.namespace + "/" + kind }

// round creates the guards that are missing, and then deletes those that are not needed.
func (g *guards) round(ctx context.Context) error {
	var pods []guardPod
	var plan guardPlan
	// Everything is read after the ledger, so no release is newer than what this decision has seen.
	_, err := kubeapi.Update(ctx, g.api, g.path("configmaps/"+guardName), func(ledger map[string]string) (_ map[string]any, err error) {
		pods, plan, err = g.decide(ctx, ledger)
		return plan.ledger, err
	})
	if err != nil {
		return err
	}
	missing := maps.Clone(plan.wanted)
	for _, p := range pods {
		delete(missing, p.Metadata.Name)
	}
	warnings := map[string]string{}
	for node, why := range plan.held {
		warnings[node] = "the drain waits: " + why + "; see `blockrepl status`, and uncordon other nodes"
	}
	for name, h := range missing {
		if failed := g.create(ctx, name, h); failed != nil {
			err = cmp.Or(err, failed)
			warnings[h.node] = fmt.Sprintf("a drain would not wait for this node's volumes: cannot create a pod in %s: %v", g.namespace, failed)
		}
	}
	for _, p := range pods {
		// One that has ended, as at a shutdown, holds nothing up. The next round replaces it.
		if plan.wanted[p.Metadata.Name] == nil || p.Status.Phase == "Failed" || p.Status.Phase == "Succeeded" {
			err = cmp.Or(err, g.delete(ctx, &p))
		} else if p.Status.Phase == "Pending" && time.Since(p.Metadata.CreationTimestamp) > guardStart {
			warnings[p.Spec.NodeName] = fmt.Sprintf("a drain would not wait, because its guard has not started; see `kubectl -n %s describe pod %s`, and the value drainGuard.image", g.namespace, p.Metadata.Name)
		}
	}
	return cmp.Or(err, g.warn(ctx, warnings))
}

func (g *guards) decide(ctx context.Context, ledger map[string]string) (pods []guardPod, plan guardPlan, err error) {
	if pods, err = kubeapi.List[guardPod](ctx, g.api, g.path("pods")); err != nil {
		return nil, plan, err
	}
	pods = slices.DeleteFunc(pods, func(p guardPod) bool { return !strings.HasPrefix(p.Metadata.Name, guardName) })
	hosts, err := g.hosts(ctx, pods)
	if err != nil {
		return nil, plan, err
	}
	s, err := g.readState(ctx)
	if err != nil {
		return nil, plan, err
	} else if s.Incomplete != "" {
		return nil, plan, errors.New(s.Incomplete)
	}
	return pods, planGuards(s, hosts, ledger), nil
}

// warn logs each node's warning if it is new, and adds it to the node's events.
func (g *guards) warn(ctx context.Context, warnings map[string]string) (err error) {
	for node, text := range warnings {
		if g.warned[node] != text {
			g.log.Warn("drain guard", "node", node, "warning", text)
			// `kubectl describe node` looks for the name as the uid.
			event := object{"metadata": object{"generateName": guardName + "-"}, "involvedObject": object{"kind": "Node", "name": node, "uid": node},
				"type": "Warning", "reason": "DrainGuard", "message": text, "source": object{"component": driverName}, "firstTimestamp": time.Now().UTC().Format(time.RFC3339)}
			if failed := g.api.Do(ctx, http.MethodPost, "/api/v1/namespaces/default/events", event, new(struct{})); failed != nil {
				err = cmp.Or(err, failed)
				delete(warnings, node) // the next round repeats it
			}
		}
	}
	g.warned = warnings
	return err
}

// delete spares a newer pod of the same name.
func (g *guards) delete(ctx context.Context, p *guardPod) error {
	err := g.api.Do(ctx, http.MethodDelete, g.path("pods/"+p.Metadata.Name), object{"preconditions": object{"uid": p.Metadata.UID}}, new(struct{}))
	if kubeapi.HasCode(err, http.StatusNotFound) || kubeapi.HasCode(err, http.StatusConflict) {
		return nil
	}
	return err
}

// hosts lists the nodes whose server is known: by the id that the node's driver has registered, or by its guard.
func (g *guards) hosts(ctx context.Context, pods []guardPod) (hosts []host, err error) {
	type taint struct{ Key string }
	nodes, err := kubeapi.List[struct {
		Metadata metadata
		Spec     struct {
			Unschedulable bool
			Taints        []taint
		}
	}](ctx, g.api, "/api/v1/nodes")
	for _, n := range nodes {
		h := host{node: n.Metadata.Name}
		h.leaving = n.Spec.Unschedulable || slices.ContainsFunc(n.Spec.Taints, func(t taint) bool { return slices.Contains(leavingTaints, t.Key) })
		var ids map[string]string
		_ = json.Unmarshal([]byte(n.Metadata.Annotations[nodeIDs]), &ids) // it is absent until a driver has registered
		h.server, _, _ = strings.Cut(ids[driverName], "/")
		for _, p := range pods {
			if p.Spec.NodeName == h.node && h.guard != h.earlyGuard() {
				h.guard = p.Metadata.Name
				h.running = p.Status.Phase == "Running"
				h.server = cmp.Or(h.server, p.Metadata.Annotations[guardServer])
			}
		}
		if h.server != "" {
			hosts = append(hosts, h)
		}
	}
	return hosts, err
}

// guardCommand idles until SIGTERM. A bare sleep ignores that as process 1, and would hold up a node's shutdown.
var guardCommand = []string{"sh", "-c", "trap exit TERM; sleep infinity & wait"}

func (g *guards) create(ctx context.Context, name string, h *host) error {
	var budget struct{ Metadata reference }
	if err := g.api.Get(ctx, "/apis/policy/v1/namespaces/"+g.namespace+"/poddisruptionbudgets/"+guardName, &budget); err != nil {
		return err
	}
	pod := object{
		// A drain fails at once, in place of waiting, at a pod without a controller.
		"metadata": object{"name": name, "labels": object{"app.kubernetes.io/name": guardName}, "annotations": object{guardServer: h.server}, "ownerReferences": []object{
			{"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "name": guardName, "uid": budget.Metadata.UID, "controller": true}}},
		"spec": object{"nodeName": h.node, "tolerations": []object{{"operator": "Exists"}}, "terminationGracePeriodSeconds": 0,
			"priorityClassName": "system-node-critical", "automountServiceAccountToken": false, "enableServiceLinks": false,
			"securityContext": object{"runAsNonRoot": true, "runAsUser": 65534, "seccompProfile": object{"type": "RuntimeDefault"}},
			"containers": []object{{"name": "guard", "image": g.image, "imagePullPolicy": "IfNotPresent", "command": guardCommand,
				"securityContext": object{"allowPrivilegeEscalation": false, "readOnlyRootFilesystem": true, "capabilities": object{"drop": []string{"ALL"}}}}}},
	}
	if err := g.api.Do(ctx, http.MethodPost, g.path("pods"), pod, new(struct{})); !kubeapi.HasCode(err, http.StatusConflict) { // the other controller was faster
		return err
	}
	return nil
}
