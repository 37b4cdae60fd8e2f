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

	"github.com/blockrepl/blockrepl/blockrepl/client"
	"github.com/blockrepl/blockrepl/deploy/csi/kubeapi"
)

// Comes from: the nodes of Kubernetes, and the volumes' rosters. Does: keeps an idle pod, a guard, on each node that has a
// part in a volume, and deletes it once the node is cordoned and its volumes can do without it. Goes to: the chart's
// PodDisruptionBudget, which refuses to evict any guard, so that a drain waits.
//
// A drain ignores the server's own pod, which belongs to a DaemonSet. Rejected: starting a guard only when its node is
// needed. A drain that has listed the node's pods by then would not wait for it.

const (
	guardName = "blockrepl-guard" // of the budget, and the start of each pod's name
	// latePrefix starts the name of a guard whose node was leaving when it was made. That node's drain may be over.
	latePrefix = guardName + "-late-"
	// guardServer is a guard's annotation with its node's server, and nodeIDs that of a node with its drivers' ids. Kubelet
	// removes an id while its driver restarts.
	guardServer = topologyPrefix + "server"
	nodeIDs     = "csi.volume.kubernetes.io/nodeid"
)

// leavingTaints are those that autoscalers set in place of a cordon.
var leavingTaints = []string{"ToBeDeletedByClusterAutoscaler", "karpenter.sh/disrupted"}

// host is a node with a server.
type host struct {
	node, server string
	leaving      bool
	guard        string // the name of its pod, or ""
}

func (h *host) earlyGuard() string { return guardName + "-" + digest(h.node, membersLength) }
func (h *host) lateGuard() string  { return latePrefix + digest(h.node, membersLength) }

// wantedGuards returns the host of each guard that should exist, by the guard's name, and why each leaving node is held.
// Of nodes that leave together, the first by name goes first.
func wantedGuards(s *clusterState, hosts []host) (guards map[string]*host, held map[string]string) {
	guards, held = map[string]*host{}, map[string]string{}
	gone := map[string]bool{} // servers that may stop at any moment
	for _, h := range hosts {
		gone[h.server] = h.leaving && h.guard != h.earlyGuard()
	}
	for _, h := range slices.SortedFunc(slices.Values(hosts), func(a, b host) int { return strings.Compare(a.node, b.node) }) {
		why, member := whyNeeded(s, h.server, gone)
		switch {
		case !h.leaving && member:
			guards[h.earlyGuard()] = &h
		case !h.leaving:
		case why == "":
			gone[h.server] = true
		default:
			guards[cmp.Or(h.guard, h.lateGuard())], held[h.node] = &h, why
		}
	}
	return guards, held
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
		copies, votes, voters := 0, 0, 0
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
	held             map[string]string // as last logged
}

// guardPod is the part of a pod that the driver reads.
type guardPod struct {
	Metadata metadata
	Spec     struct{ NodeName string }
	Status   struct{ Phase string }
}

func (g *guards) pods() string { return "/api/v1/namespaces/" + g.namespace + "/pods" }

// round creates the guards that are missing, and then deletes those that are not needed.
func (g *guards) round(ctx context.Context) error {
	s, err := g.readState(ctx)
	if err != nil {
		return err
	} else if s.Incomplete != "" {
		return errors.New(s.Incomplete)
	}
	pods, err := kubeapi.List[guardPod](ctx, g.api, g.pods())
	if err != nil {
		return err
	}
	pods = slices.DeleteFunc(pods, func(p guardPod) bool { return !strings.HasPrefix(p.Metadata.Name, guardName) })
	hosts, err := g.hosts(ctx, pods)
	if err != nil {
		return err
	}
	wanted, held := wantedGuards(s, hosts)
	for node, why := range held {
		if g.held[node] != why {
			g.log.Warn("a drain must wait; see `blockrepl status`, and uncordon other nodes", "node", node, "why", why)
		}
	}
	g.held = held
	missing := maps.Clone(wanted)
	for _, p := range pods {
		delete(missing, p.Metadata.Name)
	}
	for name, h := range missing {
		err = cmp.Or(err, g.create(ctx, name, h))
	}
	for _, p := range pods {
		// One that has ended, as at a shutdown, holds nothing up. The next round replaces it.
		if wanted[p.Metadata.Name] == nil || p.Status.Phase == "Failed" || p.Status.Phase == "Succeeded" {
			if failed := g.api.Do(ctx, http.MethodDelete, g.pods()+"/"+p.Metadata.Name, nil, new(struct{})); !kubeapi.HasCode(failed, http.StatusNotFound) {
				err = cmp.Or(err, failed)
			}
		} else if p.Status.Phase == "Pending" && held[p.Spec.NodeName] != "" {
			err = cmp.Or(err, fmt.Errorf("pod %s/%s has not started, and can be evicted until it has", g.namespace, p.Metadata.Name))
		}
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
				h.guard, h.server = p.Metadata.Name, cmp.Or(h.server, p.Metadata.Annotations[guardServer])
			}
		}
		if h.server != "" {
			hosts = append(hosts, h)
		}
	}
	return hosts, err
}

func (g *guards) create(ctx context.Context, name string, h *host) error {
	var budget struct{ Metadata reference }
	if err := g.api.Call(ctx, "/apis/policy/v1/namespaces/"+g.namespace+"/poddisruptionbudgets/"+guardName, nil, &budget); err != nil {
		return err
	}
	type object = map[string]any
	pod := object{
		// A drain fails at once, in place of waiting, at a pod without a controller.
		"metadata": object{"name": name, "labels": object{"app.kubernetes.io/name": guardName}, "annotations": object{guardServer: h.server}, "ownerReferences": []object{
			{"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "name": guardName, "uid": budget.Metadata.UID, "controller": true}}},
		"spec": object{"nodeName": h.node, "tolerations": []object{{"operator": "Exists"}}, "terminationGracePeriodSeconds": 0,
			"automountServiceAccountToken": false, "enableServiceLinks": false,
			"securityContext": object{"runAsNonRoot": true, "runAsUser": 65534, "seccompProfile": object{"type": "RuntimeDefault"}},
			"containers": []object{{"name": "guard", "image": g.image, "imagePullPolicy": "IfNotPresent", "command": []string{"sleep", "infinity"},
				"securityContext": object{"allowPrivilegeEscalation": false, "readOnlyRootFilesystem": true, "capabilities": object{"drop": []string{"ALL"}}}}}},
	}
	if err := g.api.Do(ctx, http.MethodPost, g.pods(), pod, new(struct{})); !kubeapi.HasCode(err, http.StatusConflict) { // the other controller was faster
		return err
	}
	return nil
}
