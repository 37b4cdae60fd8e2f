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
	guardName = "blockrepl-guard" // the name of the PodDisruptionBudget and the ConfigMap, and the start of each guard pod's name
	// latePrefix starts the name of a guard pod that was created after its node was cordoned. Such a pod may have come
	// too late to hold up the node's drain.
	latePrefix = guardName + "-late-"
	// guardServer is the annotation of a guard pod that names the server on its node. nodeIDs is the annotation of a
	// Node that holds the node's id for each CSI driver. A guard needs its own annotation because kubelet removes an id
	// while the driver restarts.
	guardServer = topologyPrefix + "server"
	nodeIDs     = "csi.volume.kubernetes.io/nodeid"
	// The values of a server's key in the ledger, the guards' ConfigMap: released means that its node's drain may
	// proceed.
	serverKept, serverReleased = "kept", "released"
)

// leavingTaints are those that autoscalers set in place of a cordon.
var leavingTaints = []string{"ToBeDeletedByClusterAutoscaler", "karpenter.sh/disrupted"}

// host is a Kubernetes node that runs a blockrepl server, with the state of the guard pod that holds up the node's
// drain.
type host struct {
	node, server string
	leaving      bool
	guard        string // the name of the node's guard pod, or ""
	running      bool   // the guard pod is Running; in any other phase it can be evicted
}

func (h *host) earlyGuard() string { return guardName + "-" + digest(h.node, membersLength) }
func (h *host) lateGuard() string  { return latePrefix + digest(h.node, membersLength) }

// guardPlan is the result of planGuards: which guard pods should exist, and what changes in their ConfigMap.
type guardPlan struct {
	wanted map[string]*host  // the guards that should exist, by name
	held   map[string]string // why a leaving node must wait, by node
	ledger map[string]any    // the changes to the guards' ConfigMap, by server; nil deletes a key
}

// planGuards decides which nodes need a guard pod, and which cordoned nodes may be drained. If several nodes are
// leaving together, it releases them in the order of their names.
func planGuards(s *clusterState, hosts []host, ledger map[string]string) guardPlan {
	plan := guardPlan{map[string]*host{}, map[string]string{}, map[string]any{}}
	gone := map[string]bool{} // servers that may stop at any moment
	for server := range ledger {
		gone[server] = true // the loop over hosts corrects this for a server that still has a node
		if s.server(server).Server == "" {
			plan.ledger[server] = nil // the server was retired, so delete its key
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
			// Keep an earlier release in the ledger, because the other controller may still be about to delete the
			// guard pod.
			entry = cmp.Or(ledger[h.server], entry)
		}
		if known := s.server(h.server); entry != ledger[h.server] && known.Server != "" && !known.Door {
			plan.ledger[h.server] = entry
		}
	}
	return plan
}

// whyNeeded returns why some volume needs the server, given that the servers in gone may stop at any moment, or "" if
// none does. member reports whether the server is a member of any volume.
func whyNeeded(s *clusterState, server string, gone map[string]bool) (why string, member bool) {
	for i := range s.ClusterVolumes {
		v := &s.ClusterVolumes[i]
		// The volume's members are unknown, and this silent server may be one.
		if v.State == client.StateUnreachable && !s.server(server).Answers {
			return fmt.Sprintf("the node may have the last copy of volume %s", v.Name), true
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
			return fmt.Sprintf("the node has the last copy in sync of volume %s", v.Name), true
		// The other voting members would not be a majority, so the volume could not even replace this server.
		case own.Votes && s.server(server).Answers && voters >= 3 && votes <= voters/2:
			return fmt.Sprintf("volume %s would lose its majority", v.Name), true
		}
	}
	return "", member
}

// guards creates and deletes the guard pods, which hold up the drain of a node that volumes need. The pods have a
// namespace of their own, where the driver's right to create pods is harmless.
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
	// Read the pods, nodes and volumes after the ledger (the ConfigMap), so that the ledger holds no release of a node
	// that is newer than the state on which this decision rests.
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
		// Also delete a guard pod that has terminated, as at a node's shutdown, because it holds up no drain. The next
		// round replaces it.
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
			// The event's uid is the node's name, because `kubectl describe node` searches for that.
			event := object{"metadata": object{"generateName": guardName + "-"}, "involvedObject": object{"kind": "Node", "name": node, "uid": node},
				"type": "Warning", "reason": "DrainGuard", "message": text, "source": object{"component": driverName}, "firstTimestamp": time.Now().UTC().Format(time.RFC3339)}
			if failed := g.api.Do(ctx, http.MethodPost, "/api/v1/namespaces/default/events", event, new(struct{})); failed != nil {
				err = cmp.Or(err, failed)
				delete(warnings, node) // so that the next round sends the warning again
			}
		}
	}
	g.warned = warnings
	return err
}

// delete deletes a guard pod. It names the pod's uid, so that a newer pod of the same name is spared.
func (g *guards) delete(ctx context.Context, p *guardPod) error {
	err := g.api.Do(ctx, http.MethodDelete, g.path("pods/"+p.Metadata.Name), object{"preconditions": object{"uid": p.Metadata.UID}}, new(struct{}))
	if kubeapi.HasCode(err, http.StatusNotFound) || kubeapi.HasCode(err, http.StatusConflict) {
		return nil
	}
	return err
}

// hosts lists the Kubernetes nodes whose server is known, either from the node id that the driver has registered or
// from the annotation of the node's guard pod.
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
		_ = json.Unmarshal([]byte(n.Metadata.Annotations[nodeIDs]), &ids) // the annotation is absent until a driver has registered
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

// guardCommand is the command of a guard pod, which idles until SIGTERM. A bare sleep would ignore SIGTERM as process
// 1, and hold up the node's shutdown.
var guardCommand = []string{"sh", "-c", "trap exit TERM; sleep infinity & wait"}

func (g *guards) create(ctx context.Context, name string, h *host) error {
	var budget struct{ Metadata reference }
	if err := g.api.Get(ctx, "/apis/policy/v1/namespaces/"+g.namespace+"/poddisruptionbudgets/"+guardName, &budget); err != nil {
		return err
	}
	pod := object{
		// The pod names the PodDisruptionBudget as its controller, because a drain fails at once, instead of waiting,
		// at a pod without a controller.
		"metadata": object{"name": name, "labels": object{"app.kubernetes.io/name": guardName}, "annotations": object{guardServer: h.server}, "ownerReferences": []object{
			{"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "name": guardName, "uid": budget.Metadata.UID, "controller": true}}},
		"spec": object{"nodeName": h.node, "tolerations": []object{{"operator": "Exists"}}, "terminationGracePeriodSeconds": 0,
			"priorityClassName": "system-node-critical", "automountServiceAccountToken": false, "enableServiceLinks": false,
			"securityContext": object{"runAsNonRoot": true, "runAsUser": 65534, "seccompProfile": object{"type": "RuntimeDefault"}},
			"containers": []object{{"name": "guard", "image": g.image, "imagePullPolicy": "IfNotPresent", "command": guardCommand,
				"securityContext": object{"allowPrivilegeEscalation": false, "readOnlyRootFilesystem": true, "capabilities": object{"drop": []string{"ALL"}}}}}},
	}
	// A conflict means that the other controller has just created the pod.
	if err := g.api.Do(ctx, http.MethodPost, g.path("pods"), pod, new(struct{})); !kubeapi.HasCode(err, http.StatusConflict) {
		return err
	}
	return nil
}
